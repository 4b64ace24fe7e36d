"""Calls that the libraries refuse, and mirrors whose permission is taken away."""

import asyncio

from cluster import until
from remote import Call, Failed, fails
from trial import OVER_HTTP, Scenario, Trial

store_is_free = asyncio.Lock()


@Scenario(cluster="roles")
async def a_refused_mirror_fails_until_its_permission_is_back(t: Trial) -> None:
    async def reads(expected: str) -> bool:
        try:
            return bool(await mirror.mirrored(key=t.key("a")) == expected)
        except Failed as error:
            assert error.kind == "AccessDenied", error
            return expected == "refused"

    kvctl, role = t.cluster.kvctl, t.name
    await t.together(lambda: kvctl("auth", "setup", input="password of root"))
    await kvctl("role", "add", role)
    await kvctl("role", "grant", role, "read", "--prefix", t.prefix)
    await kvctl("user", "add", t.name, "--role", role, input="password of the user")
    await kvctl("set", t.key("a"), "old")
    token = (await kvctl("token", "issue", t.name)).strip()
    client = await t.connect(endpoints=t.cluster.urls, tls_ca=str(t.cluster.directory / "ca.pem"), token=token)
    await (mirror := client.mirror(prefix=t.prefix))
    assert await reads("old")
    await kvctl("role", "revoke", role, "--prefix", t.prefix)
    await until(lambda: reads("refused"))
    await kvctl("set", t.key("a"), "new")
    await kvctl("role", "grant", role, "read", "--prefix", t.prefix)
    await until(lambda: reads("new"))


async def is_refused(t: Trial, call: Call, advice: str) -> None:
    error = await fails(call, "Refused" if t.language == "rust" else "Invalid")
    assert advice in error.message, error


@Scenario()
async def a_mirror_refuses_a_key_outside_of_its_range(t: Trial) -> None:
    await t.write({"port": "1"})
    await (mirror := (await t.connect()).mirror(prefix=t.prefix))
    assert await mirror.mirrored(key=t.key("absent")) is None
    await is_refused(t, mirror.mirrored(key="port"), t.key("port"))


@Scenario(cluster="emptied")
async def an_empty_prefix_changes_nothing_without_all(t: Trial) -> None:
    client = await t.connect()
    async with store_is_free:
        await t.write({"a": ""})
        await is_refused(t, client.delete(prefix=""), "If you mean that")
        assert await t.read() == {"a": ""}
        full = await t.write({"b": ""})
        assert await client.delete(prefix="", all=True) >= 2
        assert await t.read() == {}
        if t.language in OVER_HTTP:
            await is_refused(t, client.undo(prefix="", to_revision=str(full), apply=True), "If you mean that")
            await client.undo(prefix="", to_revision=str(full), apply=True, all=True)
            assert await t.read() == {"a": "", "b": ""}
