"""Mirrors whose permission is taken away."""

from cluster import until
from remote import Failed
from trial import Scenario, Trial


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
