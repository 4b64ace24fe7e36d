"""Name servers that are slow or absent, while the cluster is healthy."""

import asyncio
from contextlib import suppress

from cluster import BINARIES, NAME, kvctl, start, until
from machine import NameServers
from remote import APPLICATION, Driver, Failed, fails
from trial import Scenario, Trial

from .node import output_of
from .python_programs import ONCE, prints

# With the first name server down, the resolver asks the second one after this time.
FALLBACK_SECONDS = 5
TTL = 12


def with_names(t: Trial) -> list[str]:
    """Returns a URL for each node, each with a name of its own."""
    return [f"http://db{node}.{NAME}:{url.rpartition(':')[2]}" for node, url in enumerate(t.proxy.urls)]


@Scenario(tries=3)
async def with_the_first_name_server_down_the_default_timeout_suffices(t: Trial) -> None:
    async def first_call(endpoints: list[str], op: str, **arguments: str) -> None:
        driver = await Driver.start(t.language, NameServers(FALLBACK_SECONDS).variables)
        await (client := driver.send("connect", endpoints=endpoints))
        await getattr(client, op)(**arguments)

    await asyncio.gather(
        first_call(with_names(t), "set", key=t.key("three"), value=""),
        first_call(with_names(t)[:1], "set", key=t.key("one"), value=""),
        first_call(with_names(t), "mirror", prefix=t.prefix),
    )
    assert list(await t.read()) == ["one", "three"]


@Scenario(tries=3)
async def absent_name_servers_cost_no_lock(t: Trial) -> None:
    names = NameServers()
    client = await (await Driver.start(t.language, names.variables)).connect(endpoints=with_names(t)[:1])
    await (lock := client.lock(key=f"{t.name}-lock", ttl=TTL))
    names.fail_after(10)
    t.proxy.cut()
    await t.outlast(TTL)
    assert await lock.held()
    await client.set(key=t.key("a"), value="", guard=await lock)
    await client.close()


@Scenario()
async def a_write_is_not_sent_after_a_late_lookup(t: Trial) -> None:
    async def connects() -> bool:
        with suppress(Failed):
            return await client.get(key=t.key("other")) is None
        return False

    driver = await Driver.start(t.language, NameServers(FALLBACK_SECONDS).variables)
    client = await driver.connect(endpoints=with_names(t)[:1], timeout=1.5)
    error = await fails(client.set(key=t.key("late"), value=""), "Unavailable")
    assert "lookup of the host name" in error.message, error
    await until(connects)
    assert t.proxy.count(t.key("late")) == 0


@Scenario()
async def a_failed_lookup_is_named(t: Trial) -> None:
    (names := NameServers()).fail_after(1)
    client = await (await Driver.start(t.language, names.variables)).connect(endpoints=with_names(t)[:1], timeout=6)
    error = await fails(client.get(key=t.key("a")), "Unavailable")
    assert "lookup of the host name" in error.message, error


@Scenario(tries=3)
async def a_deleted_name_loses_its_addresses(t: Trial) -> None:
    driver = await Driver.start(t.language, (names := NameServers()).variables)
    await (await driver.connect(endpoints=with_names(t)[:1])).set(key=t.key("before"), value="")
    names.delete_names()
    client = await driver.connect(endpoints=with_names(t)[:1], timeout=4)
    error = await fails(client.set(key=t.key("after"), value=""), "Unavailable")
    assert "lookup of the host name" in error.message, error
    assert list(await t.read()) == ["before"]


@Scenario(("rust",), tries=3)
async def kvctl_outlasts_a_slow_lookup_unless_it_has_a_timeout(t: Trial) -> None:
    endpoints, slow = f"--endpoints={','.join(with_names(t))}", NameServers(FALLBACK_SECONDS).variables
    commands = [["set", t.key("a"), "1"], ["status"], ["member", "list"]]
    await asyncio.gather(*(kvctl(endpoints, *command, variables=slow) for command in commands))
    assert await t.read() == {"a": "1"}

    # This lookup takes longer than the scenario may, so kvctl must not wait for it at its end.
    command = [BINARIES / "kvctl", endpoints, "--timeout=1s", "get", "a"]
    hurried = await start(*command, variables=NameServers(3600).variables, stderr=asyncio.subprocess.PIPE)
    errors = (await hurried.communicate())[1].decode()
    assert hurried.returncode == 3 and "lookup of the host name" in errors, errors


@Scenario(ONCE)
async def python_forgets_the_least_recently_used_host_name(t: Trial) -> None:
    source = """
from raftkv._names import name_of
gone, popular = name_of("gone.invalid"), name_of("popular.invalid")
for number in range(2000):
    assert name_of(f"host{number}.invalid") is name_of(f"host{number}.invalid")
    assert name_of("popular.invalid") is popular
print(name_of("gone.invalid") is gone)"""
    await prints(t, source, "False")


@Scenario(("typescript",))
async def typescript_forgets_the_least_recently_used_host_name(t: Trial) -> None:
    source = """
const assert = require('node:assert'), { Name } = require('./node_modules/raftkv/dist/names.js');
const nameOf = host => Name.of(`http://${host}.invalid`);
const [gone, popular] = [nameOf('gone'), nameOf('popular')];
for (let number = 0; number < 2000; number++) {
  assert(nameOf(`host${number}`) === nameOf(`host${number}`) && nameOf('popular') === popular);
}
console.log(nameOf('gone') === gone);"""
    assert await output_of("node", "--eval", source, cwd=APPLICATION) == "false\n"
