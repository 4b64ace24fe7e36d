# Generated from _asyncio/transport.py by generate_blocking.py. Edit that file instead.
"""Requests, and their repetition at one node after another."""

import math
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol

from .._attempts import Attempts
from .._clock import Moment
from .._endpoint import Endpoint
from .._errors import AccessDenied, Closed, Error, OutcomeUnknown, Unavailable, log
from .._http import Failure, Query, Request, Response, document_of, error_of
from .._keys import Json
from .._queue import Queue
from .._settings import Settings
from . import runtime
from .connection import Connection
from .home import Home

# Further calls wait, so that a burst does not use up the connections of a node.
PARALLEL_CALLS = 64
PAGE_KEYS = 1000


class Resource(Protocol):
    """A lease, watch or mirror, which ends with its client."""

    def _end(self) -> None:
        """Stops its work and wakes its users, without waiting for anything."""

    def _close(self) -> None:
        """Calls `_end`, and cleans up."""


class Transport:
    """All that a client has in one process. After a fork, the child makes its own."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.endpoints = [Endpoint[Connection](url) for url in settings.urls]
        """In the order of preference."""
        self._home = Home(settings, self.endpoints)
        self.mutex = threading.RLock()
        """Guards the mirrors and `queues`. Nobody waits for a node while holding it."""
        self.queues: dict[str, Queue] = {}
        self.resources: set[Resource] = set()
        self.closing_deadline = math.inf
        """Finite once the client is closed. Until then, its leases are still revoked."""
        self._process = os.getpid()
        self._call_slots = runtime.Slots(PARALLEL_CALLS)
        # A burst of calls must not delay the renewal of a lease.
        self._lease_slots = runtime.Slots(PARALLEL_CALLS)
        runtime.close_at_exit(self)

    @property
    def is_inherited(self) -> bool:
        return self._process != os.getpid()

    @property
    def is_closed(self) -> bool:
        return self.closing_deadline < math.inf

    def close(self) -> None:
        # A child process must not revoke the leases of its parent.
        if self.is_inherited:
            return
        self.closing_deadline = min(self.closing_deadline, time.monotonic() + self.settings.timeout)
        resources = self.resources.copy()
        for resource in resources:
            resource._end()
        try:
            for resource in resources:
                resource._close()
        finally:
            for endpoint in self.endpoints:
                endpoint.close_idle()

    def adopt(self, resource: Resource) -> None:
        self.resources.add(resource)
        # A close in another thread may have missed it.
        if self.is_closed:
            raise Closed("the client is closed")

    def attempts(self, timeout: float) -> Attempts:
        return Attempts(len(self.endpoints), timeout)

    def call(self, request: Request, attempts: Attempts | None = None) -> Json:
        """Repeats a request until the time-out."""
        answer, _ = self._repeat(request, attempts or self.attempts(self.settings.timeout), self._call_slots)
        return answer

    def call_for_lease(self, request: Request, attempts: Attempts) -> tuple[Json, Moment]:
        """Like `call`, but ahead of waiting calls. Also returns a time just before the successful attempt."""
        return self._repeat(request, attempts, self._lease_slots)

    def pages(self, path: str, field: str, query: Query, limit: int | None = None) -> Iterator[Json]:
        if limit is not None and limit < 1:
            raise ValueError(f"limit must be at least 1, or None for no limit, not {limit}")
        cursor = None
        while limit != 0:
            size = min(limit or PAGE_KEYS, PAGE_KEYS)
            page = self.call(Request("GET", path, {**query, "limit": size, "cursor": cursor}))
            yield page
            if (cursor := page["cursor"]) is None:
                return
            limit = limit and limit - len(page[field])

    def _repeat(self, request: Request, attempts: Attempts, slots: runtime.Slots) -> tuple[Json, Moment]:
        if not slots.acquire(attempts.until_last_start()):
            raise Unavailable(f"the call has waited for {PARALLEL_CALLS} earlier calls until its time-out")
        is_uncertain = False
        try:
            while True:
                endpoint, begun, deadline = self.endpoints[0], Moment(), attempts.next_deadline()
                try:
                    with self.attempt(endpoint, request, attempts, deadline) as (connection, response):
                        return document_of(connection.read_body(response, deadline)), begun
                except Failure as failure:
                    is_uncertain |= failure.is_uncertain
                    pause = attempts.pause_after(endpoint.url, failure)
                runtime.sleep(pause)
        except Error as error:
            # The refusal of a later attempt says nothing about an earlier one.
            if (request.idempotency_key or request.is_repeatable_write) and is_uncertain:
                raise OutcomeUnknown(f"the write may have been applied: {error}", error.code) from error
            raise
        finally:
            slots.release()

    @contextmanager
    def attempt(
        self, endpoint: Endpoint[Connection], request: Request, attempts: Attempts, deadline: float
    ) -> Iterator[tuple[Connection, Response]]:
        """Sends a request, and yields the beginning of an answer with the status 200. Raises `Failure` or `Error`."""
        if self.is_closed and request.method != "DELETE":
            raise Closed("the client is closed")
        connection, response = endpoint.take_idle(), Response()
        try:
            connection = connection or self._home.connect(endpoint, deadline)
            connection = self._home.admit(endpoint, connection, deadline)
            connection.send(request.encode(endpoint.authority, endpoint.path, self.settings), deadline)
            while not response.status:
                response.feed(connection.receive(deadline))
            if response.status != 200:
                error = error_of(endpoint.url, response.status, connection.read_body(response, deadline))
                raise self._unless_curable(error, attempts)
            yield connection, response
        except Failure as failure:
            log.debug("an attempt at %s has failed: %s", endpoint.url, failure)
            self.endpoints = sorted(self.endpoints, key=lambda other: other is endpoint)
            # Any idle connection of this URL may lead to the same sick node, while a new one can reach another.
            # After a rate limit, new connections would only add to the load.
            if failure.code != "overloaded":
                response.keeps_connection = False
                endpoint.close_idle()
                if connection:
                    endpoint.avoid(connection.address)
            raise
        finally:
            if connection and response.is_complete and response.keeps_connection and not self.is_closed:
                endpoint.keep_idle(connection)
            elif connection:
                connection.close()

    def _unless_curable(self, error: Failure | Error, attempts: Attempts) -> Failure | Error:
        is_refused_login = isinstance(error, AccessDenied) and error.code == "unauthenticated"
        if is_refused_login and attempts.is_persistent and self.settings.has_login_files:
            return Failure(str(error), error.code)
        return error
