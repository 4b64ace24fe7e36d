"""The undo of the libraries that use HTTP."""

import asyncio

from cluster import until
from proxy import mock
from remote import fails
from trial import OVER_HTTP, Scenario, Trial

from .python_programs import ONCE, prints


@Scenario(OVER_HTTP)
async def an_undo_is_a_dry_run_until_it_is_applied_and_spares_later_changes(t: Trial) -> None:
    client = await t.connect()
    good = str(await t.write({"a": "good", "b": "good"}))
    await t.write({"a": "bad", "b": "bad", "c": "bad"})
    actions, last = await client.undo(prefix=t.prefix, to_revision=good)
    assert actions == {t.key("a"): "restore", t.key("b"): "restore", t.key("c"): "delete"}
    await t.write({"b": "corrected"})
    assert await t.read() == {"a": "bad", "b": "corrected", "c": "bad"}

    undoing = {"prefix": t.prefix, "to_revision": good, "until_revision": last, "apply": True}
    assert (await client.undo(**undoing))[0] == actions | {t.key("b"): "conflict"}
    assert await t.read() == {"a": "good", "b": "corrected"}
    await client.undo(**undoing, force=True)
    assert await t.read() == {"a": "good", "b": "good"}


@Scenario(OVER_HTTP)
async def the_undo_of_a_key_takes_back_its_last_change_once(t: Trial) -> None:
    async def is_undone() -> bool:
        return await t.read() == {"a": "second"}

    client = await t.connect()
    for value in ("first", "second", "third"):
        await t.write({"a": value})
    t.proxy.lose_answers_to = "/v1/undo"
    undoing = client.undo(key=t.key("a"), apply=True)
    await until(is_undone)
    t.proxy.heal()
    await undoing
    assert t.proxy.count("/v1/undo") > 1 and await is_undone()
    assert (await client.undo(key=t.key("a"), ago=0))[0] == {}
    assert (await fails(client.undo(key=t.key("never")), "Refused")).code == "key_not_found"
    await fails(client.undo(prefix=t.prefix, apply=True), "Invalid")


@Scenario(OVER_HTTP)
async def an_undo_covers_all_pages(t: Trial) -> None:
    empty = str(await t.write({"kept": ""}))
    await asyncio.gather(*(t.write({f"{part}/{key}": "" for key in range(110)}) for part in range(10)))
    actions, _ = await (await t.connect()).undo(prefix=t.prefix, to_revision=empty, apply=True)
    assert list(actions.values()) == ["delete"] * 1100
    assert await t.read() == {"kept": ""}


@Scenario(OVER_HTTP)
async def an_undo_that_stops_halfway_says_how_to_complete_it(t: Trial) -> None:
    url, _ = await mock(
        (200, {"from_revision": 41, "to_revision": 57}),
        (200, {"applied": True, "revision": 58, "keys": [], "cursor": "next"}),
        (403, {"error": "no", "code": "permission_denied"}),
    )
    client = await t.connect(endpoints=[url])
    error = await fails(client.undo(prefix="a/", ago=60, apply=True), "OutcomeUnknown")
    assert "41 and until" in error.message and "57" in error.message, error


@Scenario(ONCE)
async def the_undo_of_a_key_that_looks_like_a_prefix_is_refused(t: Trial) -> None:
    source = """
key = P + "u/"
client.set(key, "")
try:
    client.undo(key)
except ValueError as error:
    print("Prefix(" in str(error) and "Key(" in str(error))
print(client.undo(raftkv.Range(key, key + chr(0))).actions == {key: "delete"})"""
    await prints(t, source, "True", "True")
