"""Leases, locks and elections."""

import asyncio
import signal

from cluster import until
from machine import Clock
from remote import Call, Driver, fails
from trial import OVER_HTTP, Scenario, Trial


@Scenario(tries=5)
async def a_lease_outlives_a_silent_node(t: Trial) -> None:
    client = await t.connect()
    id = await (lease := client.lease(ttl=4))
    await client.set(key=t.key("a"), value="", lease=id)
    t.proxy.stall(t.proxy.node_of(t.name))
    await t.outlast(6)
    assert await lease.held()
    assert "a" in await t.read()
    await lease.release()
    assert await t.read() == {}


@Scenario(OVER_HTTP, tries=3)
async def a_lease_outlives_renewals_that_are_too_slow_for_quick_attempts(t: Trial) -> None:
    t.proxy.renewal_seconds = 1.5
    await (lease := (await t.connect()).lease(ttl=12))
    await t.outlast(12)
    assert await lease.held()
    await lease.release()


@Scenario(tries=3)
async def a_holder_learns_of_a_revoked_lease(t: Trial) -> None:
    id = await (lease := (await t.connect()).lease(ttl=15))
    await t.call("DELETE", f"/v1/leases/{id}")
    await lease.lost()
    assert not await lease.held()


@Scenario(tries=3)
async def a_holder_that_is_cut_off_knows_before_the_next_one_has_the_lock(t: Trial) -> None:
    client, other = await t.connect(), await t.connect(endpoints=t.cluster.urls)
    old = await (lock := client.lock(key=t.name, ttl=6))
    t.proxy.stall()
    new = await other.lock(key=t.name, ttl=120)
    assert not await lock.held()
    await lock.lost()
    assert int(new[1]) > int(old[1])
    t.proxy.resume()
    await fails(client.set(key=t.key("data"), value="late", guard=old), "NotHeld")
    assert "data" not in await t.read()


@Scenario(tries=3)
async def a_paused_holder_is_fenced(t: Trial) -> None:
    paused = await Driver.start(t.language)
    client = await paused.connect(endpoints=t.proxy.urls)
    token = await (lock := client.lock(key=t.name, ttl=6))
    paused.process.send_signal(signal.SIGSTOP)
    # These commands are the first thing that the process sees after its pause.
    is_held, write = lock.held(), client.set(key=t.key("data"), value="late", guard=token)
    other = await t.connect()
    await other.set(key=t.key("data"), value="current", guard=await other.lock(key=t.name, ttl=120))
    paused.process.send_signal(signal.SIGCONT)
    assert not await is_held
    await fails(write, "NotHeld")
    assert (await t.read())["data"] == "current"


@Scenario()
async def a_lease_is_not_held_after_the_machine_has_slept(t: Trial) -> None:
    clock = Clock()
    client = await (await Driver.start(t.language, clock.variables)).connect(endpoints=t.proxy.urls)
    await (lease := client.lease(ttl=3600))
    await (lock := client.lock(key=t.name, ttl=3600))
    await (mirror := client.mirror(prefix=t.prefix))
    assert await lease.held() and await lock.held()
    loss = lease.lost()
    t.proxy.stall()
    clock.shift(3600)
    assert not await lease.held() and not await lock.held()
    # A sign of life can have been on its way to the mirror.
    clock.shift(7200)
    await asyncio.wait_for(loss.answer, 60)
    clock.shift(10_800)
    assert await mirror.age() >= 3600
    clock.shift(0)
    # In Rust, a lease counts as held whenever its latest renewal is recent enough.
    assert t.language == "rust" or not await lease.held(), "a loss is final"


@Scenario(cluster="single", seconds=900, is_alone=True)
async def a_thousand_waiters_cost_no_more_each_than_fifty(t: Trial) -> None:
    async def take_turn() -> None:
        token = await (lock := client.lock(key=t.name, ttl=3600))
        order.append(int(token[1]))
        await lock.release()

    async def bytes_per_waiter(waiters: int) -> float:
        async def all_wait() -> bool:
            return bool((await t.call("GET", f"/v1/kv?prefix={t.prefix}&count_only"))["count"] > waiters)

        before = sum(len(connection.answers) for connection in t.proxy.connections)
        await (holder := client.lock(key=t.name, ttl=3600))
        turns = asyncio.gather(*(take_turn() for _ in range(waiters)))
        await until(all_wait)
        await holder.release()
        await turns
        return (sum(len(connection.answers) for connection in t.proxy.connections) - before) / waiters

    client = await t.connect()
    order: list[int] = []
    few, many = await bytes_per_waiter(50), await bytes_per_waiter(1000)
    assert order == sorted(order) and len(order) == 1050
    assert many < 3 * few, (few, many)


@Scenario()
async def a_release_wakes_only_the_next_client(t: Trial) -> None:
    async def queue_up(client: Call) -> Call:
        size = len(await t.read())
        waiter = client.lock(key=t.name, ttl=600)
        await t.until(lambda values: len(values) > size)
        return waiter

    direct = await t.connect(endpoints=t.cluster.urls)
    first, second, third = [await queue_up(direct) for _ in range(3)]
    last = await queue_up(await t.connect())
    for holder in (first, second):
        key, _ = await holder
        await holder.release()
    await third
    # Only the last client is behind the proxy. Its listing has each key once, and an event would repeat it.
    assert sum(connection.answers.count(key.encode()) for connection in t.proxy.connections) <= 1
    await third.release()
    await last


@Scenario()
async def a_waiter_that_leaves_lets_nobody_pass_the_holder(t: Trial) -> None:
    ours, theirs = await t.connect(), await t.connect()
    await (holder := theirs.lock(key=t.name, ttl=600))
    impatient = [client.lock(key=t.name, ttl=600, timeout=3) for client in (ours, theirs, ours)]
    await t.until(lambda values: len(values) == 4 or any(each.answer.done() for each in impatient))
    patient = ours.lock(key=t.name, ttl=600)
    for waiter in impatient:
        await fails(waiter, "NotAcquired")
    await t.outlast(1)
    assert not patient.answer.done()
    await holder.release()
    await patient


@Scenario()
async def a_lock_is_fair_and_its_wait_has_a_time_out(t: Trial) -> None:
    # The first key is data. The second one is the place of a client of etcd.
    await t.write({"5": "data"})
    etcd = (await t.call("POST", "/v1/leases", {"ttl_seconds": 600}))["id"]
    await t.call("POST", "/set", {"key": t.key(str(int(etcd, 16))), "value": "", "lease": etcd})
    client = await t.connect()
    await fails(client.lock(key=t.name, ttl=120, timeout=0.5), "NotAcquired")
    await t.until(lambda values: len(values) == 2)
    first = client.lock(key=t.name, ttl=120)
    await t.until(lambda values: len(values) == 3)
    second = client.lock(key=t.name, ttl=120)
    await t.until(lambda values: len(values) == 4)
    await t.call("DELETE", f"/v1/leases/{etcd}")
    token = await first
    await fails(client.set(key=t.key("5"), value="", guard=token, if_revision="0"), "ConditionFailed")
    assert not second.answer.done()
    await first.release()
    await second
    await fails(client.set(key=t.key("5"), value="", guard=token), "NotHeld")


@Scenario()
async def a_holder_learns_that_its_key_was_deleted(t: Trial) -> None:
    key, _ = await (lock := (await t.connect()).lock(key=t.name, ttl=3600))
    await t.write({key.removeprefix(t.prefix): None})
    await lock.lost()


@Scenario()
async def an_election_has_one_leader_at_a_time(t: Trial) -> None:
    client = await t.connect()
    await (leaders := client.observe(key=t.name))
    assert [await leaders.observed(), await client.leader(key=t.name)] == [None, None]
    await (anna := client.campaign(key=t.name, value="anna", ttl=120))
    bert = client.campaign(key=t.name, value="bert", ttl=120)
    await t.until(lambda values: len(values) == 2)
    assert [await leaders.observed(), await client.leader(key=t.name)] == ["anna", "anna"]
    await anna.release()
    await bert
    assert await leaders.observed() == "bert"


async def close_during_a_stall(t: Trial, client: Call) -> None:
    """The stalled requests are lost, so only a client that repeats them leaves no key behind."""
    closed = client.close()
    await asyncio.wait([closed.answer], timeout=0.5)
    t.proxy.cut()
    t.proxy.resume()
    await closed


@Scenario(OVER_HTTP)
async def neither_a_close_nor_a_cancellation_interrupts_a_release(t: Trial) -> None:
    client = await t.connect()
    await (lock := client.lock(key=t.name, ttl=3600))
    t.proxy.stall()
    release = lock.release()
    while await lock.held():
        await asyncio.sleep(0.1)
    if t.language == "asyncio":
        release.answer.cancel()
        await release.abort()
    await close_during_a_stall(t, client)
    assert await t.read() == {}


@Scenario(("asyncio", "typescript"))
async def an_aborted_wait_leaves_the_queue_before_the_close(t: Trial) -> None:
    await t.write({"0" * 16: "holder"})
    client = await t.connect()
    waiter = client.lock(key=t.name, ttl=3600)
    await t.until(lambda values: len(values) == 2)
    t.proxy.stall()
    waiter.answer.cancel()
    await waiter.abort()
    await close_during_a_stall(t, client)
    assert list((await t.read()).values()) == ["holder"]


@Scenario(OVER_HTTP)
async def a_closing_client_takes_no_further_lock(t: Trial) -> None:
    client = await t.connect()
    await client.lock(key=t.name, ttl=3600)
    t.proxy.lose_answers_to = "DELETE /v1/leases"
    closed = client.close()
    await t.until(lambda values: not values)
    await fails(client.lock(key=t.name, ttl=3600), "Closed")
    t.proxy.heal()
    await closed
