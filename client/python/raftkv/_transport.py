"""HTTP requests, and their repetition at one node after another."""

import asyncio
import json
import logging
import math
import random
import ssl
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

import aiohttp
from aiohttp import ClientResponse, ClientTimeout
from yarl import URL

from ._errors import Error, OutcomeUnknown, Refused, Unavailable, refusal
from ._keys import Json
from ._settings import Login

Query = Mapping[str, object]

# A node waits up to 2.5 s for a leader before it answers.
ATTEMPT_SECONDS = 3.0
# Further calls wait, so that a burst does not use up the connections of a node.
LATE_ATTEMPT_SECONDS = 300
"""Time after a call for which its key is kept, because an attempt can still be under way."""
MAX_KEY_SECONDS = 86_400
PARALLEL_CALLS = 64
TEMPORARY_CODES = {"no_leader", "overloaded", "watch_too_slow", "outcome_unknown"}

log = logging.getLogger("raftkv")
log.addHandler(logging.NullHandler())


@dataclass(eq=False)
class Failure(Exception):
    """An attempt has failed, and another one can succeed. `is_uncertain`: the node may have processed it."""

    cause: str
    code: str | None = None
    is_uncertain: bool = False
    is_silence: bool = False
    is_distrust: bool = False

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


def failure_of(document: Json) -> Failure | Refused:
    message, code = document["error"], document["code"]
    if code in TEMPORARY_CODES:
        return Failure(message, code, is_uncertain=code == "outcome_unknown")
    return refusal(message, code)


class Transport:
    def __init__(self, nodes: list[str], tls: ssl.SSLContext | None, login: Login | None, timeout: float) -> None:
        self.nodes = nodes
        """The nodes, in the order of preference."""
        self.timeout = timeout
        self._tls, self._login = tls, login
        self._session: aiohttp.ClientSession | None = None
        self.loop: asyncio.AbstractEventLoop | None = None
        self._slots = asyncio.Semaphore(PARALLEL_CALLS)
        self.is_closing = False
        """Only revocations are still sent."""

    async def close(self) -> None:
        if self._session:
            await self._session.close()

    async def call(self, request: Request) -> Json:
        """Repeats a request until the time-out."""
        attempts = Attempts(self, self.timeout)
        try:
            async with asyncio.timeout(attempts.last_start - time.monotonic()):
                await self._slots.acquire()
        except TimeoutError:
            raise Unavailable(f"the call has waited for {PARALLEL_CALLS} earlier calls until its time-out") from None
        try:
            return await self.repeat(attempts, request)
        finally:
            self._slots.release()

    async def repeat(self, attempts: "Attempts", request: Request) -> Json:
        """Like `call`, but ahead of waiting calls, and with the given limits."""
        is_uncertain = False
        try:
            while True:
                node, seconds = attempts.begin()
                limits = ClientTimeout(total=seconds, connect=seconds * 0.9, ceil_threshold=seconds + 1)
                try:
                    async with self.send(node, request, limits) as response:
                        return _document(await response.read())
                except Failure as failure:
                    is_uncertain |= failure.is_uncertain
                    await attempts.failed(node, failure)
        except Error as error:
            # The refusal of a later attempt says nothing about an earlier one.
            if request.idempotency_key and is_uncertain:
                raise OutcomeUnknown(f"the write may have been applied: {error}", error.code) from error
            raise

    @asynccontextmanager
    async def send(self, node: str, request: Request, limits: ClientTimeout) -> AsyncIterator[ClientResponse]:
        """Makes one attempt, and yields an answer with the status 200. Raises `Failure` or an `Error`."""
        url = URL(f"{URL(node)}{request.path}?{_encode(request.query)}", encoded=True)
        fields = {"Idempotency-Key": request.idempotency_key, "Last-Event-ID": request.last_event_id}
        if request.idempotency_key and not request.is_key_named:
            fields["Idempotency-TTL"] = str(int(min(self.timeout + LATE_ATTEMPT_SECONDS, MAX_KEY_SECONDS)))
        fields["Authorization"] = self._login() if self._login else None
        headers = {name: value for name, value in fields.items() if value}
        # The errors of aiohttp can contain the header fields of the request, so none is passed on.
        try:
            async with self._open(request).request(
                request.method, url, json=request.body, headers=headers, timeout=limits, allow_redirects=False
            ) as response:
                if response.status != 200:
                    raise _error_of(node, response.status, await response.read())
                yield response
        except aiohttp.ClientConnectorCertificateError as error:
            cause = f"{error.certificate_error}; check tls_ca (KVCTL_TLS_CA) and the host name"
            raise Failure(cause, is_distrust=True) from None
        except aiohttp.ClientConnectorError as error:
            raise Failure(f"no connection: {error.os_error}") from None
        except aiohttp.ConnectionTimeoutError:
            raise Failure("no connection in time", is_silence=True) from None
        except TimeoutError:
            raise Failure("no answer in time", is_uncertain=True, is_silence=True) from None
        except aiohttp.ClientResponseError:
            raise Failure("the answer is not HTTP; check the port and the scheme", is_uncertain=True) from None
        except aiohttp.ClientError as error:
            cause = f"the connection has ended ({error if isinstance(error, OSError) else type(error).__name__})"
            raise Failure(cause, is_uncertain=True) from None

    def _open(self, request: Request) -> aiohttp.ClientSession:
        if (self.is_closing and request.method != "DELETE") or (self._session and self._session.closed):
            raise Error("the client is closed")
        loop = asyncio.get_running_loop()
        if self._session is None:
            connector = aiohttp.TCPConnector(limit=0, ssl=self._tls or True)
            self._session, self.loop = aiohttp.ClientSession(connector=connector), loop
        elif loop is not self.loop:
            raise RuntimeError("the client was used in another event loop, or before a fork: create a new client")
        return self._session


class Attempts:
    """Chooses the node and the time limit of each attempt of one call, and pauses between them."""

    def __init__(self, transport: Transport, timeout: float, limit: float = ATTEMPT_SECONDS) -> None:
        self._transport = transport
        self._deadline = time.monotonic() + timeout
        # An attempt without time for its answer would only make the outcome uncertain, and hide the cause.
        self.last_start = self._deadline - min(1, timeout / 4)
        self._limit = min(limit, timeout / 2) if len(transport.nodes) > 1 else limit
        self._failures: dict[str, Failure] = {}
        self._count = self._silences = 0
        self.begun = 0.0
        """The start of the latest attempt."""

    def begin(self) -> tuple[str, float]:
        self.begun = time.monotonic()
        # If all nodes are silent, the request may just be slow.
        limit = self._limit * 2 ** min(self._silences // len(self._transport.nodes), 4)
        return self._transport.nodes[0], max(0.001, min(limit, self._deadline - self.begun))

    async def failed(self, node: str, failure: Failure) -> None:
        """Makes the node the last choice, and waits. Raises `Unavailable` if no attempt is left."""
        log.debug("an attempt at %s has failed: %s", node, failure)
        nodes = self._transport.nodes
        nodes.sort(key=lambda other: other == node)
        self._failures[node] = failure
        self._count += 1
        self._silences += failure.is_silence
        rounds, rest = divmod(self._count, len(nodes))
        pause = 0 if rest else min(0.05 * 2 ** min(rounds, 5), 1) * random.uniform(0.5, 1)
        is_hopeless = sum(each.is_distrust for each in self._failures.values()) == len(nodes)
        if time.monotonic() + pause > self.last_start or (is_hopeless and self._deadline < math.inf):
            causes = "; ".join(f"{url}: {each}" for url, each in self._failures.items())
            code = next((each.code for each in self._failures.values() if each.code), None)
            raise Unavailable(f"no node has served the request: {causes}", code) from None
        await asyncio.sleep(pause)


def _encode(query: Query) -> str:
    given = {name: value for name, value in query.items() if value is not None and value is not False}
    return urlencode({name: "true" if value is True else value for name, value in given.items()}, quote_via=quote)


def _document(body: bytes) -> Json:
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


def _error_of(node: str, status: int, body: bytes) -> Failure | Refused:
    try:
        return failure_of(json.loads(body))
    except (ValueError, KeyError, TypeError):
        # A proxy may have forwarded the request before it failed.
        if status >= 500 or status in (408, 429):
            return Failure(f"status {status}", is_uncertain=status >= 500)
        return Refused(f"{node} has answered with status {status}, without an error of raftkv: check the endpoint")
