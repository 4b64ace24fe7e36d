"""The Python library in whole programs: threads, forks, finalizers and tests."""

import asyncio
import os
import signal
import socket
import sys
import tempfile
from pathlib import Path

from cluster import BINARIES, WORK, start, until
from machine import by_name, with_name
from remote import HERE
from trial import Scenario, Trial

ONCE = ("python",)
ROOT = HERE.parents[1]


async def output_of(t: Trial, *arguments: object, **variables: str) -> list[str]:
    """Runs Python with a host name as the endpoint, and returns its lines. Warnings are errors."""
    variables = with_name(1) | {"KVCTL_ENDPOINTS": by_name(t.cluster.urls[0]), "PREFIX": t.prefix} | variables
    # Python 3.12 and later warn of each fork in a program with threads.
    command = [sys.executable, "-Su", "-Werror", "-Wignore:This process", *arguments]
    program = await start(*command, variables=variables, stderr=asyncio.subprocess.STDOUT)
    output = (await program.communicate())[0].decode()
    assert program.returncode == 0, output
    return output.splitlines()


async def prints(t: Trial, source: str, *lines: str) -> None:
    head = "import asyncio, gc, os, sys, threading, raftkv; P = os.environ['PREFIX']; below = raftkv.Prefix(P)"
    output = await output_of(t, "-c", f"{head}\nclient = raftkv.Client(timeout=90)\n{source}")
    assert output == list(lines), "\n".join(output)


@Scenario(ONCE)
async def a_blocking_call_leaves_no_thread_or_event_loop(t: Trial) -> None:
    source = """
client.set(P, "")
for thread in threading.enumerate():
    if thread.name == "raftkv-resolver":
        thread.join()
print(threading.active_count())"""
    await prints(t, source, "1")


@Scenario(ONCE)
async def a_thread_can_outlive_the_main_thread(t: Trial) -> None:
    source = """
async def with_asyncio():
    async with raftkv.AsyncClient(timeout=90) as other:
        print(await other.count(below))
def work():
    threading.main_thread().join()
    client.set(P + "a", "")
    asyncio.run(with_asyncio())
threading.Thread(target=work).start()"""
    await prints(t, source, "1")


@Scenario(ONCE)
async def a_finalizer_can_close_a_client_in_any_thread(t: Trial) -> None:
    source = """
class Owner:
    def __init__(self):
        self.client, self.cycle = raftkv.Client(timeout=90), self
        self.blocks = [self.client.lock(P + str(id(self)), ttl=3600), self.client.mirror(below)]
        for block in self.blocks:
            block.__enter__()
    def __del__(self):
        self.client.close()
for round in range(20):
    gc.set_threshold(10 + 7 * round, 1, 1)
    gc.freeze()
    Owner()
gc.unfreeze()
gc.collect()
with client.mirror(below) as keys:
    print(next(len(view) for view in keys if not view))"""
    await prints(t, source, "0")


@Scenario(ONCE)
async def the_garbage_collector_ends_no_mirror_or_lock(t: Trial) -> None:
    source = """
mirror, lock = client.mirror(below).__enter__(), client.lock(P + "lock", ttl=3600).__enter__()
gc.collect()
client.set(P + "a", "new", guard=lock.token)
print(next(view[P + "a"].text for view in mirror if P + "a" in view), lock.held)"""
    await prints(t, source, "new True")
    assert await t.read() == {"a": "new"}


@Scenario(ONCE)
async def a_child_process_reconnects_and_leaves_its_parents_locks_alone(t: Trial) -> None:
    source = """
with client, client.lock(P + "lock", ttl=3600) as lock, client.mirror(below) as mirror, client.watch(below) as watch:
    if os.fork() == 0:
        client.set(P + "a", "from the child")
        print(mirror.get(P + "a").text, lock.held)
        client.set(P + "b", "")
        next(view for view in mirror if P + "b" in view)
        try:
            watch.next(timeout=60)
        except RuntimeError as error:
            print("fork" in str(error))
        sys.exit()
    print(os.wait()[1], lock.held, client.count(below), watch.next(timeout=60).events[0].record.text)"""
    await prints(t, source, "from the child False", "True", "0 True 3 from the child")


@Scenario(ONCE)
async def a_mirror_that_has_ended_is_closed_and_not_fresh(t: Trial) -> None:
    source = """
def report(mirror):
    try:
        mirror.get(P)
    except raftkv.Closed:
        print("closed", mirror.age)
async def open_mirror():
    return await raftkv.AsyncClient(timeout=90).mirror(below)
async def cancel_under_a_reader():
    views = aiter(mirror := await open_mirror())
    await anext(views)
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        task.cancel()
    async with asyncio.timeout(30):
        await anext(views, None)
    return mirror
with client.mirror(below) as mirror:
    print(mirror.age < float("inf"))
report(mirror)
report(mirror := asyncio.run(open_mirror()))
asyncio.run(mirror.close())
loop = asyncio.new_event_loop()
mirror = loop.run_until_complete(open_mirror())
loop.close()
report(mirror)
report(asyncio.run(cancel_under_a_reader()))
# At a normal exit, asyncio would complain of the task that the closed loop has left behind.
os._exit(0)"""
    await prints(t, source, "True", *["closed inf"] * 4)


@Scenario(ONCE)
async def a_watch_ends_when_its_task_is_cancelled(t: Trial) -> None:
    source = """
async def main():
    async with raftkv.AsyncClient(timeout=90) as other, other.watch(below) as watch:
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
        async with asyncio.timeout(30):
            print(await anext(watch, "ended"))
asyncio.run(main())"""
    await prints(t, source, "ended")


@Scenario(ONCE)
async def a_wrong_guard_or_condition_names_its_cure(t: Trial) -> None:
    source = """
with client.lock(P + "lock", ttl=3600) as lock:
    guards = [({"guard": wrong}, "lock.token") for wrong in (lock, "")]
    for mistake, cure in [*guards, ({"when": [False]}, "Check.value")]:
        try:
            client.transact(then=[raftkv.Op.put(P + "a", "")], **mistake)
        except TypeError as error:
            print(cure in str(error))"""
    await prints(t, source, "True", "True", "True")
    assert await t.read() == {}


@Scenario(ONCE)
async def invalid_arguments_raise_the_errors_of_the_manual(t: Trial) -> None:
    source = """
for mistake in [
    lambda: raftkv.Client([("localhost", 8080)]),
    lambda: raftkv.Client("http://localhost:8080", token=object()),
    lambda: client.get(P, ago=float("inf")),
    lambda: client.set(P, "", ttl=-1),
]:
    try:
        mistake()
    except Exception as error:
        print(getattr(error, "code", type(error).__name__))"""
    await prints(t, source, "TypeError", "TypeError", "ValueError", "bad_request")


@Scenario(ONCE)
async def a_lost_lease_is_logged_without_any_setup(t: Trial) -> None:
    source = """
with client.lock(P + "lock", ttl=3600) as lock:
    client.delete(lock.token.key)
    lock.wait_lost()"""
    head = "import os, raftkv; P = os.environ['PREFIX']; client = raftkv.Client(timeout=90)"
    assert "is lost: the key of its lock was deleted" in "".join(await output_of(t, "-c", head + source))


@Scenario(ONCE)
async def ambiguous_text_is_refused_with_both_spellings(t: Trial) -> None:
    source = """
client.set(P, "", if_revision=0), client.set(P + "a", "")
ranges = [client.list, client.count, client.mirror, lambda keys: list(client.scan(keys))]
others = [client.delete, client.watch, client.undo, raftkv.Op.get, raftkv.Op.delete, raftkv.Check.absent]
for call, text in [(call, P + "a") for call in ranges] + [(call, P) for call in others]:
    try:
        call(text)
    except (TypeError, ValueError) as error:
        print(f"Prefix({text!r})" in str(error) and f"Key({text!r})" in str(error))
print(client.count(raftkv.Key(P)), client.delete(raftkv.Key(P), if_revision=client.get(P).mod_revision))"""
    await prints(t, source, *["True"] * 10, "1 1")
    assert await t.read() == {"a": ""}


@Scenario(ONCE)
async def values_can_be_json(t: Trial) -> None:
    source = """
client.set_json(P + "a", {"größe": [2**70, None]}, if_revision=0)
client.transact(then=[raftkv.Op.put_json(P + "b", False), raftkv.Op.put(P + "text", "plain")])
mirror = client.mirror(below)
for reader in (client, mirror):
    print([reader.get_json(P + key, "default") for key in "abc"] == [{"größe": [2**70, None]}, False, "default"])
for call in (lambda: client.get_json(P + "text"), lambda: client.set_json(P + "nan", float("nan"))):
    try:
        call()
    except ValueError as error:
        print(P + "text" in str(error))"""
    await prints(t, source, "True", "True", "True", "False")
    assert (await t.read())["a"] == f'{{"größe":[{2**70},null]}}'


@Scenario(ONCE)
async def the_fixtures_start_and_remove_a_node(t: Trial) -> None:
    directory = Path(tempfile.mkdtemp(dir=WORK))
    variables = {"PATH": f"{BINARIES}:{os.environ['PATH']}", "TMPDIR": str(directory), "KVCTL_TLS_CA": "missing.pem"}
    await output_of(t, "-m", "pytest", "-pno:cacheprovider", HERE / "python/test_fixtures.py", **variables)
    assert list(directory.glob("raftkv-*")) == []
    assert await t.read() == {}


@Scenario(ONCE)
async def a_python_test_node_ends_with_its_program_and_not_before(t: Trial) -> None:
    async def is_removed() -> bool:
        return not any(directory.iterdir())

    source = """
import gc, sys
from raftkv.testing import Node
client = Node().client()
gc.collect()
print(client.increment("a"), client._settings.urls[0].rpartition(":")[2])
sys.stdin.read()"""
    directory = Path(tempfile.mkdtemp(dir=WORK))
    variables = {"PATH": f"{BINARIES}:{os.environ['PATH']}", "TMPDIR": str(directory)}
    for ending in (None, signal.SIGTERM, signal.SIGKILL):
        program = await start(sys.executable, "-Su", "-Werror", "-c", source, variables=variables, process_group=0)
        assert program.stdin and program.stdout
        count, port = (await program.stdout.readline()).split()
        assert count == b"1"
        if ending:
            os.killpg(program.pid, ending)
            await until(is_removed)
        else:
            program.stdin.close()
            assert await program.wait() == 0 and await is_removed()
        with socket.socket() as probe:
            assert probe.connect_ex(("127.0.0.1", int(port))) != 0


@Scenario(ONCE)
async def a_view_refuses_a_key_outside_of_its_range(t: Trial) -> None:
    source = """
with client.mirror(raftkv.Range(P + "a", P + "d")) as part:
    view = part.view()
    for read in (part.get_json, part.__contains__, view.get, view.__contains__):
        try:
            print(read(P + "b"), read(P + "d"))
        except ValueError as error:
            print(read(P + "b") or str(error).partition(": ")[2])"""
    await prints(t, source, *[f"pass a full key of the range that begins at '{t.key('a')}'"] * 4)


@Scenario(ONCE)
async def each_view_keeps_its_state_and_a_change_copies_little(t: Trial) -> None:
    source = """
import random, tracemalloc
from raftkv._layers import Layers
draw, keys = random.Random(1), [str(number) for number in range(300)]
states = [(Layers(), {})]
for step in range(1, 1000):
    layers, model = states[-1]
    changes = [(draw.choice(keys), draw.choice([step, step, None])) for _ in range(draw.choice([1, 1, 1, 40]))]
    states.append((layers.changed(changes), {key: value for key, value in (model | dict(changes)).items() if value}))
print(all(layers.all() == model and [*map(layers.get, keys)] == [*map(model.get, keys)] for layers, model in states))
large = [Layers().changed((str(number), 1) for number in range(100_000))]
tracemalloc.start()
for key in keys:
    large.append(large[-1].changed([(key, 2)]))
print(tracemalloc.get_traced_memory()[0] < 1_000_000)"""
    await prints(t, source, "True", "True")


@Scenario(ONCE)
async def a_registration_stays_with_its_process_and_ends_with_it(t: Trial) -> None:
    source = """
client.register(P + "a", "here", ttl=3600)
if os.fork() == 0:
    client.close()
    sys.exit()
print(os.wait()[1], client.count(below))"""
    await prints(t, source, "0 1")
    assert await t.read() == {}


@Scenario(ONCE, cluster="single", tries=3, is_alone=True)
async def a_blocking_get_costs_little_more_than_http_client(t: Trial) -> None:
    program = await start(sys.executable, "-S", ROOT / "bench/python-client.py", t.cluster.urls[0], 200)
    lines = (await program.communicate())[0].decode().splitlines()
    assert float(next(line for line in lines if line.startswith("Client")).split()[-1]) <= 2.5, lines
