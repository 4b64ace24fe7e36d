"""Keys that `register` keeps alive."""

import asyncio
from functools import partial

from cluster import kill
from trial import Scenario, Trial

TTL = 10


async def lease_of(t: Trial) -> str:
    (kv,) = (await t.call("GET", f"/v1/kv?prefix={t.key('a')}"))["kvs"]
    return str(kv["lease"])


@Scenario(cluster="outage")
async def a_registered_key_has_no_gap_around_an_outage(t: Trial) -> None:
    async def outage(nodes: int) -> None:
        await asyncio.gather(*map(kill, list(t.cluster.nodes.values())[:nodes]))
        await asyncio.sleep(1.5 * TTL)
        await t.cluster.start()

    client, key = await t.connect(endpoints=t.cluster.urls), t.key("a")
    await (watch := client.watch(prefix=key, start_revision=str(await t.write({"start": ""}))))
    await (registration := client.register(key=key, value="here", ttl=TTL))
    assert await watch.batch() == [[key, "here"]]
    for nodes in (2, 3):
        await t.together(partial(outage, nodes))
        await t.outlast(TTL)
    await t.write({"a-marker": ""})
    assert await watch.batch() == [[t.key("a-marker"), ""]]
    await registration.release()
    assert await watch.batch() == [[key, None]]


@Scenario()
async def a_registered_key_returns_after_a_delete_and_after_the_end_of_its_lease(t: Trial) -> None:
    await (registration := (await t.connect()).register(key=t.key("a"), value="here", ttl=600))
    await t.write({"a": None})
    await t.until(lambda values: values == {"a": "here"})
    await t.call("DELETE", f"/v1/leases/{await lease_of(t)}")
    await t.until(lambda values: values == {"a": "here"})
    await registration.release()
    assert await t.read() == {}


@Scenario(tries=3)
async def a_registered_key_returns_when_its_client_is_no_longer_cut_off(t: Trial) -> None:
    await (await t.connect()).register(key=t.key("a"), value="here", ttl=4)
    t.proxy.stall()
    await t.until(lambda values: not values)
    t.proxy.resume()
    await t.until(lambda values: values == {"a": "here"})
    lease = await lease_of(t)
    await t.outlast(5)
    assert await lease_of(t) == lease


@Scenario()
async def a_registration_leaves_the_key_of_a_successor_alone(t: Trial) -> None:
    client, key = await t.connect(), t.key("a")
    await (first := client.register(key=key, value="first", ttl=600))
    await (second := client.register(key=key, value="second", ttl=600))
    await first.release()
    assert await t.read() == {"a": "second"}
    # A successor that stops at once does not take the key from the instance that is still running.
    await (third := client.register(key=key, value="third", ttl=600))
    await third.release()
    await t.until(lambda values: values == {"a": "second"})
    await second.release()
    assert await t.read() == {}
