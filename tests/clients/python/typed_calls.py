"""Calls for mypy and Pyright; the file is never run.

Both report a comment `ignore` that is not needed, so each line that has one must be rejected.
"""

# pyright: reportUnnecessaryTypeIgnoreComment=error

from typing import Any, assert_type

from raftkv import AsyncClient, Batch, Change, Client, Leader, Listing, Op, Prefix, Record, Token, TxnResult, View


def blocking() -> None:
    client = Client()
    assert_type(client.get("a"), Record | None)
    assert_type(client.get_json("a"), Any)
    assert_type(client.list(Prefix("a")), Listing)
    assert_type([record for record in client.scan(Prefix("a"))], list[Record])
    assert_type(client.count(Prefix("a")), int)
    assert_type([change for change in client.history("a")], list[Change])
    assert_type(client.set("a", b"1", ttl=1), int)
    assert_type(client.set_json("a", [1]), int)
    assert_type(client.delete("a"), int)
    assert_type(client.increment("a"), int)
    assert_type(client.transact(then=[Op.get("a")]), TxnResult)
    assert_type(client.undo("a").actions, dict[str, str])
    assert_type(client.leader("a"), Leader | None)
    assert_type([leader for leader in client.observe("a")], list[Leader | None])
    assert_type((client.mirror(Prefix("a"))).get("a"), Record | None)
    with client.mirror(Prefix("a")) as mirror, client.watch("a") as watch:
        assert_type([view for view in mirror], list[View])
        assert_type([batch for batch in watch], list[Batch])
        assert_type(watch.next(1), Batch | None)
    with client.lease() as lease, client.lock("a") as lock, client.campaign("a", "b") as leadership:
        assert_type(lease.id, str)
        assert_type(lock.token, Token)
        assert_type(leadership.wait_lost(), bool)

    client.register("a", "1").close()

    client.sett("a", "1")  # type: ignore[attr-defined]
    client.list("a")  # type: ignore[arg-type]
    client.set("a", 1)  # type: ignore[arg-type]
    client.set("a", "1", ttl_ms=1)  # type: ignore[call-arg]
    client.get("a", revision="1")  # type: ignore[arg-type]
    client.delete("a", guard=lock)  # type: ignore[arg-type]
    client.lock("a", timeout="1")  # type: ignore[arg-type]
    mirror.get(1)  # type: ignore[arg-type]
    Client(hosts=["a"])  # type: ignore[call-arg]


async def with_asyncio() -> None:
    client = AsyncClient()
    assert_type(await client.get("a"), Record | None)
    assert_type(await client.get_json("a"), Any)
    assert_type(await client.list(Prefix("a")), Listing)
    assert_type([record async for record in client.scan(Prefix("a"))], list[Record])
    assert_type(await client.count(Prefix("a")), int)
    assert_type([change async for change in client.history("a")], list[Change])
    assert_type(await client.set("a", b"1", ttl=1), int)
    assert_type(await client.set_json("a", [1]), int)
    assert_type(await client.delete("a"), int)
    assert_type(await client.increment("a"), int)
    assert_type(await client.transact(then=[Op.get("a")]), TxnResult)
    assert_type(await client.leader("a"), Leader | None)
    assert_type([leader async for leader in client.observe("a")], list[Leader | None])
    assert_type((await client.mirror(Prefix("a"))).get("a"), Record | None)
    async with client.mirror(Prefix("a")) as mirror, client.watch("a") as watch:
        assert_type([view async for view in mirror], list[View])
        assert_type([batch async for batch in watch], list[Batch])
        assert_type(await watch.next(1), Batch | None)
    async with client.lease() as lease, client.lock("a") as lock, client.campaign("a", "b") as leadership:
        assert_type(lease.id, str)
        assert_type(lock.token, Token)
        assert_type(await leadership.wait_lost(), bool)

    await (await client.register("a", "1")).close()

    await client.sett("a", "1")  # type: ignore[attr-defined]
    await client.list("a")  # type: ignore[arg-type]
    await client.set("a", 1)  # type: ignore[arg-type]
    await client.set("a", "1", ttl_ms=1)  # type: ignore[call-arg]
    await client.get("a", revision="1")  # type: ignore[arg-type]
    await client.delete("a", guard=lock)  # type: ignore[arg-type]
    client.lock("a", timeout="1")  # type: ignore[arg-type]
    mirror.get(1)  # type: ignore[arg-type]
    AsyncClient(hosts=["a"])  # type: ignore[call-arg]
