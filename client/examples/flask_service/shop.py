"""A shop for seats. Its settings change while it runs, and no seat is sold twice."""

from flask import Flask, abort, request
from flask.typing import ResponseReturnValue
from raftkv import Check, Client, ConditionFailed, Op, OutcomeUnknown, Prefix, Unavailable

MAX_AGE_SECONDS = 30


def create_app() -> Flask:
    app = Flask(__name__)
    client = app.extensions["raftkv"] = Client(timeout=5)
    settings = client.mirror(Prefix("shop/settings/"))

    @app.post("/seats/<seat>")
    def buy(seat: str) -> ResponseReturnValue:
        if not settings.get_json("shop/settings/open", default=True):
            abort(403, "the shop is closed")
        key, ticket = f"shop/seats/{seat}", {"buyer": request.form["buyer"]}
        try:
            client.transact(when=[Check.absent(key)], then=[Op.put_json(key, ticket), Op.increment("shop/sold")])
        except ConditionFailed:
            abort(409, "the seat is taken")
        return ticket, 201

    @app.get("/seats/<seat>")
    def show(seat: str) -> ResponseReturnValue:
        ticket: dict[str, str] | None = client.get_json(f"shop/seats/{seat}")
        return ticket or abort(404)

    @app.get("/ready")
    def ready() -> ResponseReturnValue:
        return ("ready", 200) if settings.age < MAX_AGE_SECONDS else ("the settings are outdated", 503)

    @app.errorhandler(Unavailable)
    def unavailable(error: Unavailable) -> ResponseReturnValue:
        app.logger.warning("%s", error)
        return "nothing was changed; try again", 503

    @app.errorhandler(OutcomeUnknown)
    def unknown(error: OutcomeUnknown) -> ResponseReturnValue:
        app.logger.warning("%s", error)
        return "the seat may be yours; look it up", 504

    return app
