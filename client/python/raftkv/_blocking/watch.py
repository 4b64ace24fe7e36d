# Generated from _asyncio/watch.py by generate_blocking.py. Edit that file instead.
"""Watches: streams of whole revisions that continue after the failure of a node."""

import math
import time
from collections import deque
from collections.abc import Generator
from contextlib import closing
from typing import Self

from .._errors import Closed, log
from .._events import BatchReader
from .._http import Failure, Query, Request
from .._records import Batch
from . import runtime
from .transport import Transport

PROGRESS_MS = 1000
SILENCE_SECONDS = 5
BUFFERED_BATCHES = 64


def batches(transport: Transport, query: Query, timeout: float) -> Generator[Batch, None, None]:
    """Yields each revision, and empty batches as signs of life. The time-out applies only to the first batch."""
    request = Request("GET", "/v1/watch", {**query, "progress_ms": PROGRESS_MS})
    attempts = transport.attempts(timeout) if timeout < math.inf else transport.attempts(timeout).persistent()
    was_lost = False
    while True:
        endpoint, reader, count = transport.endpoints[0], BatchReader(), 0
        try:
            with transport.attempt(endpoint, request, attempts, attempts.next_deadline()) as (connection, answer):
                while True:
                    for last_id, batch in reader.feed(answer.take_body()):
                        request.last_event_id = last_id
                        count += 1
                        # A node that fails right after its first batch must not reset the pauses.
                        if count == 2 or timeout < math.inf:
                            attempts, timeout = transport.attempts(math.inf).persistent(), math.inf
                        if count == 1 and was_lost:
                            log.info("a watch continues at %s", endpoint.url)
                        yield batch
                    if answer.is_complete:
                        raise Failure("the node has ended the watch")
                    silence = min(SILENCE_SECONDS, max(timeout / 2, 2 * PROGRESS_MS / 1000))
                    answer.feed(connection.receive(time.monotonic() + silence))
        except Failure as failure:
            if count > 0:
                was_lost = True
                log.warning("a watch has lost %s, and reconnects: %s", endpoint.url, failure)
            pause = attempts.pause_after(endpoint.url, failure)
        runtime.sleep(pause)


class Watch:
    """An iterator of `Batch` that ends with its block. A wait that is interrupted loses nothing."""

    def __init__(self, transport: Transport, query: Query) -> None:
        self._transport, self._query = transport, query
        self._buffer: deque[Batch] = deque()
        self._has_begun = self._is_closed = False
        self._error: Exception | None = None
        self._changed = runtime.Signal()
        self._task = runtime.Task(self._receive)
        self._task.when_cancelled(self._end)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Batch:
        try:
            while not (batch := self.next(math.inf)):
                pass
        except Closed:
            raise StopIteration from None
        return batch

    def next(self, timeout: float | None) -> Batch | None:
        """Returns the next batch, or `None` if none arrives within `timeout` seconds.

        A closed watch raises `Closed`, after the batches that it had received.
        """
        if self._transport.is_inherited:
            raise RuntimeError("the watch was opened before a fork, and gets no updates: open a new one")
        seconds = math.inf if timeout is None else timeout
        self._changed.wait_for(lambda: self._buffer or self._error or self._is_closed, seconds)
        with self._transport.mutex:
            if self._buffer:
                batch = self._buffer.popleft()
                self._changed.notify()
                return batch
            self._check()
        return None

    def _check(self) -> None:
        if self._is_closed:
            raise Closed("the watch is closed")
        if self._error:
            raise self._error.with_traceback(None)

    def _receive(self) -> None:
        try:
            with closing(batches(self._transport, self._query, self._transport.settings.timeout)) as stream:
                for batch in stream:
                    if batch.events or batch.is_snapshot:
                        self._buffer.append(batch)
                    self._has_begun = True
                    self._changed.notify()
                    self._changed.wait_for(lambda: len(self._buffer) < BUFFERED_BATCHES)
        except Exception as error:
            # A reader that finds the buffer empty must not see the error before the last batch.
            with self._transport.mutex:
                self._error = error
            self._changed.notify()

    def _end(self) -> None:
        self._is_closed = True
        self._task.cancel()
        self._changed.notify()

    def _close(self) -> None:
        if not self._transport.is_inherited:
            self._end()
            self._transport.resources.discard(self)
            self._task.finish()


def open_watch(transport: Transport, query: Query) -> Watch:
    watch = Watch(transport, query)
    try:
        transport.adopt(watch)
        watch._changed.wait_for(lambda: watch._has_begun or watch._error or watch._is_closed)
        if not watch._has_begun:
            watch._check()
    except BaseException:
        watch._close()
        raise
    return watch
