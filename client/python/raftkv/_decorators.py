"""Blocks as decorators. The body of a coroutine or generator runs after its call, and so must its block."""

import asyncio
import concurrent.futures
import functools
import inspect
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, aclosing, closing
from typing import Any

Function = Callable[..., Any]
NewBlock = Callable[[], AbstractContextManager[object]]
NewAsyncBlock = Callable[[], AbstractAsyncContextManager[object]]


def in_async_block(function: Function, new_block: NewAsyncBlock) -> Function:
    """Runs each call of a coroutine function or an asynchronous generator in a block of its own."""

    async def coroutine(*args: Any, **kwargs: Any) -> Any:
        async with new_block():
            return await function(*args, **kwargs)

    async def generator(*args: Any, **kwargs: Any) -> AsyncGenerator[Any, Any]:
        # There is no asynchronous `yield from`.
        async with new_block(), aclosing(function(*args, **kwargs)) as items:
            step = items.asend(None)
            while True:
                try:
                    item = await step
                except StopAsyncIteration:
                    return
                try:
                    step = items.asend((yield item))
                except GeneratorExit:
                    raise
                except BaseException as error:
                    step = items.athrow(error)

    wrapper: Function = generator if inspect.isasyncgenfunction(function) else coroutine
    return functools.wraps(function)(wrapper)


def in_block(function: Function, new_block: NewBlock) -> Function:
    """Runs each call of any kind of function in a block of its own."""
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        return in_async_block(function, lambda: _InThread(new_block()))

    def plain(*args: Any, **kwargs: Any) -> Any:
        with new_block():
            result = function(*args, **kwargs)
        # Another decorator can hide a coroutine function.
        return _awaited_in(new_block(), result) if inspect.iscoroutine(result) else result

    def generator(*args: Any, **kwargs: Any) -> Generator[Any, Any, Any]:
        with new_block():
            return (yield from function(*args, **kwargs))

    wrapper: Function = generator if inspect.isgeneratorfunction(function) else plain
    return functools.wraps(function)(wrapper)


async def _awaited_in(block: AbstractContextManager[object], body: Coroutine[Any, Any, Any]) -> Any:
    with closing(body):
        async with _InThread(block):
            return await body


class _InThread:
    """Holds a blocking block for a task. A wait on the event loop would keep the holder of the lock from going on.

    Each has a thread of its own, because the waiters could fill a pool. A task that is cancelled while it waits leaves
    its thread in the queue, which releases the lock as soon as it has it.
    """

    def __init__(self, block: AbstractContextManager[object]) -> None:
        self._block, self._is_over = block, threading.Event()
        self._entered, self._exited = _running_future(), _running_future()

    async def __aenter__(self) -> None:
        threading.Thread(target=self._hold, name="raftkv", daemon=True).start()
        try:
            await asyncio.wrap_future(self._entered)
        except BaseException:
            self._is_over.set()
            raise

    async def __aexit__(self, *_: object) -> None:
        self._is_over.set()
        await asyncio.wrap_future(self._exited)

    def _hold(self) -> None:
        try:
            with self._block:
                self._entered.set_result(None)
                self._is_over.wait()
            self._exited.set_result(None)
        except BaseException as error:
            (self._exited if self._entered.done() else self._entered).set_exception(error)


def _running_future() -> concurrent.futures.Future[None]:
    """Returns a future that the cancellation of a task does not cancel."""
    future: concurrent.futures.Future[None] = concurrent.futures.Future()
    future.set_running_or_notify_cancel()
    return future
