"""Mirrors: copies of a range in memory that follow a watch."""

import asyncio
import math
import threading
import time
from collections.abc import AsyncGenerator, Iterator, Mapping
from contextlib import aclosing

from ._errors import Error, Refused
from ._keys import Data, to_key
from ._records import Batch, Record
from ._transport import Query, Transport
from ._watch import batches


class View(Mapping[str, Record]):
    """The records of a mirror by key, in no particular order. It never changes, and has only whole transactions."""

    revision: int
    """The revision of the store that the view shows."""

    def __init__(self, records: dict[str, Record], revision: int) -> None:
        self._records, self.revision = records, revision

    def __getitem__(self, key: str) -> Record:
        return self._records[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._records)

    def __len__(self) -> int:
        return len(self._records)


class AsyncMirror:
    """A live copy of a range. Its iterator yields the current `View`, and then a new one after each change.

    A slow reader skips states. While no node can be reached, the mirror keeps its last state.
    """

    def __init__(self, transport: Transport, query: Query) -> None:
        # The blocking interface reads the state from other threads.
        self._mutex = threading.Lock()
        self._records: dict[str, Record] = {}
        self._is_shared = False
        self._revision = self._updates = 0
        self._contact = 0.0
        self._end: Exception | None = None
        self._is_closed = False
        self._changed = asyncio.Event()
        self._task = asyncio.create_task(self._follow(transport, {**query, "snapshot": True}))

    def get(self, key: Data) -> Record | None:
        """Returns the record of a key, without a request. Raises the error that has stopped the mirror, if any."""
        with self._mutex:
            self._check()
            return self._records.get(to_key(key))

    def view(self) -> View:
        """Returns the current state, without a request. Raises the error that has stopped the mirror, if any."""
        with self._mutex:
            self._check()
            self._is_shared = True
            return View(self._records, self._revision)

    @property
    def age(self) -> float:
        """The seconds since a node last updated or confirmed the state. A connected node does so each second."""
        return time.monotonic() - self._contact

    async def __aiter__(self) -> AsyncGenerator[View, None]:
        seen = 0
        while True:
            await self._wait_beyond(seen)
            if self._is_closed:
                return
            seen = self._updates
            yield self.view()

    def _check(self) -> None:
        if self._end:
            raise self._end.with_traceback(None)

    async def _wait_beyond(self, updates: int) -> None:
        while self._updates == updates and not self._is_closed:
            self._check()
            await self._changed.wait()

    async def _follow(self, transport: Transport, query: Query) -> None:
        try:
            while True:
                timeout = math.inf if self._updates else transport.timeout
                try:
                    async with aclosing(batches(transport, query, timeout)) as stream:
                        async for batch in stream:
                            self._apply(batch)
                except Refused as error:
                    # A new snapshot replaces the changes that the watch cannot get.
                    if not self._updates or error.code not in ("compacted", "too_large"):
                        raise
                    await asyncio.sleep(0.1)
        except Exception as error:
            self._stop(error)

    def _apply(self, batch: Batch) -> None:
        with self._mutex:
            self._revision, self._contact = batch.revision, time.monotonic()
            if not (batch.events or batch.is_snapshot):
                return
            if batch.is_snapshot or self._is_shared:
                self._records, self._is_shared = {} if batch.is_snapshot else dict(self._records), False
            for event in batch.events:
                if event.record:
                    self._records[event.key] = event.record
                else:
                    self._records.pop(event.key, None)
            self._updates += 1
        self._notify()

    def _notify(self) -> None:
        self._changed.set()
        self._changed.clear()

    def _stop(self, error: Exception) -> None:
        self._end = self._end or error
        self._notify()

    async def _close(self) -> None:
        # An empty mirror must not pass for an empty range.
        self._is_closed = self._updates > 0
        if not self._is_closed:
            self._stop(Error("the client is closed"))
        self._notify()
        self._task.cancel()
        await asyncio.wait([self._task])
