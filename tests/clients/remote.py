"""The objects of a library, in the process of its driver."""

import asyncio
import itertools
import json
import os
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster import BINARIES, start

HERE = Path(__file__).parent
APPLICATION = Path(os.environ["APPLICATION"])
COMMANDS: dict[str, list[object]] = {
    "rust": [BINARIES / "examples/scenarios"],
    "python": [sys.executable, "-S", HERE / "drivers/driver.py", "blocking"],
    "asyncio": [sys.executable, "-S", HERE / "drivers/driver.py", "asyncio"],
    "typescript": ["node", APPLICATION / "build/driver.js"],
}


@dataclass
class Failed(Exception):
    kind: str
    code: str | None
    maybe_applied: bool
    message: str

    def __str__(self) -> str:
        return f"{self.kind}: {self.message}"


async def fails(call: Awaitable[Any], *kinds: str) -> Failed:
    try:
        result = await call
    except Failed as error:
        assert error.kind in kinds, error
        assert error.maybe_applied == (error.kind == "OutcomeUnknown"), error
        return error
    raise AssertionError(f"expected {kinds}, got {result}")


class Driver:
    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process
        self._ids = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._reader = asyncio.create_task(self._read())

    @staticmethod
    async def start(language: str, variables: dict[str, str] | None = None) -> "Driver":
        return Driver(await start(*COMMANDS[language], variables=variables))

    def send(self, op: str, **arguments: Any) -> "Call":
        assert self.process.stdin
        id = next(self._ids)
        self._waiting[id] = answer = asyncio.get_running_loop().create_future()
        self.process.stdin.write(json.dumps({"id": id, "op": op, **arguments}).encode() + b"\n")
        return Call(self, id, answer)

    async def connect(self, **settings: Any) -> "Call":
        await (client := self.send("connect", **({"timeout": 90} | settings)))
        return client

    async def _read(self) -> None:
        assert self.process.stdout
        async for line in self.process.stdout:
            answer = json.loads(line)
            if (waiting := self._waiting.pop(answer["id"])).cancelled():
                continue
            if "error" in answer:
                waiting.set_exception(Failed(**answer["error"]))
            else:
                waiting.set_result(answer["result"])
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(EOFError("the driver has ended"))


@dataclass(eq=False)
class Call:
    """A command that was sent. Awaiting it gives its result, and its methods are commands for the object it made."""

    driver: Driver
    id: int
    answer: asyncio.Future[Any]

    def __await__(self) -> Any:
        return self.answer.__await__()

    def __getattr__(self, op: str) -> Callable[..., "Call"]:
        if op.startswith("_"):
            raise AttributeError(op)
        return lambda **arguments: self.driver.send(op, on=self.id, **arguments)
