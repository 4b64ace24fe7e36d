"""Lost answers, a killed leader, and what errors say."""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from typing import Any

from cluster import HOST, kill, until
from proxy import mock
from remote import fails
from trial import OVER_HTTP, Scenario, Trial


async def with_lost_answer(t: Trial, key: str, write: Callable[[], Awaitable[Any]]) -> Any:
    """Another client sets the key between the write and its retry. That value must stay."""
    before = await t.read(key)
    t.proxy.lose_answers_to = t.name
    result = asyncio.ensure_future(write())
    await t.until(lambda values: values != before, key)
    await t.write({key: "70"})
    t.proxy.heal()
    await result
    assert await t.read(key) == {key: "70"}, "the write was applied twice"
    return result.result()


@Scenario()
async def each_kind_of_write_is_applied_once(t: Trial) -> None:
    client = await t.connect()
    revision = str(await t.write({"b": "1", "c": "1", "d": "1"}))
    await with_lost_answer(t, "a", lambda: client.set(key=t.key("a"), value="1"))
    assert await with_lost_answer(t, "b", lambda: client.delete(key=t.key("b"))) == 1
    assert await with_lost_answer(t, "c", lambda: client.delete(key=t.key("c"), if_revision=revision)) == 1
    assert await with_lost_answer(t, "d", lambda: client.delete(prefix=t.key("d"))) == 1
    assert await with_lost_answer(t, "e", lambda: client.increment(key=t.key("e"))) == "1"
    assert await with_lost_answer(t, "f", lambda: client.claim(key=t.key("f"), value="1")) == [True, []]


@Scenario(OVER_HTTP)
async def reads_have_no_idempotency_key(t: Trial) -> None:
    client, key = await t.connect(), t.key("a")
    await asyncio.gather(client.get(key=key), client.list(prefix=key), client.history(key=key), client.claim(key=key))
    assert t.proxy.count("Idempotency-Key") == 0
    await client.set(key=key, value="")
    assert t.proxy.count("Idempotency-Key") > 0


@Scenario(cluster="failing")
async def a_killed_leader_loses_and_repeats_nothing(t: Trial) -> None:
    async def kill_the_leader() -> None:
        async def leader() -> Any:
            return (await t.call("GET", "/status"))["leader"]

        await kill(t.cluster.nodes[await until(leader)])

    client, key = await t.connect(), t.key("sum")
    await (lock := client.lock(key=t.name + "-lock", ttl=120))
    await (watch := client.watch(prefix=t.prefix, start_revision=await client.set(key=key, value="0")))
    # The writes are applied, and their answers end with the leader.
    t.proxy.lose_answers_to = t.name
    sums = asyncio.gather(*(client.increment(key=key) for _ in range(10)))
    await t.until(lambda values: values["sum"] != "0")
    await t.together(kill_the_leader)
    t.proxy.heal()
    assert sorted(map(int, await sums)) == list(range(1, 11))
    await client.set(key=key, value="11", guard=await lock)
    assert [await watch.batch() for _ in range(12)] == [[[key, str(number)]] for number in range(12)]


@Scenario(tries=3)
async def a_write_without_an_answer_may_have_been_applied(t: Trial) -> None:
    client = await t.connect(timeout=6)
    t.proxy.lose_answers_to = t.name
    await fails(client.set(key=t.key("a"), value="1"), "OutcomeUnknown")
    await t.until(lambda values: values == {"a": "1"})
    await fails(client.get(key=t.key("a")), "Unavailable")


@Scenario(OVER_HTTP)
async def a_refused_retry_does_not_hide_the_first_attempt(t: Trial) -> None:
    for first in (None, (502, "Bad Gateway"), (504, {"error": "no majority", "code": "outcome_unknown"})):
        url, _ = await mock(first, (401, {"error": "the token has expired", "code": "unauthenticated"}))
        error = await fails((await t.connect(endpoints=[url])).set(key="a", value=""), "OutcomeUnknown")
        assert "the token has expired" in error.message


@Scenario(tries=3)
async def an_unreachable_cluster_is_named(t: Trial) -> None:
    with socket.socket() as closed:
        closed.bind((HOST, 0))
        address = f"{HOST}:{closed.getsockname()[1]}"
        client = await t.connect(endpoints=[f"http://{address}"], timeout=4)
        error = await fails(client.set(key="a", value=""), "Unavailable")
        assert address in error.message, error
        await fails(client.mirror(prefix="a"), "Unavailable")


@Scenario(tries=3)
async def a_rate_limit_is_named(t: Trial) -> None:
    await t.cluster.kvctl("limit", "set", "--prefix", t.prefix, "--rate", "0")
    client = await t.connect(timeout=8)
    error = await fails(client.set(key=t.key("a"), value=""), "Unavailable")
    assert error.code == "overloaded" and "limit" in error.message, error


@Scenario(("typescript",))
async def a_signal_ends_a_call(t: Trial) -> None:
    client = await t.connect()
    await (holder := client.lock(key=t.name, ttl=120))
    waiter = client.lock(key=t.name, ttl=120)
    await t.until(lambda values: len(values) == 2)
    waiter.abort()
    await fails(waiter, "AbortError")
    assert len(await t.read()) == 1 and await holder.held()

    await (watch := client.watch(prefix=t.key("quiet")))
    batch = watch.batch()
    watch.abort()
    await fails(batch, "AbortError")

    t.proxy.lose_answers_to = t.name
    write = client.set(key=t.key("a"), value="1")
    await t.until(lambda values: "a" in values)
    write.abort()
    await fails(write, "OutcomeUnknown")
