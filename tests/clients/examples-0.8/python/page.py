from raftkv import Check, Client, Op, Prefix

client = Client()                                        # or Client("https://db.example.com:8080", token_file=...)
revision = client.set("app/port", "5432")                # str or bytes
client.set("app/port", "5433", if_revision=revision)     # or ConditionFailed
print(client.get("app/port", revision=revision).text)    # the past; a missing key gives None
client.transact(when=[Check.absent("app/seat")], then=[Op.put("app/seat", "alice"), Op.increment("app/sold")])
print([record.key for record in client.list(Prefix("app/")).records])

client.set_json("app/pool", {"min": 1, "max": 4})
print(client.get_json("app/pool", default={})["max"])
with client.watch(Prefix("app/")) as watch:
    client.delete("app/seat")
    for batch in watch:                                  # one whole revision
        print([(event.key, event.record) for event in batch.events])
        break

config = client.mirror(Prefix("app/"))                   # or: with client.mirror(...) as config
print(config.get("app/port").text)                       # from memory; `for view in config` follows changes
with client.lease(ttl=10) as lease:
    client.set("workers/anna", "10.0.0.7", lease=lease.id)

with client.campaign("reports", "anna", timeout=60) as leadership:     # or client.lock("reports")
    client.set("report", "done", guard=leadership.token)
    print(leadership.held, leadership.wait_lost(timeout=0.1))
client.set("app/port", "oops")
print(client.undo("app/port").actions)                   # a dry run: {'app/port': 'restore'}
client.undo("app/port", apply=True)                      # or: undo(Prefix("app/"), ago=600, apply=True)
import asyncio
from raftkv import AsyncClient

async def main() -> None:
    async with AsyncClient() as client, client.lock("reports") as lock:
        await client.increment("rounds", guard=lock.token)

asyncio.run(main())
