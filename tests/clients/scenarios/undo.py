"""The undo of the libraries that use HTTP."""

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
    for value in ("first", "second", "third", "third"):
        await t.write({"a": value})
    await client.undo(key=t.key("a"), apply=True)
    assert await is_undone()

    last = str(await t.write({"a": "fourth"}))
    t.proxy.lose_answers_to, earlier = "/v1/undo", t.proxy.count("/v1/undo")
    undoing = client.undo_revisions(revisions=last, prefix=t.prefix, apply=True)
    await until(is_undone)
    t.proxy.heal()
    await undoing
    assert t.proxy.count("/v1/undo") > earlier + 1 and await is_undone()
    assert (await client.undo(key=t.key("a"), ago=0))[0] == {}
    assert (await fails(client.undo(key=t.key("never")), "Refused")).code == "key_not_found"
    await fails(client.undo(prefix=t.prefix, apply=True), "Invalid")


@Scenario(OVER_HTTP)
async def the_undo_of_revisions_reports_what_it_cannot_put_back_and_can_be_taken_back(t: Trial) -> None:
    client = await t.connect()
    lease = (await t.call("POST", "/v1/leases", {"ttl_seconds": 600}))["id"]
    await t.call("POST", "/set", {"key": t.key("leased"), "value": "", "lease": lease})
    await t.write({"a": "good", "b": "good"})
    first = await t.write({"a": "bad", "leased": None})
    await t.write({"other": "kept"})
    last = await t.write({"b": None})
    assert await client.undo_revisions(revisions=f"{first},{last}", prefix=t.key("b")) == [[], "", True, False]

    # Another trial stops its prefix with a rate limit, which would refuse a read of all keys.
    unrestored, written, *_ = await client.undo_revisions(revisions=f"{first},{last}", prefix=t.prefix, apply=True)
    assert unrestored == [t.key("leased")]
    assert await t.read() == {"a": "good", "b": "good", "other": "kept"}
    await client.undo_revisions(revisions=written, prefix=t.prefix, apply=True)
    assert await t.read() == {"a": "bad", "other": "kept"}


@Scenario(OVER_HTTP)
async def an_undo_covers_all_pages(t: Trial) -> None:
    def page(key: str, revision: int, cursor: str | None) -> tuple[int, dict[str, object]]:
        keys = [{"key": key, "action": "conflict", "unrestored": True}, {"key": "lock", "action": "leased"}]
        fixed = {"applied": True, "to_revision": 6, "until_revision": 7, "unrestored": 1, "atomic": False}
        written = {"revision": revision, "revisions_written": str(revision)}
        return 200, {**fixed, **written, "limited": True, "keys": keys, "cursor": cursor}

    url, _ = await mock(page("a", 8, "next"), page("b", 10, None))
    client = await t.connect(endpoints=[url])
    assert await client.undo_revisions(revisions="7", apply=True) == [["a", "b"], "8,10", False, True]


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
