"""The thread whose event loop serves all blocking clients of a process."""

import asyncio
import os
import selectors
import sys
import threading
from collections.abc import Awaitable, Callable
from typing import TypeVar

T = TypeVar("T")
THREAD = "raftkv-loop"

_loops: dict[int, asyncio.AbstractEventLoop] = {}
"""The loop of each process id, because the thread does not survive a fork."""
_mutex = threading.Lock()


def _loop() -> asyncio.AbstractEventLoop:
    if (process := os.getpid()) not in _loops:
        with _mutex:
            if process not in _loops:
                # A child process would share an instance of epoll with its parent, and could remove its sockets.
                selector = getattr(selectors, "PollSelector", selectors.SelectSelector)()
                loop = asyncio.SelectorEventLoop(selector)
                threading.Thread(target=loop.run_forever, name=THREAD, daemon=True).start()
                _loops[process] = loop
    return _loops[process]


def is_own(loop: asyncio.AbstractEventLoop) -> bool:
    return _loops.get(os.getpid()) is loop


def clean_up(start: Callable[[], Awaitable[object]]) -> None:
    """Like `run`, for the end of a block. The garbage collector can cause that where a wait would never end."""
    if threading.current_thread().name == THREAD:
        asyncio.ensure_future(start())
    elif not sys.is_finalizing():
        run(start)


def run(start: Callable[[], Awaitable[T]]) -> T:
    """Runs a call in the loop. An interrupt such as Ctrl-C cancels it, and waits for its clean-up."""
    loop, done = _loop(), threading.Event()
    tasks: list[asyncio.Task[T]] = []

    async def call() -> T:
        return await start()

    def spawn() -> None:
        tasks.append(loop.create_task(call()))
        tasks[0].add_done_callback(lambda _: done.set())

    loop.call_soon_threadsafe(spawn)
    try:
        done.wait()
    except BaseException:
        loop.call_soon_threadsafe(lambda: tasks[0].cancel())
        done.wait()
        raise
    return tasks[0].result()
