"""Locks and elections: queues of the keys `NAME/LEASE`, in the order of their creation."""

import asyncio
import re
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any

from ._errors import Error, NotAcquired, NotHeld
from ._lease import AsyncLease
from ._mirror import AsyncMirror, View
from ._records import Record, Token


@dataclass(frozen=True, slots=True)
class Leader:
    """The holder of a lock, or the leader of an election."""

    token: Token
    value: str
    """The value with which it has joined the queue, as UTF-8."""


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


def leader_of(prefix: str, records: Iterable[Record]) -> Leader | None:
    queue = (record for record in records if _is_in_queue(record.key.removeprefix(prefix), record.lease))
    first = min(queue, key=lambda record: (record.create_revision, record.key), default=None)
    return Leader(Token(first.key, first.create_revision), first.text) if first else None


def _is_in_queue(name: str, lease: str | None) -> bool:
    """Other keys can share the prefix. Clients of etcd write their lease as a hexadecimal or decimal number."""
    if re.fullmatch("[0-9a-f]{16}", name):
        return True
    if lease is None:
        return False
    number = int.from_bytes(bytes.fromhex(lease), signed=True)
    return name.lstrip("0") in (f"{number:x}", str(number))


@asynccontextmanager
async def hold(prefix: str, lock: AsyncLock, queue: AsyncMirror, timeout: float | None) -> AsyncIterator[AsyncLock]:
    """Waits until the key of `lock` is the first in the queue, and then watches for its deletion."""
    has_looked, is_first = asyncio.Event(), asyncio.Event()

    def look(view: View) -> None:
        own = view.get(lock.token.key)
        if own is None or own.create_revision != lock.token.revision:
            lock.lease._lose("the key of its lock was deleted")
        elif not is_first.is_set() and (leader := leader_of(prefix, view.values())) and leader.token == lock.token:
            is_first.set()
        has_looked.set()

    async def follow() -> None:
        try:
            async for view in queue:
                # An older view is from a node that lags.
                if view.revision >= lock.token.revision:
                    look(view)
        except Error as error:
            lock.lease._lose(str(error))

    async def turn() -> None:
        await has_looked.wait()
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await is_first.wait()

    tasks = [asyncio.create_task(follow()), asyncio.create_task(turn())]
    try:
        ends: list[asyncio.Future[Any]] = [tasks[1], lock.lease._loss]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        # After a pause of this program, the view can be older than the end of the lease.
        if not lock.held:
            raise NotHeld(
                f"the place in the queue of {prefix[:-1]!r} is lost: {await asyncio.shield(lock.lease._loss)}"
            )
        if not is_first.is_set():
            raise NotAcquired(f"another client has held {prefix[:-1]!r} for the whole time-out of {timeout} s")
        yield lock
    finally:
        for task in tasks:
            task.cancel()
