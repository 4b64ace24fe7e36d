"""Endpoints of which some belong to another cluster."""

import asyncio
import functools
from typing import Any

from cluster import BINARIES, WORK, Cluster, free_address, kvctl, start
from proxy import Proxy, mock
from remote import fails
from trial import OVER_HTTP, Scenario, Trial

from .python_programs import ONCE, prints


@functools.cache
def _starting(name: str) -> asyncio.Task[Cluster]:
    async def begin() -> Cluster:
        await (cluster := Cluster(name, 1)).start()
        if name == "guarded":
            await cluster.kvctl("user", "add", "guest", input="password of the guest")
            await cluster.kvctl("auth", "setup", input="password of root")
        return cluster

    return asyncio.create_task(begin())


async def other_cluster(name: str = "foreign") -> Cluster:
    """Returns a single node that all trials share. The one named "guarded" has users."""
    return await asyncio.shield(_starting(name))


async def keys_in(cluster: Cluster, t: Trial) -> list[str]:
    return [kv["key"] for kv in (await cluster.call("GET", f"/v1/kv?prefix={t.prefix}", None))["kvs"]]


async def kvctl_fails(code: int, *arguments: object, input: str = "") -> str:
    """Returns the errors of a command that must end with this exit code."""
    process = await start(BINARIES / "kvctl", *arguments, stderr=asyncio.subprocess.PIPE)
    errors = (await process.communicate(input.encode()))[1].decode()
    assert process.returncode == code, f"kvctl {arguments}: {process.returncode}, {errors}"
    return errors


async def proxy_to(*addresses: str) -> Proxy:
    await (proxy := Proxy(list(addresses))).start()
    return proxy


@Scenario(tries=3)
async def endpoints_of_two_clusters_are_refused(t: Trial) -> None:
    foreign, own = await other_cluster(), t.cluster.urls[1:]
    proxied = await proxy_to(*foreign.addresses, t.cluster.addresses[0])
    for endpoints in (foreign.urls + own, own + foreign.urls, proxied.urls):
        client = await t.connect(endpoints=endpoints)
        for call in (client.set(key=t.key("a"), value=""), client.get(key=t.key("a")), client.mirror(prefix=t.prefix)):
            error = await fails(call, "Refused")
            assert "different clusters" in error.message and endpoints[0] in error.message, error
    assert not await t.read() and not await keys_in(foreign, t)


@Scenario(tries=3)
async def clusters_are_compared_without_a_login(t: Trial) -> None:
    guarded, foreign = await other_cluster("guarded"), await other_cluster()
    login = {"user": "guest", "password": "password of the guest"}
    proxy = await proxy_to(*foreign.addresses, *guarded.addresses)
    error = await fails((await t.connect(endpoints=proxy.urls, **login)).get(key="a"), "Refused")
    assert "different clusters" in error.message, error
    assert proxy.count("password") == proxy.count("authorization") == 0

    twice = await proxy_to(*guarded.addresses * 2)
    error = await fails((await t.connect(endpoints=twice.urls, **login)).get(key="a"), "AccessDenied")
    assert "guest" in error.message, error


@Scenario()
async def a_lone_node_that_lists_no_other_endpoint_is_refused_unless_it_is_behind_a_proxy(t: Trial) -> None:
    foreign, down = await other_cluster(), f"http://{free_address()}"
    client = await t.connect(endpoints=[down, *foreign.urls])
    error = await fails(client.set(key=t.key("refused"), value=""), "Refused")
    assert f"only {foreign.urls[0]} answers" in error.message, error

    (proxy := await proxy_to(*foreign.addresses * 2)).stall(1)
    await (await t.connect(endpoints=[down, *proxy.urls])).set(key=t.key("proxied"), value="")
    assert await keys_in(foreign, t) == [t.key("proxied")]


@Scenario(tries=3)
async def a_running_client_skips_a_reused_endpoint_and_follows_a_restore(t: Trial) -> None:
    foreign, proxy = await other_cluster(), await proxy_to(*t.cluster.addresses)
    client = await t.connect(endpoints=proxy.urls)
    await (watch := client.watch(prefix=t.prefix, start_revision=await client.set(key=t.key("a"), value="1")))
    assert await watch.batch() == [[t.key("a"), "1"]]

    # Whichever endpoint the client has, it meets the other cluster there, or at the next one.
    proxy.addresses[:2] = foreign.addresses * 2
    proxy.cut()
    await client.set(key=t.key("a"), value="2")
    assert await watch.batch() == [[t.key("a"), "2"]]
    assert not await keys_in(foreign, t)

    proxy.addresses[2:] = foreign.addresses
    proxy.cut()
    assert await client.get(key=t.key("a")) is None
    await client.close()


@Scenario(OVER_HTTP)
async def the_other_endpoints_are_not_asked_while_the_lists_agree(t: Trial) -> None:
    status: dict[str, Any] = {"id": "first", "cluster_id": "1"}
    first, _ = await mock((200, status), (200, {"kvs": [], "revision": 1, "cursor": None}))
    second, requests = await mock(None)
    status["members"] = [
        {"id": id, "http": url.removeprefix("http://")} for id, url in [("first", first), ("2", second)]
    ]
    assert await (await t.connect(endpoints=[first, second])).get(key="a") is None
    assert not requests


@Scenario(OVER_HTTP)
async def a_proxy_need_not_pass_the_status(t: Trial) -> None:
    url, _ = await mock((404, "no such page"), (200, {"kvs": [], "revision": 1, "cursor": None}))
    assert await (await t.connect(endpoints=[url, f"http://{free_address()}"])).get(key="a") is None


@Scenario(ONCE)
async def a_single_node_at_a_default_endpoint_is_no_stranger(t: Trial) -> None:
    source = """
from raftkv._survey import Finding, doubt
status = {"id": "n", "cluster_id": "1", "members": [{"id": "n", "http": "a:1"}]}
findings = [Finding("http://a:1", {"a:1"}, status), Finding("http://b:1", {"b:1"}, None)]
print([doubt(findings, are_defaults=each) is None for each in (True, False)])"""
    await prints(t, source, "[True, False]")


@Scenario(("rust",), tries=3)
async def kvctl_refuses_a_reused_address_but_shows_its_status(t: Trial) -> None:
    foreign = await other_cluster()
    mixed, alone = [*foreign.listeners, *t.cluster.listeners[1:]], [*foreign.listeners, free_address()]
    commands = [
        ["set", t.key("a"), "1"],
        ["export"],
        ["backup", str(WORK / t.name)],
        ["member", "list"],
        ["scrub", "status"],
    ]
    for endpoints, cause in ((mixed, "different clusters"), (alone, "may have been reused")):
        flags = [f"--endpoints={','.join(endpoints)}", "--timeout=60s"]
        for command in commands:
            assert cause in await kvctl_fails(2, *flags, *command)
        assert foreign.listeners[0] in await kvctl(*flags, "status")
    assert not await keys_in(foreign, t) and not (WORK / t.name).exists()


@Scenario(("rust",))
async def member_set_waits_for_the_second_node_of_a_growing_cluster(t: Trial) -> None:
    endpoints = f"--endpoints={(await other_cluster()).listeners[0]},{free_address()}"
    errors = await kvctl_fails(5, endpoints, "--timeout=60s", "member", "set", "node0", "node1", "--wait=1s")
    assert "may have been reused" in errors, errors
