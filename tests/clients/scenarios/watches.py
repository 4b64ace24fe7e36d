"""Watches and mirrors."""

from cluster import until
from remote import fails
from trial import OVER_HTTP, Scenario, Trial


@Scenario()
async def a_watch_resumes_after_a_cut_within_a_transaction(t: Trial) -> None:
    client = await t.connect()
    await (watch := client.watch(prefix=t.prefix, start_revision=str(await t.write({"a": "0"}))))
    assert await watch.batch() == [[t.key("a"), "0"]]
    t.proxy.cut_before = "second half"
    await t.write({"a": "first half", "b": "second half"})
    await t.write({"a": None})
    assert await watch.batch() == [[t.key("a"), "first half"], [t.key("b"), "second half"]]
    assert await watch.batch() == [[t.key("a"), None]]
    assert t.proxy.cut_before is None


@Scenario()
async def a_watch_leaves_a_silent_node(t: Trial) -> None:
    client = await t.connect()
    await (watch := client.watch(prefix=t.prefix, start_revision=str(await t.write({"a": "0"}))))
    await watch.batch()
    t.proxy.stall(t.proxy.node_of(t.name))
    for value in "12":
        await t.write({"a": value})
    assert [await watch.batch(), await watch.batch()] == [[[t.key("a"), "1"]], [[t.key("a"), "2"]]]


@Scenario(OVER_HTTP)
async def a_watch_has_begun_when_its_call_returns(t: Trial) -> None:
    await (watch := (await t.connect()).watch(prefix=t.prefix))
    t.proxy.cut_before = "at once"
    await t.write({"a": "at once"})
    assert await watch.batch() == [[t.key("a"), "at once"]]


@Scenario()
async def a_mirror_shows_no_part_of_a_snapshot_or_transaction(t: Trial) -> None:
    await t.write({"a": "old a", "b": "old b", "c": "old c"})
    t.proxy.cut_before = "old b"
    await (mirror := (await t.connect()).mirror(prefix=t.prefix))
    assert await mirror.view() == {t.key(key): f"old {key}" for key in "abc"}
    assert t.proxy.cut_before is None
    t.proxy.cut_before = "new b"
    await t.write({"a": "new a", "b": "new b", "c": None})
    assert await mirror.view() == {t.key("a"): "new a", t.key("b"): "new b"}
    assert t.proxy.cut_before is None


@Scenario(cluster="compacted")
async def a_gap_ends_a_watch_and_renews_a_mirror(t: Trial) -> None:
    async def compact() -> None:
        await t.call("POST", "/v3/kv/compaction", {"revision": await t.write({"b": "2"})})

    client = await t.connect()
    await (watch := client.watch(prefix=t.prefix, start_revision=str(await t.write({"a": "1"}))))
    await (mirror := client.mirror(prefix=t.prefix))
    assert [await watch.batch(), await mirror.view()] == [[[t.key("a"), "1"]], {t.key("a"): "1"}]
    t.proxy.stall()
    t.proxy.cut()
    await t.write({"a": None})
    await t.write({"b": "2"})
    await t.together(compact)
    t.proxy.resume()
    await fails(watch.batch(), "Compacted")
    assert await mirror.view() == {t.key("b"): "2"}


@Scenario(OVER_HTTP)
async def a_closed_mirror_raises_an_error(t: Trial) -> None:
    await t.write({"a": "1"})
    client = await t.connect()
    await (first := client.mirror(prefix=t.prefix))
    await (second := client.mirror(prefix=t.prefix))
    await first.release()
    assert "closed" in (await fails(first.mirrored(key=t.key("a")), "Closed")).message
    assert await second.mirrored(key=t.key("a")) == "1"
    await client.close()
    assert "closed" in (await fails(second.mirrored(key=t.key("a")), "Closed")).message


@Scenario()
async def a_mirror_tells_how_fresh_it_is(t: Trial) -> None:
    async def is_older_than(seconds: float, expected: bool) -> bool:
        return bool(await mirror.age() > seconds) == expected

    await t.write({"a": "1"})
    await (mirror := (await t.connect()).mirror(prefix=t.prefix))
    t.proxy.stall()
    await until(lambda: is_older_than(3, True))
    assert await mirror.mirrored(key=t.key("a")) == "1"
    t.proxy.resume()
    await until(lambda: is_older_than(3, False))


@Scenario(("python", "asyncio"))
async def the_end_of_a_watch_is_not_a_time_out(t: Trial) -> None:
    client = await t.connect()
    await (watch := client.watch(prefix=t.prefix))
    assert await watch.poll(timeout=0.1) is None
    await client.close()
    await fails(watch.poll(timeout=60), "Closed")


@Scenario(OVER_HTTP, tries=5)
async def a_watch_begins_despite_a_silent_node(t: Trial) -> None:
    t.proxy.stall(0)
    await (await t.connect(timeout=6)).watch(prefix=t.prefix)
