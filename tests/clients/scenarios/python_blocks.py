"""Python's locks and leases as decorators, and as objects that threads and tasks share."""

from trial import Scenario, Trial

from .python_programs import ONCE, prints


@Scenario(ONCE)
async def a_decorating_lock_protects_the_body_of_each_kind_of_function(t: Trial) -> None:
    source = """
import contextlib, functools, inspect
def is_held():
    return client.leader(P + "job") is not None
def hidden(function):
    return functools.wraps(function)(lambda: function())
async def coroutine():
    await asyncio.sleep(0)
    return is_held()
def generator():
    yield is_held()
    yield is_held()
async def async_generator():
    try:
        yield is_held()
    except KeyError:
        print("thrown", is_held())
async def main():
    lock = client.lock(P + "job", ttl=3600)
    print(list(lock(generator)()), inspect.iscoroutinefunction(lock(coroutine)))
    # The tasks wait for each other on one event loop.
    print(await asyncio.gather(*(lock(coroutine)() for _ in range(3)), lock(hidden(coroutine))()))
    async with raftkv.AsyncClient(timeout=90) as other:
        for each in (lock, other.lock(P + "job", ttl=3600)):
            async with contextlib.asynccontextmanager(each(async_generator))() as was_held:
                print(was_held, end=" ")
                raise KeyError
    print(is_held())
asyncio.run(main())"""
    await prints(t, source, "[True, True] True", str([True] * 4), *["True thrown True"] * 2, "False")


@Scenario(ONCE)
async def a_decorating_lock_protects_a_generator_below_another_decorator(t: Trial) -> None:
    source = """
import contextlib, functools
def is_held():
    return client.leader(P + "job") is not None
def hidden(function):
    return functools.wraps(function)(lambda: function())
def generator():
    try:
        yield is_held()
    except KeyError:
        print("thrown", is_held())
async def async_generator():
    yield is_held()
lock = client.lock(P + "job", ttl=3600)
section = lock(contextlib.contextmanager(generator))
with section() as was_held:
    print(was_held, end=" ")
    raise KeyError
decorated = section()(is_held)
print(decorated(), decorated(), list(lock(hidden(generator))()), lock(functools.wraps(generator)(lambda: is_held()))())

async def main():
    async def enter(section):
        async with section() as was_held:
            # The call alone must not wait for the lock, because that would stop the event loop.
            section()
            return was_held and is_held()
    async with raftkv.AsyncClient(timeout=90) as other:
        for each in (lock, other.lock(P + "job", ttl=3600)):
            section = each(contextlib.asynccontextmanager(async_generator))
            items = [item async for item in each(hidden(async_generator))()]
            print(items, await asyncio.gather(enter(section), enter(section)))
asyncio.run(main())

# Nothing says that these functions leave their work to their results.
async def returning():
    return generator()
calls = [lock(lambda: generator()), lock(lambda: contextlib.contextmanager(generator)())]
for call in [*calls, lambda: asyncio.run(lock(returning)())]:
    try:
        call()
    except TypeError as error:
        print("would not cover" in str(error), is_held())"""
    expected = ["True thrown True", "True True [True] True", *["[True] [True, True]"] * 2, *["True False"] * 3]
    await prints(t, source, *expected)


@Scenario(ONCE)
async def the_end_of_an_exit_stack_closes_only_the_entries_of_that_stack(t: Trial) -> None:
    source = """
from contextlib import AsyncExitStack, ExitStack
shared = client.lease(3600)
def show():
    print(*(int(lease.held) for lease in leases), sep="")

one, two = ExitStack(), ExitStack()
leases = [stack.enter_context(shared) for stack in (one, two, one)]
for stack in (one, two):
    stack.close(), show()

# After `pop_all`, nothing tells the entries apart, so they stay open until all have ended.
leases = [stack.enter_context(shared) for stack in (one, two)]
for stack in (one.pop_all(), two.pop_all()):
    stack.close(), show()
with shared as outer:
    leases = [outer, one.enter_context(shared)]
    one.pop_all().close(), show()
show()

async def main():
    async with raftkv.AsyncClient(timeout=90) as other:
        block, stacks = other.lease(3600), [AsyncExitStack(), AsyncExitStack()]
        leases[:] = [await stack.enter_async_context(block) for stack in stacks]
        for stack in stacks:
            await stack.aclose(), show()
asyncio.run(main())"""
    await prints(t, source, "010", "000", "11", "00", "11", "00", "01", "00")


@Scenario(ONCE)
async def a_decorated_coroutine_that_is_cancelled_keeps_no_lock(t: Trial) -> None:
    source = """
@client.lock(P + "job", ttl=3600)
async def job():
    print("ran")
async def main():
    with client.lock(P + "job", ttl=3600), client.mirror(below) as queue:
        waiting = asyncio.create_task(job())
        await asyncio.to_thread(next, (view for view in queue if len(view) == 2))
        waiting.cancel()
        await asyncio.wait([waiting])
    await job()
asyncio.run(main())"""
    await prints(t, source, "ran")


@Scenario(ONCE)
async def the_end_of_a_shared_block_releases_only_its_own_lock(t: Trial) -> None:
    source = """
import logging; logging.disable()
shared, has_lock, is_over = client.lock(P + "x", ttl=3600), threading.Event(), threading.Event()
def second():
    with shared as lock:
        has_lock.set()
        is_over.wait()
        print(lock.held, client.leader(P + "x").token == lock.token)
with shared as lost:
    client.delete(lost.token.key)
    threading.Thread(target=second).start()
    has_lock.wait()
is_over.set()"""
    await prints(t, source, "True True")


@Scenario(ONCE)
async def each_entry_of_a_shared_block_closes_its_own_object(t: Trial) -> None:
    source = """
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
shared = client.lease(3600)
def user():
    with shared as lease:
        yield lease
users = [user(), user()]
leases = [next(each) for each in users]
next(users[0], None)
print([lease.held for lease in leases])
next(users[1], None)

with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as two:
    stacks = [ExitStack(), ExitStack(), ExitStack()]
    leases = [pool.submit(stack.enter_context, shared).result() for pool, stack in zip([one, two, two], stacks)]
    one.submit(stacks[0].close).result()
    print([lease.held for lease in leases])
    try:
        stacks[1].pop_all().close()
    except RuntimeError:
        print([lease.held for lease in leases])

async def main():
    async with raftkv.AsyncClient(timeout=90) as other:
        lease, mirror, both, ended = other.lease(3600), other.mirror(below), asyncio.Barrier(2), asyncio.Event()
        async def task(is_first):
            async with AsyncExitStack() as stack:
                if not is_first:
                    await both.wait()
                own = await stack.enter_async_context(lease), await stack.enter_async_context(mirror)
                if is_first:
                    await both.wait()
                await both.wait()
                if not is_first:
                    await ended.wait()
                    print(own[0].held, own[1].age < float("inf"))
            ended.set()
        await asyncio.gather(task(True), task(False))
asyncio.run(main())"""
    await prints(t, source, "[False, True]", *["[False, True, True]"] * 2, "True True")
