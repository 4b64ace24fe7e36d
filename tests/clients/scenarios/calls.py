"""Keys, listings, transactions and the past."""

import asyncio
import time

from cluster import until
from proxy import Proxy, mock
from remote import fails
from trial import OVER_HTTP, Scenario, Trial


@Scenario()
async def keys_and_values_are_text_or_bytes(t: Trial) -> None:
    client = await t.connect()
    binary = [*t.key("é").encode(), 0xFF, 0]
    pairs: list[list[object]] = [
        [t.key("a b+c%2F&d=?#"), '\ufeff"n":12345678901234567890,\n\n'],
        [t.key("a/../b"), ""],
        [t.key("long").ljust(4096, "g"), "größe \U0001f480"],
        [binary, [0xFE, 0, 0x80]],
    ]
    for key, value in pairs:
        revision = await client.set(key=key, value=value)
        assert await client.get(key=key) == [value, revision]
    assert await client.list(prefix=t.prefix) == pairs
    assert [await client.delete(key=binary), await client.delete(key=binary)] == [1, 0]
    assert await client.get(key=binary) is None
    assert await client.get(key=t.key("a")) is None
    assert await client.delete(prefix=t.prefix) == 3
    await client.set(key=t.key("brief"), value="", ttl=0.5)
    await t.until(lambda values: not values)


@Scenario(tries=3)
async def a_failed_condition_is_not_a_success(t: Trial) -> None:
    client, key = await t.connect(), t.key("seat")
    revision = await client.set(key=key, value="1", if_revision="0")
    await fails(client.set(key=key, value="2", if_revision="0"), "ConditionFailed")
    await client.set(key=key, value="3", if_revision=revision)
    await fails(client.delete(key=key, if_revision=revision), "ConditionFailed")
    assert await client.claim(key=key, value="4") == [False, [[key, "3"]]]
    assert await client.claim(key=t.key("free"), value="five") == [True, []]
    assert (await fails(client.increment(key=t.key("free")), "Refused")).code == "not_a_number"
    assert await t.read() == {"seat": "3", "free": "five"}


@Scenario()
async def sums_lose_no_digit(t: Trial) -> None:
    client = await t.connect()
    assert await client.increment(key=t.key("sum"), by=str(-(2**62) - 1)) == str(-(2**62) - 1)
    assert await client.increment(key=t.key("sum")) == str(-(2**62))


@Scenario(OVER_HTTP, tries=3)
async def revisions_lose_no_digit(t: Trial) -> None:
    revision = 2**62 + 1
    kv = {"key": "k", "value": "v", "create_revision": 2, "mod_revision": revision, "version": 1}
    url, requests = await mock(
        (200, {"kvs": [kv], "cursor": None, "revision": revision}),
        (200, {"succeeded": True, "revision": revision + 2, "results": [{"put": {}}]}),
    )
    client = await t.connect(endpoints=[url])
    assert await client.get(key="k") == ["v", str(revision)]
    assert await client.set(key="k", value="w", if_revision=str(revision)) == str(revision + 2)
    assert str(revision).encode() in requests[-1]


@Scenario()
async def a_listing_is_whole_after_a_cut(t: Trial) -> None:
    values: dict[str, str | None] = {f"{number:04}": f"v{number}." for number in range(1100)}
    await t.write(values)
    client, pairs = await t.connect(), [[t.key(key), value] for key, value in values.items()]
    for read in (client.list, client.scan):
        t.proxy.cut_before = "v1050."
        assert await read(prefix=t.prefix) == pairs
        assert t.proxy.cut_before is None
    assert await client.list(prefix=t.prefix, limit=1001, reverse=True) == pairs[::-1][:1001]
    assert await client.count(prefix=t.prefix) == 1100


@Scenario(OVER_HTTP)
async def a_listing_that_fails_halfway_is_an_error(t: Trial) -> None:
    kvs = [{"key": "k", "value": "v", "create_revision": 2, "mod_revision": 2, "version": 1}]
    page = {"kvs": kvs, "cursor": "next", "revision": 2}
    url, _ = await mock((200, page), (200, page | {"cursor": None, "error": "too old", "code": "compacted"}))
    await fails((await t.connect(endpoints=[url])).list(prefix=""), "Compacted")


@Scenario()
async def the_past_can_be_read(t: Trial) -> None:
    first = str(await t.write({"a": "1"}))
    await t.write({"a": None, "b": "2"})
    await t.write({"a": "3"})
    client = await t.connect()
    assert await client.get(key=t.key("a"), revision=first) == ["1", first]
    assert await client.list(prefix=t.prefix, revision=first) == [[t.key("a"), "1"]]
    assert await client.history(key=t.key("a")) == ["3", None, "1"]


@Scenario(OVER_HTTP, tries=3, is_alone=True)
async def a_burst_of_calls_shares_64_connections(t: Trial) -> None:
    client = await t.connect(endpoints=t.proxy.urls[:1])
    t.proxy.stall()
    calls = asyncio.gather(*(client.get(key=t.key("a")) for _ in range(80)))
    await until(lambda: asyncio.sleep(0, len(t.proxy.connections) >= 64))
    t.proxy.resume()
    assert await calls == [None] * 80
    # An attempt that timed out has closed its connection.
    assert len(t.proxy.connections) - (t.proxy.count("GET /v1/kv") - 80) <= 64


@Scenario(("asyncio", "typescript"), is_alone=True)
async def a_write_that_has_waited_too_long_is_not_sent(t: Trial) -> None:
    # No attempt begins in the last second of a call. The reads keep all 64 places until the write is in that second, if
    # it begins within a second of them and each of them makes its second attempt. Otherwise it may rightly be sent.
    while True:
        await (proxy := Proxy(t.cluster.addresses)).start()
        proxy.blocks = lambda _: True
        client, begun = await t.connect(endpoints=proxy.urls[:1], timeout=8), time.monotonic()
        reads = [client.get(key=t.key("a")) for _ in range(64)]
        write = client.set(key=t.key("a"), value="")
        # The driver begins its commands in their order, so this answer shows that the write has begun.
        await t.connect()
        is_together = time.monotonic() - begun < 0.9
        await asyncio.gather(*(fails(read, "Unavailable") for read in reads))
        failure = await fails(write, "Unavailable", "OutcomeUnknown")
        if (failure.kind, proxy.count("POST ")) == ("Unavailable", 0):
            return
        assert not is_together or proxy.count("GET ") < 2 * len(reads), failure


@Scenario(OVER_HTTP)
async def zeros_do_not_inflate_a_request(t: Trial) -> None:
    # As JSON text they would take six bytes each, and the largest value would exceed the limit of a request.
    client, value = await t.connect(), "\0" * 10_000
    revision = await client.set(key=t.key("a"), value=value)
    assert await client.get(key=t.key("a")) == [value, revision]
    assert t.proxy.count("u0000") < 10_000
