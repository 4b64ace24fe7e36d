"""Blocks as decorators. The body of a coroutine or generator runs after its call, and so must its block."""

import asyncio
import concurrent.futures
import functools
import inspect
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncContextDecorator,
    ContextDecorator,
    aclosing,
    asynccontextmanager,
    closing,
    contextmanager,
    nullcontext,
    suppress,
)
from typing import Any

Function = Callable[..., Any]
NewBlock = Callable[[], AbstractContextManager[object]]
NewAsyncBlock = Callable[[], AbstractAsyncContextManager[object]]
# The context managers that `contextlib` makes from generators.
_MANAGERS = (ContextDecorator, AsyncContextDecorator)


def in_async_block(function: Function, new_block: NewAsyncBlock) -> Function:
    """Runs each call of a coroutine function or an asynchronous generator in a block of its own."""

    async def coroutine(*args: Any, **kwargs: Any) -> Any:
        async with new_block():
            return _finished(await function(*args, **kwargs))

    def hidden(*args: Any, **kwargs: Any) -> Any:
        call = functools.partial(function, *args, **kwargs)
        return _covered_async(call(), call, new_block)

    wrapper: Function = coroutine
    if inspect.isasyncgenfunction(function):
        wrapper = _iterated_in(new_block, function)
    elif inspect.isasyncgenfunction(inspect.unwrap(function)) and not inspect.iscoroutinefunction(function):
        wrapper = hidden
    return functools.wraps(function)(wrapper)


def in_block(function: Function, new_block: NewBlock) -> Function:
    """Runs each call of any kind of function in a block of its own."""
    if _is_async(function):
        return in_async_block(function, lambda: _InThread(new_block()))
    # Another decorator can hide the kind of the function.
    inner = inspect.unwrap(function)
    hides_async, hides_generator = _is_async(inner), inspect.isgeneratorfunction(inner)

    def plain(*args: Any, **kwargs: Any) -> Any:
        call = functools.partial(function, *args, **kwargs)
        # A wait on the event loop would keep the holder of the lock from going on.
        is_on_loop = hides_async and _has_running_loop()
        with nullcontext() if is_on_loop else new_block():
            result = call()
        covered = result
        if hides_async or inspect.iscoroutine(result):
            covered = _covered_async(result, call, lambda: _InThread(new_block()))
        elif hides_generator:
            covered = _covered(result, call, new_block)
        if covered is not result:
            return covered
        if is_on_loop:
            raise _uncovered(result)
        return _finished(result)

    def generator(*args: Any, **kwargs: Any) -> Generator[Any, Any, Any]:
        with new_block():
            return (yield from function(*args, **kwargs))

    wrapper: Function = generator if inspect.isgeneratorfunction(function) else plain
    return functools.wraps(function)(wrapper)


def _finished(result: Any) -> Any:
    """Refuses a result whose body would run after the end of the block, without the lock."""
    if inspect.isgenerator(result) or inspect.isasyncgen(result) or isinstance(result, _MANAGERS):
        raise _uncovered(result)
    return result


def _uncovered(result: object) -> TypeError:
    if isinstance(result, asyncio.Future):
        result.cancel()
    return TypeError(
        f"the decorated function returns a {type(result).__name__}, whose work the block would not cover: "
        "decorate the function that does this work, or use `with` inside of it"
    )


def _is_async(function: Function) -> bool:
    return inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)


def _has_running_loop() -> bool:
    with suppress(RuntimeError):
        return asyncio.get_running_loop().is_running()
    return False


def _covered(result: Any, call: Callable[[], Any], new_block: NewBlock) -> Any:
    """Puts a generator or a context manager into a block. Any other result stays as it is.

    A context manager of `contextlib` can decorate a function in turn. Then `call` makes a new one for each use.
    """
    unused = [result]

    def generator() -> Generator[Any, Any, Any]:
        with new_block():
            return (yield from result)

    def manager() -> Generator[Any, None, None]:
        with new_block(), unused.pop() if unused else call() as value:
            yield value

    if inspect.isgenerator(result):
        return generator()
    is_manager = isinstance(result, ContextDecorator)
    return contextmanager(manager)() if is_manager else result


def _covered_async(result: Any, call: Callable[[], Any], new_block: NewAsyncBlock) -> Any:
    """Like `_covered`, for a coroutine, an asynchronous generator or an asynchronous context manager."""
    unused = [result]

    async def manager() -> AsyncGenerator[Any, None]:
        async with new_block(), unused.pop() if unused else call() as value:
            yield value

    if inspect.iscoroutine(result):
        return _awaited_in(new_block(), result)
    if inspect.isasyncgen(result):
        return _iterated_in(new_block, unused.pop)()
    is_manager = isinstance(result, AsyncContextDecorator)
    return asynccontextmanager(manager)() if is_manager else result


def _iterated_in(new_block: NewAsyncBlock, function: Function) -> Function:
    """Returns an asynchronous generator function that runs the generator of `function` in a block."""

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

    return generator


async def _awaited_in(block: AbstractAsyncContextManager[object], body: Coroutine[Any, Any, Any]) -> Any:
    with closing(body):
        async with block:
            return _finished(await body)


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
