"""The programs of docs/applications/recipes.md. tests/manual/recipes.sh runs them through the loss of a node."""

import asyncio
import sys
from typing import Any

from cluster import BINARIES, kill, start, until
from remote import APPLICATION, HERE
from trial import Scenario, Trial

LANGUAGES = ("rust", "python", "typescript")
queue_is_free = asyncio.Lock()


async def recipe(t: Trial, name: str, *arguments: str) -> asyncio.subprocess.Process:
    commands: dict[str, list[object]] = {
        "rust": [BINARIES / "examples/recipes", name],
        "python": [sys.executable, "-S", HERE / f"../../client/examples/{name}.py"],
        "typescript": ["node", APPLICATION / f"build/{name}.js"],
    }
    return await start(*commands[t.language], *arguments, variables={"KVCTL_ENDPOINTS": ",".join(t.proxy.urls)})


@Scenario(LANGUAGES, tries=3)
async def a_caller_survives_an_address_that_is_no_text(t: Trial) -> None:
    await t.call("POST", "/set", {"key": f"service/{t.name}/binary", "value_base64": "/w=="})
    caller = await recipe(t, "discovery", t.name)
    assert caller.stdout
    assert (await caller.stdout.readline()).decode() == "instances: [\ufffd]\n"
    await kill(caller)


@Scenario(LANGUAGES)
async def a_service_returns_after_a_wrong_delete(t: Trial) -> None:
    async def listed() -> Any:
        return (await t.call("GET", f"/v1/kv?prefix=service/{t.name}/"))["kvs"]

    instance = await recipe(t, "discovery", t.name, "here")
    for _ in range(2):
        await until(listed)
        await t.call("DELETE", f"/v1/kv?prefix=service/{t.name}/")
    await until(listed)
    await kill(instance)


@Scenario(("python", "typescript"), tries=3)
async def a_leader_resigns_at_sigterm(t: Trial) -> None:
    async def candidates() -> list[str]:
        return [kv["value"] for kv in (await t.call("GET", "/v1/kv?prefix=scheduler/"))["kvs"] if kv["value"] == t.name]

    candidate = await recipe(t, "election", t.name)
    await until(candidates)
    candidate.terminate()
    assert await candidate.wait() == 0
    assert not await candidates()


@Scenario(LANGUAGES, cluster="queue", tries=3)
async def workers_do_not_compete_for_one_job(t: Trial) -> None:
    async def are_waiting() -> bool:
        return sum(b"queue" in connection.requests for connection in t.proxy.connections) >= 3

    jobs = range(60)
    async with queue_is_free:
        await t.call("DELETE", "/v1/kv?prefix=queue/")
        # A claim without its job keeps the workers waiting.
        gate = {"key": "queue/gate/claim"}
        await t.call("POST", "/v1/txn", {"then": [{"put": gate | {"value": ""}}, {"delete": {"key": "sum"}}]})
        workers = [await recipe(t, "job_queue") for _ in range(3)]
        await until(are_waiting)
        puts = [{"put": {"key": f"queue/{number}", "value": str(number)}} for number in jobs]
        await t.call("POST", "/v1/txn", {"then": [*puts, {"delete": gate}]})
        assert [await worker.wait() for worker in workers] == [0, 0, 0]
        assert (await t.call("GET", "/get?key=sum"))["value"] == str(sum(number**2 for number in jobs))
    # A job needs two requests, and each names the claim twice. Workers that all try each job need four.
    requests = t.proxy.count("/claim") / 2
    assert 2 <= requests / len(jobs) < 3, requests
