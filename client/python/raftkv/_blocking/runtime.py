"""Tasks, waits and sockets for threads. `_asyncio/runtime.py` has the same names for asyncio.

Two kinds of host shape this module:
- gevent replaces the classes of `threading`, `queue` and `socket`, possibly after this module was imported. So they
  are looked up when they are needed, and the current task is in a context variable, of which each greenlet has its own.
- A finalizer or a signal handler can close a client between any two lines of any thread. So nothing here waits for
  another thread to end, or takes a lock that is not reentrant, as `threading.Event` does.
"""

import atexit
import math
import os
import queue
import socket
import threading
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Annotated, Any, Protocol, TypeAlias, TypeVar

from .._decorators import in_block

T = TypeVar("T")
Opening: TypeAlias = Annotated[T, "open when the call returns"]
decorate = in_block


class Closable(Protocol):
    def close(self) -> None: ...


class _Cancelled(BaseException):
    """Ends the thread of a cancelled task."""


_current: ContextVar["Task | None"] = ContextVar("raftkv_task", default=None)
_transports: weakref.WeakSet[Closable] = weakref.WeakSet()
_sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()


class Task:
    """Work in a daemon thread. As in asyncio, a cancellation raises an exception where the work waits."""

    def __init__(self, work: Callable[[], None]) -> None:
        self._process = os.getpid()
        self._mutex = threading.RLock()
        self._is_cancelled = self.has_ended = False
        self._interrupt: Callable[[], None] | None = None
        threading.Thread(target=self._run, args=[work], name="raftkv", daemon=True).start()

    def when_cancelled(self, notice: Callable[[], None]) -> None:
        """Does nothing, because only its owner can cancel a thread."""

    def cancel(self) -> None:
        with self._mutex:
            self._is_cancelled = True
            if self._interrupt:
                self._interrupt()

    def finish(self) -> None:
        """Does nothing, because a cancelled thread ends by itself."""

    def _run(self, work: Callable[[], None]) -> None:
        _current.set(self)
        with suppress(_Cancelled):
            work()
        self.has_ended = True

    def _before_and_after_wait(self, interrupt: Callable[[], None] | None) -> None:
        # Unlike a thread, a greenlet survives a fork. It must not do the parent's work a second time. It cannot end
        # either: `threading` has forgotten it in the child, and would print an error.
        while self._process != os.getpid():
            time.sleep(3600)
        with self._mutex:
            self._interrupt = interrupt
            if self._is_cancelled:
                raise _Cancelled


def _wait(wait: Callable[[], T], interrupt: Callable[[], None]) -> T:
    """Calls `wait`. If the current task is cancelled meanwhile, `interrupt` makes that call return."""
    if (task := _current.get()) is None:
        return wait()
    try:
        task._before_and_after_wait(interrupt)
        return wait()
    finally:
        task._before_and_after_wait(None)


def shield(work: Callable[[], None]) -> None:
    """Runs a clean-up to its end, even if the garbage collector has started it in the thread of a cancelled task."""
    previous = _current.set(None)
    try:
        work()
    finally:
        _current.reset(previous)


def close_at_exit(transport: Closable) -> None:
    _transports.add(transport)


@atexit.register
def close_transports() -> None:
    for transport in list(_transports):
        transport.close()


def _close_inherited_sockets() -> None:
    """Keeps a child process from holding its parent's connections open, and its greenlets from reading them."""
    for sock in list(_sockets):
        sock.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_inherited_sockets)


class Signal:
    """Tells those who wait for a condition that it may have changed."""

    def __init__(self) -> None:
        self._waiters: set[queue.SimpleQueue[None]] = set()

    def notify(self) -> None:
        for waiter in self._waiters.copy():
            waiter.put(None)

    def notifier_for_threads(self) -> Callable[[], None]:
        return self.notify

    def wait_for(self, condition: Callable[[], object], timeout: float = math.inf) -> bool:
        deadline = time.monotonic() + timeout
        waiter: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._waiters.add(waiter)
        try:
            while not condition():
                if (remaining := deadline - time.monotonic()) <= 0:
                    return False
                _wait(partial(_take, waiter, remaining), partial(waiter.put, None))
            return True
        finally:
            self._waiters.discard(waiter)

    def wait_if_blocking(self, condition: Callable[[], object]) -> None:
        self.wait_for(condition)


def _take(items: "queue.SimpleQueue[None]", timeout: float) -> bool:
    try:
        items.get(timeout=max(0, timeout) if timeout < threading.TIMEOUT_MAX else None)
    except queue.Empty:
        return False
    return True


def sleep(seconds: float) -> None:
    Signal().wait_for(lambda: False, seconds)


class Slots:
    """A semaphore."""

    def __init__(self, count: int) -> None:
        self._free: queue.SimpleQueue[None] = queue.SimpleQueue()
        for _ in range(count):
            self.release()

    def acquire(self, timeout: float) -> bool:
        return _take(self._free, timeout)

    def release(self) -> None:
        self._free.put(None)


def opening(open: Callable[[], T]) -> T:
    return open()


def new_socket(family: int) -> socket.socket:
    sock = socket.socket(family)
    _sockets.add(sock)
    return sock


def _use(sock: socket.socket, timeout: float, operation: Callable[[], T]) -> T:
    def interrupt() -> None:
        with suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)

    # With 0 the socket would not block at all, and raise another error.
    sock.settimeout(max(timeout, 0.001))
    return _wait(operation, interrupt)


def connect(sock: socket.socket, address: tuple[Any, ...], timeout: float) -> None:
    _use(sock, timeout, partial(sock.connect, address))


def send(sock: socket.socket, data: bytes, timeout: float) -> None:
    _use(sock, timeout, partial(sock.sendall, data))


def receive(sock: socket.socket, size: int, timeout: float) -> bytes:
    return _use(sock, timeout, partial(sock.recv, size))
