"""Whole programs: the pages of the libraries as they are printed, and the life of a process with a blocking client."""

import asyncio
import re
import signal
import sys

from cluster import start
from proxy import mock
from remote import APPLICATION, HERE
from trial import Scenario, Trial


async def python(t: Trial, source: str) -> asyncio.subprocess.Process:
    variables = {"KVCTL_ENDPOINTS": ",".join(t.cluster.urls)}
    return await start(
        sys.executable,
        "-Su",
        "-Werror",
        "-Wignore:This process",
        "-c",
        source,
        variables=variables,
        stderr=asyncio.subprocess.STDOUT,
    )


@Scenario(("python", "typescript"), tries=3)
async def the_page_of_the_library_runs(t: Trial) -> None:
    if t.language == "python":
        page = (HERE.parents[1] / "docs/applications/python.md").read_text()
        blocks = re.findall("```python\n(.*?)```", page, re.DOTALL)
        await t.call("DELETE", "/v1/kv?prefix=app/")
        program = await python(t, "".join(blocks))
    else:
        await t.call("DELETE", "/v1/kv?prefix=web/")
        variables = {"KVCTL_ENDPOINTS": ",".join(t.cluster.urls)}
        program = await start("node", APPLICATION / "build/page.js", variables=variables)
    lines = (await program.communicate())[0].decode().lower().splitlines()
    assert (program.returncode, lines[0], lines[-3:-1]) == (0, "5432", ["5433", "true false"]), lines
    assert "/port'" in lines[-1] and "'restore'" in lines[-1], lines


@Scenario(("python",))
async def a_process_leaves_nothing_behind(t: Trial) -> None:
    source = f"""
import os, signal, sys, raftkv
signal.signal(signal.SIGINT, signal.default_int_handler)
client = raftkv.Client(timeout=90)
def never_finished():
    with client.lock("{t.name}", ttl=3600) as lock:
        yield lock
lock = next(holder := never_finished())
if os.fork() == 0:
    raftkv.Client(timeout=90).set("{t.key("child")}", "")
    sys.exit()
os.wait()
client.set("{t.key("parent")}", "", guard=lock.token)
try:
    with client.lock("{t.name}", ttl=3600):
        pass
except KeyboardInterrupt:
    print(client.count(raftkv.Prefix("{t.prefix}")))"""
    program = await python(t, source)
    await t.until(lambda values: len(values) == 4 or program.returncode is not None)
    program.send_signal(signal.SIGINT)
    output = (await program.communicate())[0].decode()
    assert (program.returncode, output.splitlines()[-1]) == (0, "3"), output
    assert list(await t.read()) == ["child", "parent"]


async def node(url: str, source: str) -> str:
    """Returns all output of a program that has a `client`."""
    head = f"import {{ Client, Op }} from 'raftkv'; const client = new Client({{ endpoints: '{url}', timeoutMs: 9e4 }})"
    command = ["node", "--input-type=module", "--eval", f"{head}; {source}"]
    program = await start(*command, cwd=APPLICATION, stderr=asyncio.subprocess.STDOUT)
    return (await program.communicate())[0].decode().strip()


@Scenario(("typescript",))
async def a_retry_ignores_later_changes_of_the_arguments(t: Trial) -> None:
    url, requests = await mock(None, (200, {"succeeded": True, "revision": 2, "results": [{"put": {}}]}))
    source = "const then = [Op.put('k', 'kept')], done = client.transact({ then }); then.length = 0; await done;"
    assert await node(url, source) == ""
    assert b"kept" in requests[-1]


@Scenario(("typescript",))
async def a_number_that_loses_digits_is_refused(t: Trial) -> None:
    source = f"console.log(await client.increment('{t.key('sum')}', 2 ** 60).catch(error => error.name));"
    assert await node(t.cluster.urls[0], source) == "TypeError"
