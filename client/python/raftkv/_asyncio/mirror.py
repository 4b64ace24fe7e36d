"""Mirrors: copies of a range in memory that follow a watch."""

import math
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from functools import partial
from typing import Any

from .._bounds import Bounds
from .._clock import Moment
from .._errors import Closed, Unavailable, log
from .._keys import Data, to_key
from .._layers import Layers
from .._records import Batch, Record, View
from . import runtime
from .block import AsyncClosing
from .transport import AsyncTransport
from .watch import batches

# After these errors, a new snapshot replaces the changes that the watch cannot get.
GAP_CODES = ("compacted", "too_large")
CLOSED = "the mirror is closed: it ends with its `with` block, its client, and any event loop that runs it"


class AsyncMirror(AsyncClosing):
    """A live copy of a range. Its iterator yields the current `View`, and then a new one after each change.

    A slow reader skips states. While no node can be reached, the mirror keeps its last state, and its `age` grows.
    While the cluster refuses it, reads raise that error. It goes on trying in both cases. A closed mirror raises
    `Closed`, and its iterator ends.
    """

    def __init__(self, transport_of_process: Callable[[], AsyncTransport], query: dict[str, bytes]) -> None:
        self._bounds = Bounds(query)
        self._transport_of_process, self._query = transport_of_process, {**query, "snapshot": True}
        self._records = Layers[Record]()
        self._is_whole = False
        """False before the first snapshot, and in a child process that was forked in the middle of a change."""
        self._revision = self._updates = 0
        self._contact = Moment()
        self._error: Exception | None = None
        self._is_closed = False
        self._start(transport_of_process())

    async def close(self) -> None:
        """Stops following the range."""
        await self._close()

    def get(self, key: Data) -> Record | None:
        """Returns the record of a key, without a request.

        The key includes the prefix. A key outside of the range raises `ValueError`.
        """
        key = to_key(key)
        with self._live_transport().mutex:
            self._check()
            record = self._records.get(key)
        if not record:
            self._bounds.check(key)
        return record

    def __contains__(self, key: Data) -> bool:
        # Without this method, `in` would wait for an end of the views.
        return self.get(key) is not None

    def get_json(self, key: Data, default: Any = None) -> Any:
        """Returns the value of a key as parsed JSON, or `default` if the key is missing."""
        record = self.get(key)
        return record.json() if record else default

    def view(self) -> View:
        """Returns the current state, without a request."""
        return self._view_and_updates()[0]

    @property
    def age(self) -> float:
        """The seconds since a node last updated or confirmed the state. A connected node does so each second.

        The age of a closed mirror is infinite.
        """
        try:
            self._live_transport()
        except Closed:
            return math.inf
        return self._contact.elapsed()

    async def __aiter__(self) -> AsyncGenerator[View, None]:
        with suppress(Closed):
            while True:
                view, seen = self._view_and_updates()
                yield view
                await self._changed.wait_for(partial(self._has_news, seen))

    def _has_news(self, seen: int) -> bool:
        return self._updates != seen or self._error is not None or self._is_closed or self._transport.is_inherited

    def _view_and_updates(self) -> tuple[View, int]:
        with self._live_transport().mutex:
            self._check()
            return View(self._records, self._revision, self._bounds), self._updates

    def _check(self) -> None:
        if self._is_closed:
            raise Closed(CLOSED)
        if self._error:
            raise self._error.with_traceback(None)
        if not self._is_whole:
            raise Unavailable("the mirror has not read its range since the fork")

    def _live_transport(self) -> AsyncTransport:
        """In a child process, the first use starts the mirror again. Raises `Closed` if the mirror has ended."""
        if self._is_closed or self._task.has_ended:
            raise Closed(CLOSED)
        if self._transport.is_inherited:
            transport = self._transport_of_process()
            with transport.mutex:
                if self._transport is not transport:
                    self._start(transport)
                    transport.adopt(self)
        if self._is_starting:
            self._changed.wait_if_blocking(lambda: not self._is_starting)
        return self._transport

    def _start(self, transport: AsyncTransport) -> None:
        with transport.mutex:
            self._is_starting = True
            self._changed = runtime.Signal()
            self._task = runtime.Task(partial(self._follow, transport))
            self._task.when_cancelled(self._end)
            self._transport = transport

    async def _follow(self, transport: AsyncTransport) -> None:
        timeout = transport.settings.timeout
        while True:
            try:
                async with aclosing(batches(transport, self._query, timeout)) as stream:
                    async for batch in stream:
                        self._apply(transport, batch)
            except Exception as error:
                self._fail(error)
            timeout = math.inf
            await runtime.sleep(1 if self._error else 0.1)

    def _apply(self, transport: AsyncTransport, batch: Batch) -> None:
        with transport.mutex:
            self._revision, self._contact = batch.revision, Moment()
            if not (batch.events or batch.is_snapshot):
                return
            self._is_whole = False
            before = Layers[Record]() if batch.is_snapshot else self._records
            self._records = before.changed((event.key, event.record) for event in batch.events)
            self._is_whole, self._is_starting, self._error = True, False, None
            self._updates += 1
        self._changed.notify()

    def _fail(self, error: Exception) -> None:
        keeps_state = isinstance(error, Unavailable) or getattr(error, "code", None) in GAP_CODES
        if not (keeps_state and self._is_whole):
            if self._is_whole and not self._error and not isinstance(error, Closed):
                log.warning("a mirror raises an error until the cluster serves it again: %s", error)
            self._error = error
        self._is_starting = False
        self._changed.notify()

    def _end(self) -> None:
        self._is_closed, self._is_starting = True, False
        if not self._transport.is_inherited:
            self._task.cancel()
            self._changed.notify()

    async def _close(self) -> None:
        self._end()
        if not self._transport.is_inherited:
            self._transport.resources.discard(self)
            await self._task.finish()


async def open_mirror(transport_of_process: Callable[[], AsyncTransport], query: dict[str, bytes]) -> AsyncMirror:
    mirror = AsyncMirror(transport_of_process, query)
    try:
        mirror._transport.adopt(mirror)
        await mirror._changed.wait_for(lambda: not mirror._is_starting)
        with mirror._transport.mutex:
            mirror._check()
    except BaseException:
        await mirror.close()
        raise
    return mirror
