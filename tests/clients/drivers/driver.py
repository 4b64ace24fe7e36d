"""Runs the commands of the scenarios with the Python library: `driver.py blocking|asyncio`. See ../README.md."""

import asyncio
import json
import logging
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import raftkv
from raftkv import Check, Op, Prefix, Record, Token

IS_BLOCKING = sys.argv[1] == "blocking"
handles: dict[int, Any] = {}
blocks: dict[int, Any] = {}
iterators: dict[int, Any] = {}
tasks: dict[int, asyncio.Task[None]] = {}


async def call(function: Any, /, *args: Any, **kwargs: Any) -> Any:
    return await (asyncio.to_thread(function, *args, **kwargs) if IS_BLOCKING else function(*args, **kwargs))


async def collect(items: Any) -> list[Any]:
    return await asyncio.to_thread(list, items) if IS_BLOCKING else [item async for item in items]


async def advance(handle: int) -> Any:
    if handle not in iterators:
        iterators[handle] = iter(handles[handle]) if IS_BLOCKING else aiter(handles[handle])
    return await call(next if IS_BLOCKING else anext, iterators[handle])


async def enter(handle: int, block: Any) -> Any:
    blocks[handle] = block
    handles[handle] = await call(block.__enter__ if IS_BLOCKING else block.__aenter__)
    return handles[handle]


def data(value: str | list[int]) -> str | bytes:
    return value if isinstance(value, str) else bytes(value)


def shown(value: bytes) -> str | list[int]:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return list(value)


def pairs(records: list[Record]) -> list[Any]:
    return [[shown(record.key_bytes), shown(record.value)] for record in records]


async def run(id: int, op: str, on: int = 0, **given: Any) -> Any:
    target: Any = handles.get(on)
    key, prefix = data(given.pop("key", "")), given.pop("prefix", "")
    for name in {"revision", "if_revision", "start_revision", "to_revision", "until_revision", "by"} & given.keys():
        given[name] = int(given[name])
    if "guard" in given:
        given["guard"] = Token(given["guard"][0], int(given["guard"][1]))
    match op:
        case "connect":
            handles[id] = (raftkv.Client if IS_BLOCKING else raftkv.AsyncClient)(**given)
        case "close":
            await call(target.close)
        case "abort":
            tasks[on].cancel()
        case "get":
            record = await call(target.get, key, **given)
            return record and [shown(record.value), str(record.mod_revision)]
        case "list":
            return pairs((await call(target.list, Prefix(prefix), **given)).records)
        case "scan":
            return pairs(await collect(target.scan(Prefix(prefix))))
        case "count":
            return await call(target.count, Prefix(prefix))
        case "history":
            return [change.record and change.record.text for change in await collect(target.history(key))]
        case "set":
            return str(await call(target.set, key, data(given.pop("value")), **given))
        case "delete":
            return await call(target.delete, key or Prefix(prefix), **given)
        case "increment":
            return str(await call(target.increment, key, **given))
        case "claim":
            then = [Op.put(key, given["value"])] if "value" in given else []
            done = await call(target.transact, when=[Check.absent(key)], then=then, otherwise=[Op.get(key)])
            return [done.succeeded, pairs([record for result in done.results for record in result.records])]
        case "undo":
            undone = await call(target.undo, key or Prefix(prefix), **given)
            return [undone.actions, str(undone.until_revision)]
        case "undo_revisions":
            undone = await call(target.undo, Prefix(prefix) if prefix else None, **given)
            return [undone.unrestored, undone.revisions_written, undone.atomic, undone.limited]
        case "watch":
            await enter(id, target.watch(Prefix(prefix), **given))
        case "batch":
            return [[event.key, event.record and event.record.text] for event in (await advance(on)).events]
        case "poll":
            return await call(target.next, **given)
        case "mirror":
            handles[id] = blocks[id] = await call(target.mirror, Prefix(prefix))
        case "mirrored":
            record = target.get(key)
            return record and record.text
        case "age":
            return target.age
        case "view":
            return {key: record.text for key, record in (await advance(on)).items()}
        case "register":
            handles[id] = blocks[id] = await call(target.register, key, **given)
        case "lease":
            return (await enter(id, target.lease(**given))).id
        case "lock" | "campaign":
            token = (await enter(id, getattr(target, op)(key, **given))).token
            return [token.key, str(token.revision)]
        case "held":
            return target.held
        case "lost":
            await call(target.wait_lost)
        case "release":
            await call(blocks[on].__exit__ if IS_BLOCKING else blocks[on].__aexit__, None, None, None)
        case "leader":
            leader = await call(target.leader, key)
            return leader and leader.value
        case "observe":
            handles[id] = target.observe(key)
        case "observed":
            leader = await advance(on)
            return leader and leader.value
        case _:
            raise NotImplementedError(op)


async def answer(command: dict[str, Any]) -> None:
    try:
        outcome = {"result": await run(**command)}
    except Exception as error:
        kind = "Invalid" if isinstance(error, ValueError) else type(error).__name__
        message = "".join(traceback.format_exception(error))
        fields = {"code": getattr(error, "code", None), "maybe_applied": getattr(error, "maybe_applied", False)}
        outcome = {"error": {"kind": kind, "message": message, **fields}}
    print(json.dumps({"id": command["id"], **outcome}), flush=True)


async def main() -> None:
    logging.disable(logging.WARNING)
    loop, lines = asyncio.get_running_loop(), asyncio.StreamReader(limit=2**26)
    loop.set_default_executor(ThreadPoolExecutor(1200))
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async with asyncio.TaskGroup() as commands:
        while line := await lines.readline():
            command = json.loads(line)
            tasks[command["id"]] = commands.create_task(answer(command))


asyncio.run(main())
