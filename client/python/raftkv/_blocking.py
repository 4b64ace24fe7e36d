"""The blocking interface. Each method takes its signature and its documentation from the one for asyncio."""

import atexit
import os
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager
from functools import wraps
from typing import Concatenate, Generic, ParamSpec, Self, TypeVar

from ._client import AsyncClient
from ._lease import AsyncLease
from ._lock import AsyncLock
from ._loop import clean_up, is_own, run
from ._mirror import AsyncMirror, View
from ._records import Batch, Token
from ._watch import AsyncWatch

A = TypeVar("A")
B = TypeVar("B")
T = TypeVar("T")
P = ParamSpec("P")


class _Blocking(Generic[A]):
    _process: int | None = None

    def __init__(self, inner: A) -> None:
        self._inner, self._process = inner, os.getpid()

    def _live(self) -> A:
        if self._process not in (None, os.getpid()):
            raise RuntimeError("the object was created before a fork, and gets no updates: create a new client")
        return self._inner


def _constructor(make: Callable[P, AsyncClient]) -> Callable[Concatenate["Client", P], None]:
    @wraps(AsyncClient.__init__)
    def __init__(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> None:
        self._inner = make(*args, **kwargs)
        atexit.register(self.close)

    return __init__


def _direct(method: Callable[Concatenate[A, P], T]) -> Callable[Concatenate[_Blocking[A], P], T]:
    @wraps(method)
    def blocking(self: _Blocking[A], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return method(self._live(), *args, **kwargs)

    return blocking


def _call(method: Callable[Concatenate[A, P], Awaitable[T]]) -> Callable[Concatenate[_Blocking[A], P], T]:
    @wraps(method)
    def blocking(self: _Blocking[A], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return run(lambda: method(self._live(), *args, **kwargs))

    return blocking


def _iterate(items: AsyncIterator[T]) -> Iterator[T]:
    # The event loop closes an asynchronous generator that is dropped.
    while True:
        try:
            item = run(items.__anext__)
        except StopAsyncIteration:
            return
        yield item


def _iterator(
    method: Callable[Concatenate[A, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate[_Blocking[A], P], Iterator[T]]:
    @wraps(method)
    def blocking(self: _Blocking[A], /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        return _iterate(method(self._inner, *args, **kwargs))

    return blocking


def _block(
    method: Callable[Concatenate[A, P], AbstractAsyncContextManager[T]], wrap: Callable[[T], B]
) -> Callable[Concatenate[_Blocking[A], P], AbstractContextManager[B]]:
    @wraps(method)
    @contextmanager
    def blocking(self: _Blocking[A], /, *args: P.args, **kwargs: P.kwargs) -> Iterator[B]:
        manager = method(self._inner, *args, **kwargs)
        entered, process = run(manager.__aenter__), os.getpid()
        try:
            yield wrap(entered)
        finally:
            if process == os.getpid():
                clean_up(lambda: manager.__aexit__(None, None, None))

    return blocking


class Watch(_Blocking[AsyncWatch]):
    """The blocking form of `AsyncWatch`."""

    next = _call(AsyncWatch.next)

    def __iter__(self) -> Iterator[Batch]:
        return _iterate(self._live())


class Mirror(_Blocking[AsyncMirror]):
    """The blocking form of `AsyncMirror`."""

    get = _direct(AsyncMirror.get)
    view = _direct(AsyncMirror.view)

    @property
    def age(self) -> float:
        return self._inner.age

    def __iter__(self) -> Iterator[View]:
        return _iterate(aiter(self._live()))


class Lease(_Blocking[AsyncLease]):
    """The blocking form of `AsyncLease`."""

    wait_lost = _call(AsyncLease.wait_lost)

    @property
    def id(self) -> str:
        return self._inner.id

    @property
    def held(self) -> bool:
        return self._inner.held


class Lock(_Blocking[AsyncLock]):
    """The blocking form of `AsyncLock`."""

    wait_lost = _call(AsyncLock.wait_lost)

    @property
    def token(self) -> Token:
        return self._inner.token

    @property
    def lease(self) -> Lease:
        return Lease(self._inner.lease)

    @property
    def held(self) -> bool:
        return self._inner.held


class Client(_Blocking[AsyncClient]):
    """The blocking form of `AsyncClient`. Threads can share it, and the end of the program closes it."""

    __init__ = _constructor(AsyncClient)
    get = _call(AsyncClient.get)
    list = _call(AsyncClient.list)
    scan = _iterator(AsyncClient.scan)
    count = _call(AsyncClient.count)
    history = _iterator(AsyncClient.history)
    set = _call(AsyncClient.set)
    delete = _call(AsyncClient.delete)
    increment = _call(AsyncClient.increment)
    transact = _call(AsyncClient.transact)
    watch = _block(AsyncClient.watch, Watch)
    mirror = _block(AsyncClient.mirror, Mirror)
    lease = _block(AsyncClient.lease, Lease)
    lock = _block(AsyncClient.lock, Lock)
    campaign = _block(AsyncClient.campaign, Lock)
    leader = _call(AsyncClient.leader)
    observe = _iterator(AsyncClient.observe)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends all leases, locks, watches and mirrors, and closes the connections."""
        atexit.unregister(self.close)
        self._inner._transport.is_closing = True
        # A child process must not revoke the leases of its parent.
        if (loop := self._inner._transport.loop) and is_own(loop):
            run(self._inner.close)
