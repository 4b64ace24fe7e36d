"""client/examples/raftkv_http.py, which programs of version 0.5 import."""

import asyncio
import sys
from typing import Any

import raftkv_http
from cluster import start
from proxy import mock
from trial import Scenario, Trial

from scenarios.retries import with_lost_answer

ONCE = ("python",)
raftkv_http.CALL_SECONDS = 90


async def program(source: str, **variables: str) -> asyncio.subprocess.Process:
    source = f"import raftkv_http\nclient = raftkv_http.Client()\n{source}"
    return await start(sys.executable, "-Suc", source, variables=variables, stderr=asyncio.subprocess.STDOUT)


async def line(process: asyncio.subprocess.Process) -> str:
    assert process.stdout
    return (await process.stdout.readline()).decode().strip()


@Scenario(ONCE)
async def raftkv_http_deletes_once(t: Trial) -> None:
    def delete(key: str, condition: str = "") -> Any:
        return asyncio.to_thread(client.call, "DELETE", f"/delete?key={t.key(key)}{condition}")

    client = raftkv_http.Client(t.proxy.urls)
    revision = await t.write({"a b": "1", "c": "1"})
    assert (await with_lost_answer(t, "c", lambda: delete("c")))["deleted"]
    assert (await with_lost_answer(t, "a b", lambda: delete("a b", f"&if_revision={revision}")))["deleted"]


@Scenario(ONCE)
async def raftkv_http_returns_no_part_of_a_listing(t: Trial) -> None:
    failures = [(200, {"kvs": [], "error": "halfway", "code": code}) for code in ("no_leader", "compacted")]
    url, _ = await mock(*failures)
    try:
        part = await asyncio.to_thread(raftkv_http.Client([url]).call, "GET", "/v1/kv?prefix=")
        raise AssertionError(part)
    except raftkv_http.Refused as error:
        assert error.code == "compacted"


@Scenario(ONCE, tries=4)
async def raftkv_http_keeps_a_lease_with_a_silent_node(t: Trial) -> None:
    block = raftkv_http.Client(t.proxy.urls).lease(4)
    lease = await asyncio.to_thread(block.__enter__)
    t.proxy.stall(t.proxy.node_of("/v1/leases"))
    await t.call("POST", "/set", {"key": t.key("a"), "value": "", "lease": lease.id})
    await t.call("POST", "/set", {"key": t.key("timer"), "value": "", "ttl_seconds": 6})
    await t.until(lambda values: "timer" not in values)
    assert lease.is_held() and "a" in await t.read()
    await asyncio.to_thread(block.__exit__, None, None, None)


@Scenario(ONCE, tries=3)
async def raftkv_http_names_the_cause(t: Trial) -> None:
    url, _ = await mock((429, {"error": "the rate limit is reached", "code": "overloaded"}))
    source = """
raftkv_http.CALL_SECONDS = 1
try: client.call("GET", "/status")
except TimeoutError as error: print(error)
next(client.mirror("a/"))"""
    process = await program(source, KVCTL_ENDPOINTS=url)
    try:
        assert "the rate limit is reached" in await line(process)
        assert "the rate limit is reached" in await line(process)
    finally:
        process.kill()


@Scenario(ONCE)
async def raftkv_http_reads_its_token_file_again(t: Trial) -> None:
    url, requests = await mock((200, {}))
    source = r"""
import os
for token in ("first\r\n", "second", "s3cret\r\nx"):
    with open(os.environ["KVCTL_TOKEN_FILE"], "w") as file: file.write(token)
    client.call("GET", "/status")"""
    process = await program(source, KVCTL_ENDPOINTS=url, KVCTL_TOKEN_FILE=str(t.cluster.directory / t.name))
    output = (await process.communicate())[0]
    assert b"Bearer first\r\n" in requests[0] and b"Bearer second\r\n" in requests[-1]
    assert b"invalid characters" in output.splitlines()[-1] and b"s3cret" not in output.splitlines()[-1], output


@Scenario(ONCE, tries=3)
async def raftkv_http_releases_a_lock_at_sigterm(t: Trial) -> None:
    source = f"""
with client.lock("{t.name}") as lock:
    client.guarded(lock, {{"put": {{"key": "{t.key("data")}", "value": "written"}}}})
    print("locked")
    input()"""
    process = await program(source, KVCTL_ENDPOINTS=",".join(t.proxy.urls))
    assert await line(process) == "locked"
    process.terminate()
    await process.wait()
    assert await t.read() == {"data": "written"}
