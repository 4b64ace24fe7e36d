"""The context manager of watches, leases and locks."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AsyncContextDecorator
from typing import Protocol, TypeVar


class AsyncClosable(Protocol):
    async def _close(self) -> None: ...


Opened = TypeVar("Opened", bound=AsyncClosable)


class AsyncBlock(AbstractAsyncContextManager[Opened], AsyncContextDecorator):
    """Opens an object at its beginning, and closes it at its end.

    A context manager that is made from a generator would also do that when the garbage collector finds it, and so
    release a lock that the program still relies on.
    """

    def __init__(self, open: Callable[[], Awaitable[Opened]]) -> None:
        self._open = open

    async def __aenter__(self) -> Opened:
        self._opened = await self._open()
        return self._opened

    async def __aexit__(self, *_: object) -> None:
        await self._opened._close()

    def _recreate_cm(self) -> "AsyncBlock[Opened]":
        """Gives each call of a decorated function its own block."""
        return AsyncBlock(self._open)
