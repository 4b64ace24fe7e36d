"""Requests and answers of the HTTP API as bytes, without any I/O."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

from httptools import HttpParserError, HttpParserUpgrade, HttpResponseParser

from ._errors import Refused, refusal
from ._keys import Json
from ._settings import Settings

Query = Mapping[str, object]

LATE_ATTEMPT_SECONDS = 300
"""Time after a call for which its idempotency key is kept, because an attempt can still be under way."""
MAX_KEY_SECONDS = 86_400
TEMPORARY_CODES = {"no_leader", "overloaded", "watch_too_slow", "outcome_unknown"}


@dataclass(eq=False)
class Failure(Exception):
    """An attempt has failed, and another one can succeed. `is_uncertain`: the node may have processed it."""

    cause: str
    code: str | None = None
    is_uncertain: bool = False
    is_silence: bool = False
    is_distrust: bool = False
    """One side has refused the other's certificate."""

    def __str__(self) -> str:
        return self.cause


@dataclass
class Request:
    method: str
    path: str
    query: Query = field(default_factory=dict)
    body: Json | None = None
    idempotency_key: str | None = None
    """Only writes have one."""
    last_event_id: str | None = None
    is_key_named: bool = False
    """The caller has chosen the key, so it must outlast the call."""
    is_repeatable_write: bool = False
    """A write that is safe to repeat without a key."""
    is_anonymous: bool = False

    def encode(self, authority: str, base_path: str, settings: Settings) -> bytes:
        body = b"" if self.body is None else json.dumps(self.body).encode()
        fields = {
            "Host": authority,
            "User-Agent": "raftkv-python",
            "Authorization": settings.login() if settings.login and not self.is_anonymous else None,
            "Idempotency-Key": self.idempotency_key,
            "Last-Event-ID": self.last_event_id,
        }
        if self.method == "POST":
            fields |= {"Content-Type": "application/json", "Content-Length": str(len(body))}
        if self.idempotency_key and not self.is_key_named:
            fields["Idempotency-TTL"] = str(int(min(settings.timeout + LATE_ATTEMPT_SECONDS, MAX_KEY_SECONDS)))
        head = "".join(f"{name}: {value}\r\n" for name, value in fields.items() if value)
        return f"{self.method} {base_path}{self.path}{_encode(self.query)} HTTP/1.1\r\n{head}\r\n".encode() + body


def _encode(query: Query) -> str:
    given = {name: value for name, value in query.items() if value is not None and value is not False}
    text = urlencode({name: "true" if value is True else value for name, value in given.items()}, quote_via=quote)
    return text and f"?{text}"


class Response:
    """An answer that arrives in pieces. The parser calls the methods whose names begin with `on`."""

    def __init__(self) -> None:
        self.status = 0
        """0 until the header is complete."""
        self.is_complete = self.keeps_connection = False
        self._has_length = False
        self._body: list[bytes] = []
        self._parser = HttpResponseParser(self)

    def feed(self, data: bytes) -> None:
        """Takes the next bytes of the connection. Empty bytes are its end."""
        if not data:
            if self._has_length or not self.status:
                raise Failure("the connection has ended", is_uncertain=True)
            self.is_complete = True
        try:
            self._parser.feed_data(data)
        except (HttpParserError, HttpParserUpgrade):
            raise Failure("the answer is not HTTP; check the port and the scheme", is_uncertain=True) from None

    def take_body(self) -> bytes:
        """Returns the part of the body that has arrived since the last call."""
        body, self._body = b"".join(self._body), []
        return body

    def on_header(self, name: bytes, value: bytes) -> None:
        self._has_length |= name.lower() in (b"content-length", b"transfer-encoding")

    def on_headers_complete(self) -> None:
        # A proxy can send an interim answer, such as 100 Continue, before the real one.
        if (status := self._parser.get_status_code()) >= 200:
            self.status = status

    def on_body(self, body: bytes) -> None:
        self._body.append(body)

    def on_message_complete(self) -> None:
        self.is_complete, self.keeps_connection = self.status != 0, self._parser.should_keep_alive()


def failure_of(document: Json) -> Failure | Refused:
    message, code = document["error"], document["code"]
    if code in TEMPORARY_CODES:
        return Failure(message, code, is_uncertain=code == "outcome_unknown")
    return refusal(message, code)


def document_of(body: bytes) -> Json:
    try:
        document = json.loads(body)
    except ValueError:
        document = None
    if not isinstance(document, dict):
        raise Failure("the answer is incomplete, or not from raftkv", is_uncertain=True)
    # A listing that fails halfway can have the status 200.
    if "error" in document and "code" in document:
        raise failure_of(document)
    return document


def error_of(url: str, status: int, body: bytes) -> Failure | Refused:
    try:
        return failure_of(json.loads(body))
    except (ValueError, KeyError, TypeError):
        # A proxy may have forwarded the request before it failed.
        if status >= 500 or status in (408, 429):
            return Failure(f"status {status}", is_uncertain=status >= 500)
        return Refused(f"{url} has answered with status {status}, without an error of raftkv: check the endpoint")
