"""The open entries of a context manager, which threads and tasks can share like a `threading.Lock`."""

import asyncio
import inspect
import threading
from contextlib import AsyncExitStack, ExitStack, suppress
from dataclasses import dataclass
from typing import Generic, TypeVar

Opened = TypeVar("Opened")


@dataclass(eq=False)
class _Entry(Generic[Opened]):
    opened: Opened
    scope: object
    owner: object


class Entries(Generic[Opened]):
    """Finds the object that belongs to an exit. Only `__enter__`, `__exit__` and their asynchronous forms call it.

    A `with` statement enters and exits from one frame, even in a generator that moves between threads. Such a frame,
    or an `ExitStack`, is the scope of an entry, and ends its entries in reverse order. Any other caller is known only
    by its thread or task. If that has several entries, they all stay open until the last one ends.
    """

    def __init__(self) -> None:
        self._open: list[_Entry[Opened]] = []
        # For each thread or task, the number of exits whose entries are not known yet.
        self._deferred: dict[object, int] = {}

    def enter(self, opened: Opened) -> Opened:
        self._open.append(_Entry(opened, _scope(), _owner()))
        return opened

    def exit(self) -> list[Opened]:
        """Returns the objects to close now."""
        scope, owner, entries = _scope(), _owner(), self._open.copy()
        ended = [entry for entry in entries if entry.scope is scope][-1:]
        if not ended and len(entries) == 1:
            ended = entries
        if ended:
            owner = ended[0].owner
        others = [entry for entry in entries if entry.owner == owner and entry not in ended]
        if not ended and not others:
            raise RuntimeError(
                f"this block is open {len(entries)} times, and none of these began in the thread or task that ends it, "
                "so nothing was released: make a new block for each use"
            )
        deferred = self._deferred.pop(owner, 0) + (0 if ended else 1)
        if deferred >= len(others):
            ended += reversed(others)
        elif deferred:
            self._deferred[owner] = deferred
        for entry in ended:
            self._open.remove(entry)
        return [entry.opened for entry in ended]


def _scope() -> object:
    frame = inspect.currentframe()
    # These are the frames of this function, of `Entries`, and of the context manager.
    for _ in range(3):
        frame = frame and frame.f_back
    if frame and frame.f_globals.get("__name__") == "contextlib":
        stack: object = frame.f_locals.get("self")
        if issubclass(type(stack), (ExitStack, AsyncExitStack)):
            return stack
    return frame


def _owner() -> object:
    with suppress(RuntimeError):
        if task := asyncio.current_task():
            return task
    return threading.get_ident()
