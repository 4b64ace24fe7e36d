"""Passwords and tokens on connections without TLS."""

import asyncio
from typing import Any

from cluster import BINARIES, kvctl, start
from machine import by_name, with_name
from remote import Driver, fails
from trial import OVER_HTTP, Scenario, Trial

from .clusters import kvctl_fails, other_cluster, proxy_to

LOGIN = {"user": "root", "password": "password of root"}


@Scenario()
async def secrets_leave_the_machine_in_plain_only_on_a_trusted_network(t: Trial) -> None:
    proxy = await proxy_to(*(await other_cluster("guarded")).addresses)
    remote = await proxy.off_loopback()
    named = await Driver.start(t.language, with_name() | {"CLUSTER_ADDRESSES": "0.0.0.0"})
    logins: list[dict[str, Any]] = [LOGIN, {"token": "rkv_secret"}, {"token": "rkl_secret"}]
    for login in logins:
        for url in (remote, by_name(remote)):
            client = await named.connect(endpoints=[url], **login)
            error = await fails(client.get(key=t.key("a")), "AccessDenied")
            assert "KVCTL_TRUSTED_NETWORK=true" in error.message, error
    assert not proxy.connections

    await (await t.connect(endpoints=[remote], trusted_network=True, **LOGIN)).get(key=t.key("a"))
    trusting = await Driver.start(t.language, {"KVCTL_TRUSTED_NETWORK": "true"})
    await (await trusting.connect(endpoints=[remote], **LOGIN)).get(key=t.key("a"))


@Scenario(OVER_HTTP)
async def a_text_does_not_turn_the_switch_on(t: Trial) -> None:
    assert "must be" in (await fails(t.connect(trusted_network="false"), "Invalid", "TypeError")).message


@Scenario()
async def a_name_of_this_machine_gets_the_password(t: Trial) -> None:
    proxy = await proxy_to(*(await other_cluster("guarded")).addresses)
    driver = await Driver.start(t.language, with_name(1))
    await (await driver.connect(endpoints=[by_name(proxy.urls[0])], **LOGIN)).get(key=t.key("a"))


@Scenario(("rust",))
async def kvctl_and_kvbench_need_the_switch_too(t: Trial) -> None:
    guarded, foreign = await other_cluster("guarded"), await other_cluster()
    proxy = await proxy_to(*foreign.addresses)
    flags = [f"--endpoints={await proxy.off_loopback()}", "--timeout=60s"]
    assert "--trusted-network" in await kvctl_fails(2, *flags, "user", "add", t.name, input="s3cret")
    bench = await start(BINARIES / "kvbench", "get", flags[0], "--token=rkv_s3cret", stderr=asyncio.subprocess.PIPE)
    assert b"--trusted-network" in (await bench.communicate())[1] and bench.returncode
    assert proxy.count("s3cret") == 0
    await kvctl(*flags, "--trusted-network", "user", "add", t.name, input="s3cret")

    flags[0] = f"--endpoints={await (await proxy_to(*guarded.addresses)).off_loopback()}"
    login = [*flags, "--user=root:password of root", "whoami"]
    assert "--trusted-network" in await kvctl_fails(2, *login)
    assert "root" in await kvctl(*login, variables={"KVCTL_TRUSTED_NETWORK": "true"})


@Scenario(("rust",))
async def a_migration_keeps_the_password_of_etcd_private(t: Trial) -> None:
    proxy = await proxy_to(*(await other_cluster("guarded")).addresses)
    source = [f"--from-etcd={await proxy.off_loopback()}", "--etcd-user=root:s3cret"]
    target = f"--endpoints={(await other_cluster()).listeners[0]}"
    migration = await start(BINARIES / "kvctl", target, "migrate", *source, stderr=asyncio.subprocess.PIPE)
    _, errors = await migration.communicate()
    assert b"--trusted-network" in errors and migration.returncode, errors
    assert proxy.count("s3cret") == 0
