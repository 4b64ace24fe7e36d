# Generated from _asyncio/block.py by generate_blocking.py. Edit that file instead.
"""The context manager of watches, leases and locks."""

from collections.abc import Callable
from contextlib import AbstractContextManager, ContextDecorator
from typing import Protocol, TypeVar


class Closable(Protocol):
    def _close(self) -> None: ...


Opened = TypeVar("Opened", bound=Closable)


class Block(AbstractContextManager[Opened], ContextDecorator):
    """Opens an object at its beginning, and closes it at its end.

    A context manager that is made from a generator would also do that when the garbage collector finds it, and so
    release a lock that the program still relies on.
    """

    def __init__(self, open: Callable[[], Opened]) -> None:
        self._open = open

    def __enter__(self) -> Opened:
        self._opened = self._open()
        return self._opened

    def __exit__(self, *_: object) -> None:
        self._opened._close()

    def _recreate_cm(self) -> "Block[Opened]":
        """Gives each call of a decorated function its own block."""
        return Block(self._open)
