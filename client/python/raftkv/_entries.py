"""The open entries of a context manager, which threads and tasks can share like a `threading.Lock`."""

import asyncio
import inspect
import threading
from contextlib import suppress
from dataclasses import dataclass
from types import FrameType
from typing import Generic, TypeVar

Opened = TypeVar("Opened")


@dataclass(eq=False)
class _Entry(Generic[Opened]):
    opened: Opened
    frame: FrameType | None
    owner: object


class Entries(Generic[Opened]):
    """Finds the object that belongs to an exit. Only `__enter__`, `__exit__` and their asynchronous forms call it.

    A `with` statement enters and exits from one frame, even in a generator that moves between threads. An `ExitStack`
    does not, so its thread or task identifies it.
    """

    def __init__(self) -> None:
        self._open: list[_Entry[Opened]] = []

    def enter(self, opened: Opened) -> Opened:
        self._open.append(_Entry(opened, _frame_of_statement(), _owner()))
        return opened

    def exit(self) -> Opened:
        frame, owner, entries = _frame_of_statement(), _owner(), self._open.copy()
        own = [entry for entry in entries if entry.frame is frame]
        own = own or [entry for entry in entries if entry.owner == owner]
        if not own and len(entries) != 1:
            raise RuntimeError(
                f"this block is open {len(entries)} times, and none of these began in the thread or task that ends it, "
                "so nothing was released: make a new block for each use"
            )
        self._open.remove(entry := (own or entries)[-1])
        return entry.opened


def _frame_of_statement() -> FrameType | None:
    frame = inspect.currentframe()
    # These are the frames of this function, of `Entries`, and of the context manager.
    for _ in range(3):
        frame = frame and frame.f_back
    return frame


def _owner() -> object:
    with suppress(RuntimeError):
        if task := asyncio.current_task():
            return task
    return threading.get_ident()
