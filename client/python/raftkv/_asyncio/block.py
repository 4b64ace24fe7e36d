"""The context managers of the library."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import Any, Protocol, Self, TypeVar, cast

from .._entries import Entries
from . import runtime


class AsyncClosing:
    """An object that works without a `with` block, and is closed at the end of one."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        raise NotImplementedError


class AsyncClosable(Protocol):
    async def _close(self) -> None: ...


Opened = TypeVar("Opened", bound=AsyncClosable)
Function = TypeVar("Function", bound=Callable[..., Any])


class AsyncBlock(AbstractAsyncContextManager[Opened]):
    """Opens an object at its beginning, and closes it at its end. Each entry has an object of its own.

    A context manager that is made from a generator would also do that when the garbage collector finds it, and so
    release a lock that the program still relies on.
    """

    def __init__(self, open: Callable[[], Awaitable[Opened]]) -> None:
        self._open = open
        self._entries = Entries[Opened]()

    async def __aenter__(self) -> Opened:
        return self._entries.enter(await self._open())

    async def __aexit__(self, *_: object) -> None:
        for opened in self._entries.exit():
            await opened._close()

    def __call__(self, function: Function) -> Function:
        """Runs the body of a decorated function in the block."""
        return cast(Function, runtime.decorate(function, lambda: AsyncBlock(self._open)))
