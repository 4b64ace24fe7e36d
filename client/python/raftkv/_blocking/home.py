# Generated from _asyncio/home.py by generate_blocking.py. Edit that file instead.
"""Opens the connections of a client, so that its calls stay in one cluster and its login stays private.

Suppose that a machine of a test cluster is wiped and added to production, while a client of the test cluster still has
its URL. When the client fails over to that URL, its deletes would reach production. So with several endpoints, each new
connection begins with a request for the status. If that names an unknown cluster, a survey of the endpoints decides
whether the client moves there, as it does after a restore.
"""

import time
from contextlib import suppress
from functools import partial

from .._endpoint import Endpoint
from .._errors import AccessDenied, Refused
from .._http import Failure, Request, Response, document_of, error_of
from .._keys import Json
from .._names import is_loopback
from .._settings import Settings
from .._survey import Finding, cluster_of, doubt, is_complete
from . import runtime
from .connection import Connection, connect, resolve

# The time that the other endpoints get for their answers, but at most a quarter of the client's time-out.
SURVEY_SECONDS = 1.5
# The same before a client leaves its cluster, which may only be slow, but at most half of the time-out.
LEAVING_SECONDS = 5
# The status needs no login, and another cluster must not get it.
STATUS = Request("GET", "/status", is_anonymous=True)
EXPOSED = (
    "the password or token was not sent, because it would leave this machine unencrypted. Use https:// for {}, or, if "
    "nobody else can read this network, pass trusted_network=True or set KVCTL_TRUSTED_NETWORK=true"
)


class Home:
    """The cluster of a client."""

    def __init__(self, settings: Settings, endpoints: list[Endpoint[Connection]]) -> None:
        self._settings, self._endpoints = settings, endpoints
        self._cluster: str | None = None
        self._is_new = True
        # One survey serves a burst of calls.
        self._surveying = runtime.Slots(1)

    def connect(self, endpoint: Endpoint[Connection], deadline: float) -> Connection:
        """Returns a new connection, which still needs `admit`."""
        for other in self._endpoints:
            if other.name is not endpoint.name:
                other.name.prepare()
        addresses = resolve(endpoint, deadline, is_new_client=self._is_new)
        if self._settings.login and not (endpoint.is_secure or self._settings.is_network_trusted):
            addresses = list(filter(is_loopback, addresses))
            if not addresses:
                raise self._refusal(AccessDenied(EXPOSED.format(endpoint.url)))
        return connect(endpoint, addresses, self._settings.tls, deadline)

    def admit(self, endpoint: Endpoint[Connection], connection: Connection, deadline: float) -> Connection:
        """Returns the connection or its replacement, if it may be used. Raises `Failure` or `Refused` otherwise."""
        if len(self._endpoints) == 1:
            self._is_new = False
        elif not connection.is_admitted or connection.cluster != self._cluster:
            status, is_open = self._status(endpoint, connection, deadline)
            # A node without a cluster refuses calls by itself.
            if status and cluster_of(status) not in (None, self._cluster):
                self._move(endpoint, status, deadline)
            if not is_open:
                connection.close()
                connection = self.connect(endpoint, deadline)
            connection.is_admitted, connection.cluster = True, self._cluster
        return connection

    def _refusal(self, error: Refused) -> Refused | Failure:
        """A new client fails at once. One that has reached its cluster continues at the other endpoints."""
        return error if self._is_new else Failure(str(error))

    def _move(self, endpoint: Endpoint[Connection], status: Json, deadline: float) -> None:
        if not self._surveying.acquire(deadline - time.monotonic()):
            raise Failure("the endpoints have not been compared in time", is_silence=True)
        try:
            if cluster_of(status) == self._cluster:
                return
            statuses = {endpoint.url: status}
            timeout = self._settings.timeout
            # A survey that ended with a short attempt, such as that of a renewal, would miss answers.
            seconds = min(LEAVING_SECONDS, timeout / 2) if self._cluster else min(SURVEY_SECONDS, timeout / 4)
            self._complete(statuses, seconds)
            if cause := doubt(self._findings(statuses), are_defaults=self._settings.has_default_urls):
                raise self._refusal(Refused(cause))
            self._cluster, self._is_new = cluster_of(status), False
        finally:
            self._surveying.release()

    def _complete(self, statuses: dict[str, Json], seconds: float) -> None:
        """Asks the endpoints that have not answered, for as long as their answers matter."""
        others = [each for each in self._endpoints if each.url not in statuses]
        ended: list[str] = []
        changed, deadline = runtime.Signal(), time.monotonic() + seconds

        def ask(endpoint: Endpoint[Connection]) -> None:
            with suppress(Failure):
                addresses = resolve(endpoint, deadline, is_new_client=False)
                connection = connect(endpoint, addresses, self._settings.tls, deadline)
                try:
                    if status := (self._status(endpoint, connection, deadline))[0]:
                        statuses[endpoint.url] = status
                finally:
                    connection.close()
            ended.append(endpoint.url)
            changed.notify()

        def is_over() -> bool:
            return len(ended) == len(others) or is_complete(self._findings(statuses), self._cluster)

        if is_over():
            return
        tasks: list[runtime.Task] = []
        try:
            # Python 3.12 starts no thread once the main thread has ended.
            with suppress(RuntimeError):
                tasks.extend(runtime.Task(partial(ask, each)) for each in others)
            changed.wait_for(is_over, seconds)
        finally:
            for task in tasks:
                task.cancel()

    def _findings(self, statuses: dict[str, Json]) -> list[Finding]:
        return [Finding(each.url, each.spellings(), statuses.get(each.url)) for each in self._endpoints]

    def _status(
        self, endpoint: Endpoint[Connection], connection: Connection, deadline: float
    ) -> tuple[Json | None, bool]:
        """Returns the status, unless a proxy withholds it, and whether the connection stays open."""
        response = Response()
        try:
            connection.send(STATUS.encode(endpoint.authority, endpoint.path, self._settings), deadline)
            body = connection.read_body(response, deadline)
            if response.status != 200 and isinstance(error := error_of(endpoint.url, response.status, body), Failure):
                raise error
        except Failure as failure:
            # The call itself was not sent.
            failure.is_uncertain = False
            raise
        with suppress(Failure, Refused):
            if "cluster_id" in (status := document_of(body)):
                return status, response.keeps_connection
        return None, response.keeps_connection
