"""Tasks, waits and sockets for asyncio. `_blocking/runtime.py` has the same names for threads.

All time-outs are seconds, and can be infinite. A socket operation raises `TimeoutError` at its time-out.
"""

import asyncio
import math
import socket
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextlib import suppress
from typing import Any, Generic, Protocol, TypeVar

from .._decorators import in_async_block
from .._entries import Entries

Work = Callable[[], Coroutine[Any, Any, None]]
sleep = asyncio.sleep
decorate = in_async_block
# The event loop holds only weak references to its tasks.
_tasks: set[asyncio.Task[None]] = set()


class Closable(Protocol):
    async def close(self) -> None: ...


Opened = TypeVar("Opened", bound=Closable)


def _limit(timeout: float) -> asyncio.Timeout:
    return asyncio.timeout(timeout if timeout < math.inf else None)


def _spawn(work: Work) -> asyncio.Task[None]:
    task = asyncio.get_running_loop().create_task(work())
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class Task:
    """Work in the background."""

    def __init__(self, work: Work) -> None:
        self._task = _spawn(work)

    @property
    def has_ended(self) -> bool:
        """An event loop can be closed without a word to its tasks."""
        return self._task.done() or self._task.get_loop().is_closed()

    def when_cancelled(self, notice: Callable[[], None]) -> None:
        """Others can cancel the task too, as `asyncio.run` does at its end."""
        self._task.add_done_callback(lambda task: notice() if task.cancelled() else None)

    def cancel(self) -> None:
        if not self.has_ended:
            self._task.cancel()

    async def finish(self) -> None:
        """Waits for the end of a cancelled task, so that the event loop can be closed."""
        if not self.has_ended:
            await asyncio.wait([self._task])


async def shield(work: Work) -> None:
    """Runs a clean-up that continues if the caller is cancelled."""
    await asyncio.shield(_spawn(work))


def close_at_exit(transport: Closable) -> None:
    """Does nothing, because no event loop runs at the end of the program."""


class Signal:
    """Tells those who wait for a condition that it may have changed."""

    def __init__(self) -> None:
        self._changed = asyncio.Event()

    def notify(self) -> None:
        self._changed.set()
        self._changed.clear()

    def notifier_for_threads(self) -> Callable[[], None]:
        """Returns a form of `notify` that any thread can call."""
        loop = asyncio.get_running_loop()

        def notify() -> None:
            # The loop may be closed by then.
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(self.notify)

        return notify

    async def wait_for(self, condition: Callable[[], object], timeout: float = math.inf) -> bool:
        with suppress(TimeoutError):
            async with _limit(timeout):
                while not condition():
                    await self._changed.wait()
        return bool(condition())

    def wait_if_blocking(self, condition: Callable[[], object]) -> None:
        """Does nothing, because a function without `async` must not hold up the event loop."""


class Slots:
    """A semaphore."""

    def __init__(self, count: int) -> None:
        self._free = asyncio.Semaphore(count)
        self._loop = asyncio.get_running_loop()

    async def acquire(self, timeout: float) -> bool:
        if asyncio.get_running_loop() is not self._loop:
            raise RuntimeError("the client was used in another event loop: create a client for each loop")
        with suppress(TimeoutError):
            async with _limit(timeout):
                return await self._free.acquire()
        return False

    def release(self) -> None:
        self._free.release()


class Opening(Generic[Opened]):
    """The result of a call that is used either with `await` or with `async with`."""

    def __init__(self, open: Callable[[], Awaitable[Opened]]) -> None:
        self._open = open
        self._entries = Entries[Opened]()

    def __await__(self) -> Generator[Any, None, Opened]:
        return self._open().__await__()

    async def __aenter__(self) -> Opened:
        return self._entries.enter(await self._open())

    async def __aexit__(self, *_: object) -> None:
        for opened in self._entries.exit():
            await opened.close()


def opening(open: Callable[[], Awaitable[Opened]]) -> Opening[Opened]:
    return Opening(open)


def new_socket(family: int) -> socket.socket:
    sock = socket.socket(family)
    sock.setblocking(False)
    return sock


async def connect(sock: socket.socket, address: tuple[Any, ...], timeout: float) -> None:
    async with _limit(timeout):
        await asyncio.get_running_loop().sock_connect(sock, address)


async def send(sock: socket.socket, data: bytes, timeout: float) -> None:
    async with _limit(timeout):
        await asyncio.get_running_loop().sock_sendall(sock, data)


async def receive(sock: socket.socket, size: int, timeout: float) -> bytes:
    # A read returns at once if data has arrived. Without this, a busy watch could keep the loop from renewing leases.
    await asyncio.sleep(0)
    async with _limit(timeout):
        return await asyncio.get_running_loop().sock_recv(sock, size)
