# Generated from _asyncio/block.py by generate_blocking.py. Edit that file instead.
"""The context managers of the library."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Protocol, Self, TypeVar, cast

from .._entries import Entries
from . import runtime


class Closing:
    """An object that works without a `with` block, and is closed at the end of one."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        raise NotImplementedError


class Closable(Protocol):
    def _close(self) -> None: ...


Opened = TypeVar("Opened", bound=Closable)
Function = TypeVar("Function", bound=Callable[..., Any])


class Block(AbstractContextManager[Opened]):
    """Opens an object at its beginning, and closes it at its end. Each entry has an object of its own.

    A context manager that is made from a generator would also do that when the garbage collector finds it, and so
    release a lock that the program still relies on.
    """

    def __init__(self, open: Callable[[], Opened]) -> None:
        self._open = open
        self._entries = Entries[Opened]()

    def __enter__(self) -> Opened:
        return self._entries.enter(self._open())

    def __exit__(self, *_: object) -> None:
        for opened in self._entries.exit():
            opened._close()

    def __call__(self, function: Function) -> Function:
        """Runs the body of a decorated function in the block."""
        return cast(Function, runtime.decorate(function, lambda: Block(self._open)))
