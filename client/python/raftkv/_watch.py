"""Watches: streams of whole revisions that continue after the failure of a node."""

import asyncio
import json
import math
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Self

import aiohttp

from ._errors import AccessDenied, Error
from ._keys import from_json, to_key
from ._records import Batch, Event, record_of
from ._transport import ATTEMPT_SECONDS, Attempts, Failure, Query, Request, Transport, failure_of, log

PROGRESS_MS = 1000
SILENCE_SECONDS = 5
BUFFERED_BATCHES = 64


async def batches(transport: Transport, query: Query, timeout: float) -> AsyncGenerator[Batch, None]:
    """Yields each revision, and empty batches as signs of life. The time-out applies only to the first batch."""
    request = Request("GET", "/v1/watch", {**query, "progress_ms": PROGRESS_MS})
    attempts = Attempts(transport, timeout)
    while True:
        node, _ = attempts.begin()
        silence = min(SILENCE_SECONDS, max(timeout / 2, 2 * PROGRESS_MS / 1000))
        limits = aiohttp.ClientTimeout(connect=min(ATTEMPT_SECONDS, timeout), sock_read=silence)
        count = 0
        try:
            async with transport.send(node, request, limits) as response, aclosing(_read(response.content)) as stream:
                async for last_id, batch in stream:
                    request.last_event_id = last_id
                    count += 1
                    # A node that fails right after its first batch must not reset the pauses.
                    if count == 2 or timeout < math.inf:
                        attempts, timeout = Attempts(transport, math.inf), math.inf
                    yield batch
            raise Failure("the node has ended the watch")
        except Failure as failure:
            if count > 0:
                log.warning("a watch has lost %s, and reconnects: %s", node, failure)
            await attempts.failed(node, failure)


async def _read(content: aiohttp.StreamReader) -> AsyncGenerator[tuple[str, Batch], None]:
    """Groups server-sent events. Only the last event of a revision or snapshot has an id."""
    events: list[Event] = []
    async for fields in _server_sent_events(content):
        name, data = fields["event"], json.loads(fields["data"])
        if name == "error":
            error = failure_of(data)
            # The token file may have a new token by now.
            raise Failure(str(error), error.code) if isinstance(error, AccessDenied) else error
        if name in ("put", "delete"):
            events.append(Event(to_key(from_json(data, "key")), record_of(data) if name == "put" else None))
        if "id" in fields:
            yield fields["id"], Batch(int(fields["id"].rpartition(".")[2]), events, name == "snapshot_end")
            events = []


async def _server_sent_events(content: aiohttp.StreamReader) -> AsyncIterator[dict[str, str]]:
    rest = b""
    async for chunk in content.iter_any():
        *blocks, rest = (rest + chunk).split(b"\n\n")
        for block in blocks:
            fields = dict(line.partition(": ")[::2] for line in block.decode().split("\n"))
            if "event" in fields:
                yield fields


class AsyncWatch:
    """An iterator of `Batch` that ends with its block. A cancelled wait loses nothing."""

    def __init__(self, first: Batch, later: AsyncGenerator[Batch, None]) -> None:
        # `None` only wakes a reader at the end.
        self._queue: asyncio.Queue[Batch | None] = asyncio.Queue(BUFFERED_BATCHES)
        self._end: Exception | None = None
        self._later = later
        self._task = asyncio.create_task(self._receive(first))

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Batch:
        while True:
            if self._end and self._queue.empty():
                self._queue.put_nowait(None)
                raise self._end
            if batch := await self._queue.get():
                return batch

    async def next(self, timeout: float) -> Batch | None:
        """Returns the next batch, or `None` if none arrives within `timeout` seconds. A closed watch raises `Error`."""
        try:
            async with asyncio.timeout(timeout):
                return await anext(self)
        except TimeoutError:
            return None
        except StopAsyncIteration:
            raise Error("the watch is closed") from None

    async def _receive(self, batch: Batch) -> None:
        try:
            while True:
                if batch.events or batch.is_snapshot:
                    await self._queue.put(batch)
                batch = await anext(self._later)
        except Exception as error:
            self._finish(error)

    def _finish(self, end: Exception) -> None:
        self._end = end
        if self._queue.empty():
            self._queue.put_nowait(None)

    async def _close(self) -> None:
        self._finish(StopAsyncIteration())
        self._task.cancel()
        await asyncio.wait([self._task])
        await self._later.aclose()
