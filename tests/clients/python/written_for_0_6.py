"""A program that uses the interface of version 0.6. It must keep running as it is, so do not modernise it."""

import asyncio
import os
import pickle
from contextlib import ExitStack

import raftkv
from raftkv import AsyncClient, Check, Client, Op, Prefix, Range

P = os.environ["PREFIX"]


def keys(client: Client) -> None:
    first = client.set(P + "port", "5432")
    client.set(key=P + "port", value=b"5433", if_revision=first)
    try:
        client.set(P + "port", "", if_revision=first)
        raise AssertionError("the condition has held")
    except raftkv.ConditionFailed as error:
        assert (error.code, error.maybe_applied) == ("revision_mismatch", False)
    assert client.get(P + "port", revision=first).text == "5432"
    assert pickle.loads(pickle.dumps(client.get(P + "port"))).value == b"5433"
    done = client.transact(when=[Check.absent(P + "seat")], then=[Op.put(P + "seat", "a"), Op.increment(P + "sold")])
    assert (done.succeeded, done.results[1].value) == (True, 1)
    assert [record.key for record in client.list(prefix=P, limit=2).records] == [P + "port", P + "seat"]
    assert len(list(client.scan(P))) == client.count(P) == 3
    assert [change.record.text for change in client.history(P + "port")] == ["5433", "5432"]
    client.set(P + "folder/", "")
    assert (client.delete(P), client.delete(P + "folder/"), client.delete(Range(P + "s", P + "t"))) == (0, 1, 2)


def watches(client: Client) -> None:
    with ExitStack() as stack:
        watch: raftkv.Watch = stack.enter_context(client.watch(Prefix(P)))
        mirror: raftkv.Mirror = stack.enter_context(client.mirror(P))
        assert isinstance(watch, raftkv.Watch) and isinstance(mirror, raftkv.Mirror)
        assert (mirror.get(P + "port").text, mirror.age < 90, watch.next(timeout=0.01)) == ("5433", True, None)
        revision = client.delete(P + "port") and client.set(P + "host", "db")
        assert next(iter(watch)).events[0].record is None
        assert watch.next(90).revision == revision
        assert next(view.revision for view in mirror if list(view) == [P + "host"]) >= revision


def locks(client: Client) -> None:
    with client.lease(ttl=600) as lease:
        client.set(P + "worker", "", lease=lease.id)
    assert not lease.held and client.get(P + "worker") is None

    with client.campaign(P + "reports", "anna", ttl=600, timeout=90) as leadership:
        assert isinstance(leadership, raftkv.Lock) and isinstance(leadership.lease, raftkv.Lease)
        assert not leadership.wait_lost(timeout=0.01)
        assert next(client.observe(P + "reports")) == raftkv.Leader(leadership.token, "anna")
        try:
            with client.lock(P + "reports", ttl=600, timeout=0):
                raise AssertionError("two holders")
        except raftkv.NotAcquired:
            pass

    @client.lock(P + "reports", value="decorated", ttl=600, timeout=0)
    def holder() -> str:
        return client.leader(P + "reports").value

    assert [holder(), holder(), client.leader(P + "reports")] == ["decorated", "decorated", None]


async def with_asyncio() -> None:
    async with AsyncClient(timeout=90) as client, client.lock(P + "reports", ttl=600) as lock:
        async with client.mirror(P) as mirror, client.watch(P + "rounds") as watch:
            assert await client.increment(P + "rounds", guard=lock.token) == 1
            assert (await anext(watch)).events[0].record.text == "1"
            async for view in mirror:
                if P + "rounds" in view:
                    break
        assert [batch async for batch in watch] == []
        assert len([record async for record in client.scan(P, keys_only=True)]) == 3


with Client(timeout=90) as blocking:
    for part in (keys, watches, locks):
        part(blocking)
asyncio.run(with_asyncio())
print("done")
