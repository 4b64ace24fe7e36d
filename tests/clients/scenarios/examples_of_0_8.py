"""The programs that the manual of release 0.8.0 shows, unchanged, with the present libraries."""

import asyncio
import sys

from cluster import kill, start, until
from remote import APPLICATION, HERE
from trial import Scenario, Trial

LANGUAGES = ("python", "typescript")
# The programs of both languages use the same keys.
keys_are_free = asyncio.Lock()


async def example(t: Trial, name: str, *arguments: str) -> asyncio.subprocess.Process:
    commands: dict[str, list[object]] = {
        "python": [sys.executable, "-S", HERE / f"examples-0.8/python/{name}.py"],
        "typescript": ["node", APPLICATION / f"build/0.8/{name}.js"],
    }
    return await start(*commands[t.language], *arguments, variables={"KVCTL_ENDPOINTS": ",".join(t.cluster.urls)})


async def line(process: asyncio.subprocess.Process) -> str:
    assert process.stdout
    return (await process.stdout.readline()).decode().strip()


async def value(t: Trial, key: str) -> str | None:
    records = (await t.call("GET", f"/v1/kv?prefix={key}"))["kvs"]
    return next((str(record["value"]) for record in records if record["key"] == key), None)


async def the_guide(t: Trial) -> None:
    program = await example(t, "page")
    lines = (await program.communicate())[0].decode().lower().splitlines()
    assert (program.returncode, lines[0], lines[-3:-1]) == (0, "5432", ["5433", "true false"]), lines
    assert "/port'" in lines[-1] and "'restore'" in lines[-1], lines


async def configuration(t: Trial) -> None:
    service = await example(t, "configuration")
    assert await line(service) == "the pool has 1 to 4 connections"
    await t.call("POST", "/set", {"key": "config/max", "value": "16"})
    assert await line(service) == "the pool has 1 to 16 connections"
    await kill(service)


async def discovery(t: Trial) -> None:
    caller = await example(t, "discovery", t.name)
    assert await line(caller) == "instances: []"
    instance = await example(t, "discovery", t.name, "here")
    assert [await line(instance), await line(caller)] == ["registered here", "instances: [here]"]
    await t.call("DELETE", f"/v1/kv?prefix=service/{t.name}/")
    assert await line(instance) == "registered here"
    await asyncio.gather(kill(caller), kill(instance))


async def election(t: Trial) -> None:
    candidate = await example(t, "election", "anna")
    assert await line(candidate) == "anna leads"
    await until(lambda: value(t, "rounds"))
    candidate.terminate()
    assert await candidate.wait() == 0


async def lock(t: Trial) -> None:
    holder = await example(t, "lock")
    output = (await holder.communicate(b"all is well\n"))[0]
    assert (holder.returncode, await value(t, "report")) == (0, "all is well"), output


async def job_queue(t: Trial) -> None:
    puts = [{"put": {"key": f"queue/{job}", "value": job}} for job in ("3", "4", "oops")]
    await t.call("POST", "/v1/txn", {"then": puts})
    assert await (await example(t, "job_queue")).wait() == 0
    assert await value(t, "sum") == "25" and await value(t, "failed/queue/oops")


@Scenario(LANGUAGES, cluster="examples", tries=3)
async def the_examples_of_0_8_run(t: Trial) -> None:
    async with keys_are_free:
        for check in (the_guide, configuration, discovery, election, lock, job_queue):
            await t.call("DELETE", "/v1/kv?prefix=&all=true")
            await check(t)
