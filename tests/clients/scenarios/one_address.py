"""One URL in front of all nodes: a load balancer, or a name with several addresses."""

import asyncio

from cluster import until
from machine import by_name, with_name
from remote import Call, Driver
from trial import OVER_HTTP, Scenario, Trial

TTL = 12


async def settle(t: Trial, client: Call) -> tuple[Call, Call]:
    """Returns a lock and a watch. Parallel calls leave several idle connections behind."""
    await (lock := client.lock(key=f"{t.name}-lock", ttl=TTL))
    await (watch := client.watch(prefix=t.key("a"), start_revision=str(await t.write({"a": "before"}))))
    await watch.batch()
    await asyncio.gather(*(client.set(key=t.key(f"warm{number}"), value="") for number in range(8)))
    return lock, watch


async def nothing_is_lost(t: Trial, client: Call, lock: Call, watch: Call) -> None:
    # A call would find a working connection for the renewals, so they get their turn first.
    await t.outlast(TTL)
    assert await lock.held()
    await client.set(key=t.key("a"), value="after", guard=await lock)
    assert await watch.batch() == [[t.key("a"), "after"]]
    await client.close()


@Scenario(tries=3)
async def behind_a_balancer_a_silent_node_costs_no_lock(t: Trial) -> None:
    t.proxy.balanced = [0]
    client = await t.connect(endpoints=[await t.proxy.balancer()])
    lock, watch = await settle(t, client)
    t.proxy.stall(0)
    t.proxy.balanced = [1, 2]
    await nothing_is_lost(t, client, lock, watch)


@Scenario(OVER_HTTP, tries=3)
async def a_lock_outlasts_six_renewals_that_reach_a_silent_node(t: Trial) -> None:
    """A balancer without health checks can choose the same node for one connection after another."""
    t.proxy.blocks = lambda connection: b"/renew" in connection.requests and t.proxy.count("/renew") <= 6
    client = await t.connect(endpoints=[await t.proxy.balancer()])
    await (lock := client.lock(key=f"{t.name}-lock", ttl=TTL))
    await t.outlast(TTL)
    assert await lock.held()
    await client.set(key=t.key("a"), value="", guard=await lock)
    await client.close()


@Scenario(tries=3)
async def behind_a_name_a_silent_node_costs_no_lock(t: Trial) -> None:
    driver = await Driver.start(t.language, with_name())
    client = await driver.connect(endpoints=[by_name(await t.proxy.at_each_host())])
    lock, watch = await settle(t, client)
    t.proxy.stall(t.proxy.node_of(t.name))
    await nothing_is_lost(t, client, lock, watch)


@Scenario(cluster="divided")
async def behind_a_balancer_a_node_without_a_leader_is_left(t: Trial) -> None:
    async def leader() -> object:
        return (await t.call("GET", "/status"))["leader"]

    async def cut_off() -> None:
        assert t.links
        # The greeting of a node has its name.
        t.links.blocks = lambda link: link.node == node or f"node{node}".encode() in link.requests[:64]
        t.cluster.addresses = [address for number, address in enumerate(t.cluster.addresses) if number != node]

    node = 1 if await until(leader) == "node0" else 0
    t.proxy.balanced = [node]
    client = await t.connect(endpoints=[await t.proxy.balancer()])
    # No second try is possible here, so the lock lasts long enough for a busy machine.
    await (lock := client.lock(key=f"{t.name}-lock", ttl=21))
    await (watch := client.watch(prefix=t.key("a"), start_revision=str(await t.write({"a": "before"}))))
    await watch.batch()
    await asyncio.gather(*(client.get(key=t.key("a")) for _ in range(8)))
    await t.together(cut_off)
    t.proxy.balanced = [other for other in range(3) if other != node]
    await t.outlast(21 - TTL)
    await nothing_is_lost(t, client, lock, watch)
