"""Certificates that are refused or renewed, and tokens that are replaced."""

import asyncio
import time

from cluster import kvctl, until
from machine import Certificate
from remote import fails
from trial import Scenario, Trial


def secure_urls(t: Trial) -> list[str]:
    return [url.replace("http:", "https:") for url in t.proxy.urls]


@Scenario(cluster="mutual", tries=3)
async def a_refused_certificate_is_a_definite_error_with_its_cure(t: Trial) -> None:
    async def refusal(value: str = "", **files: str) -> str:
        # Only an early error ends this call within the scenario's time. Rust reports the cause at its time-out.
        client = await t.connect(endpoints=t.cluster.urls, timeout=4 if t.language == "rust" else 3600, **files)
        return (await fails(client.set(key=t.key("a"), value=value), "Unavailable")).message

    expired, foreign = Certificate(t.cluster, t.name), t.cluster.directory / f"{t.name}-foreign"
    await expired.issue(seconds=-60)
    await kvctl("certificate", "client", "stranger", "--directory", foreign)
    authority = {"tls_ca": expired.settings["tls_ca"]}
    assert "requires a client certificate" in await refusal(**authority)
    assert "has expired: renew it" in await refusal(**expired.settings)
    # The node closes the connection while this request is still being sent.
    assert "has expired: renew it" in await refusal("x" * 1_000_000, **expired.settings)
    stranger = {"tls_cert": str(foreign / "stranger.pem"), "tls_key": str(foreign / "stranger.key")}
    assert "the local certificate" in await refusal(**authority, **stranger)


@Scenario(cluster="mutual", tries=3)
async def a_renewed_certificate_is_picked_up(t: Trial) -> None:
    certificate = Certificate(t.cluster, t.name)
    expiry = await certificate.issue(seconds=8)
    client = await t.connect(endpoints=secure_urls(t), timeout=30, **certificate.settings)
    await (watch := client.watch(prefix=t.prefix, start_revision=await client.set(key=t.key("a"), value="old")))
    await (mirror := client.mirror(prefix=t.prefix))
    assert [await watch.batch(), await mirror.view()] == [[[t.key("a"), "old"]], {t.key("a"): "old"}]
    await asyncio.sleep(expiry - time.time())
    # The renewal comes late, so the watch and the mirror are refused at first.
    connections = len(t.proxy.connections)
    t.proxy.cut()
    await until(lambda: asyncio.sleep(0, len(t.proxy.connections) > connections + 6))
    await certificate.issue()
    await client.set(key=t.key("a"), value="new")
    assert [await watch.batch(), await mirror.view()] == [[[t.key("a"), "new"]], {t.key("a"): "new"}]


@Scenario(cluster="tokens")
async def a_gap_between_two_tokens_ends_no_watch_or_mirror(t: Trial) -> None:
    async def add_users() -> None:
        await t.cluster.kvctl("user", "add", "alice", "--role", "root", input="password of alice")
        await t.cluster.kvctl("auth", "setup", input="password of root")

    async def issue(name: str) -> None:
        file.write_text(await t.cluster.kvctl("token", "issue", "alice", "--name", f"{t.name}-{name}"))

    async def is_stale() -> bool:
        return bool(await mirror.age() > 3)

    await t.together(add_users)
    file = t.cluster.directory / f"{t.name}.token"
    await issue("old")
    client = await t.connect(endpoints=t.cluster.urls, tls_ca=str(t.cluster.directory / "ca.pem"), token_file=str(file))
    await (watch := client.watch(prefix=t.prefix, start_revision=await client.set(key=t.key("a"), value="old")))
    await (mirror := client.mirror(prefix=t.prefix))
    assert [await watch.batch(), await mirror.view()] == [[[t.key("a"), "old"]], {t.key("a"): "old"}]
    await t.cluster.kvctl("token", "revoke", f"{t.name}-old")
    await until(is_stale)
    await fails(client.get(key=t.key("a")), "AccessDenied")
    assert await mirror.mirrored(key=t.key("a")) == "old"
    await issue("new")
    await client.set(key=t.key("a"), value="new")
    assert [await watch.batch(), await mirror.view()] == [[[t.key("a"), "new"]], {t.key("a"): "new"}]
