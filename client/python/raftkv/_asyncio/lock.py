"""Locks and elections.

Each waiter puts a key into the lock's queue, and the oldest key holds the lock. A release wakes one waiter. Suppose
the queue is A1, B1, A2, A3, where A and B are clients. A2 and A3 wait in memory for A1 and A2, which costs no request.
B1 watches the key of A1. When A1 releases the lock, B1 has it, and A2 begins to watch the key of B1.
"""

import math
import time
from contextlib import aclosing, suppress

from .._errors import Compacted, Error, NotAcquired, NotHeld, Unavailable
from .._http import Request
from .._keys import Data, Prefix, bounds, to_json
from .._queue import Queue, token_of
from .._records import Token, record_of
from .._txn import Op, txn_request
from . import runtime
from .lease import OVERDUE, AsyncLease, grant
from .transport import PAGE_KEYS, AsyncTransport
from .watch import batches

# A lock that is released within this time needs no watch, which would take a connection.
BRIEF_HOLD_SECONDS = 0.1
KEY_DELETED = "the key of its lock was deleted"


class AsyncLock:
    """A held lock, or the leadership of an election."""

    token: Token
    """The fencing token, for the option `guard` of writes."""
    lease: AsyncLease
    """The lease of the lock. Further keys can be attached to it."""

    def __init__(self, token: Token, lease: AsyncLease) -> None:
        self.token, self.lease = token, lease

    @property
    def held(self) -> bool:
        """Whether the lock is known to be held. This turns false before the lease expires in the cluster."""
        return self.lease.held

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lock is no longer held, or for `timeout` seconds. Returns whether it is lost."""
        return await self.lease.wait_lost(timeout)

    async def _close(self) -> None:
        await self.lease._close()


async def acquire(transport: AsyncTransport, prefix: str, value: Data, ttl: float, timeout: float | None) -> AsyncLock:
    lease = await grant(transport, ttl)
    try:
        key = prefix + lease.id
        answer = await transport.call(txn_request([], [Op.put(key, value, lease=lease.id)], []))
        token = Token(key, answer["revision"])
        await AsyncWaiter(transport, prefix, token, lease).wait(math.inf if timeout is None else timeout)
    except BaseException:
        await lease._close()
        raise
    return AsyncLock(token, lease)


class AsyncWaiter:
    """A key in the queue of a lock, from its creation until the end of its lease."""

    def __init__(self, transport: AsyncTransport, prefix: str, token: Token, lease: AsyncLease) -> None:
        self._transport, self._token, self._lease = transport, token, lease
        self._has_looked = self._holds = False
        self._outage: Unavailable | None = None
        """Why the latest look at the queue has failed."""
        with transport.mutex:
            self._queue = transport.queues.setdefault(prefix, Queue(prefix))
            self._queue.join(token, lease._changed.notify)
            lease._when_gone = self._leave

    async def wait(self, timeout: float) -> None:
        lease, deadline, name = self._lease, time.monotonic() + timeout, self._queue.prefix[:-1]
        is_due = await lease._changed.wait_for(
            lambda: lease._loss or self._queue.is_first_of_client(self._token), timeout
        )
        if is_due and not lease._loss:
            lease._tasks.append(runtime.Task(self._follow))
            # Even a time-out of 0 gets one look.
            await lease._changed.wait_for(lambda: lease._loss or self._has_looked)
            await lease._changed.wait_for(lambda: lease._loss or self._holds, deadline - time.monotonic())
        # After a pause of this program, the last look can be older than the end of the lease.
        if not lease.held:
            raise NotHeld(f"the place in the queue of {name!r} is lost: {lease._loss or OVERDUE}")
        if not self._holds:
            raise self._outage or NotAcquired(f"{name!r} was held by others for the whole time-out of {timeout} s")

    def _leave(self) -> None:
        with self._transport.mutex:
            self._queue.leave(self._token)
            if self._queue.is_empty() and self._transport.queues.get(self._queue.prefix) is self._queue:
                del self._transport.queues[self._queue.prefix]

    async def _follow(self) -> None:
        """Watches the key before this one until there is none, and then this key itself."""
        ahead = self._queue.once_ahead_of(self._token)
        try:
            while not self._lease._loss:
                try:
                    ahead, revision = await (self._list_ahead() if ahead is None else self._still_there(ahead))
                except Unavailable as error:
                    self._report(error)
                    await runtime.sleep(1)
                    continue
                if not ahead:
                    self._queue.forget_ahead_of(self._token)
                    self._holds = True
                self._report(None)
                if self._holds:
                    await runtime.sleep(BRIEF_HOLD_SECONDS)
                if await self._is_deleted(ahead[-1] if ahead else self._token, revision) and self._holds:
                    raise NotHeld(KEY_DELETED)
        except Error as error:
            self._lease._lose(str(error))

    def _report(self, outage: Unavailable | None) -> None:
        self._outage, self._has_looked = outage, True
        self._lease._changed.notify()

    async def _list_ahead(self) -> tuple[list[Token], int]:
        """Returns the keys ahead of this one, and the revision that was read."""
        query = bounds(Prefix(self._queue.prefix)) | {"keys_only": True}
        pages = [page async for page in self._transport.pages("/v1/kv", "kvs", query)]
        listed = self._queue.remember(record_of(kv) for page in pages for kv in page["kvs"])
        return self._before_own(listed), pages[0]["revision"]

    async def _still_there(self, ahead: list[Token]) -> tuple[list[Token], int]:
        """Drops the keys that are gone from the end of `ahead`. The last remaining key exists at the revision."""
        while True:
            ahead, nearest = ahead[:-PAGE_KEYS], [*ahead[-PAGE_KEYS:], self._token]
            gets = [{"get": to_json(bounds(token.key)) | {"keys_only": True}} for token in nearest]
            answer = await self._transport.call(Request("POST", "/v1/txn", body={"then": gets}))
            found = {token_of(record_of(kv)) for result in answer["results"] for kv in result["get"]["kvs"]}
            if (remaining := self._before_own([token for token in nearest if token in found])) or not ahead:
                return ahead + remaining, answer["revision"]

    def _before_own(self, tokens: list[Token]) -> list[Token]:
        if self._token not in tokens:
            raise NotHeld(KEY_DELETED)
        return tokens[: tokens.index(self._token)]

    async def _is_deleted(self, token: Token, revision: int) -> bool:
        """Waits until the key is deleted after the revision. Returns `False` if history no longer tells."""
        query = bounds(token.key) | {"start_revision": revision + 1, "filter": "deletes"}
        async with aclosing(batches(self._transport, query, math.inf)) as stream:
            with suppress(Compacted):
                async for batch in stream:
                    if batch.events:
                        return True
        return False
