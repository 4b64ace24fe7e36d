"""What a scenario gets, and the list of all scenarios."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

from cluster import Cluster, until
from proxy import Proxy
from remote import Call, Driver

ALL = ("rust", "python", "asyncio", "typescript")
OVER_HTTP = ALL[1:]


@dataclass
class Trial:
    """One scenario in one language. The methods for keys go to the cluster directly, and add the prefix."""

    language: str
    driver: Driver
    cluster: Cluster
    proxy: Proxy
    name: str
    """A word that only the keys of this trial contain."""
    barrier: asyncio.Barrier
    links: Proxy | None
    """Carries the connections between the nodes, if the cluster is "divided"."""

    @property
    def prefix(self) -> str:
        return f"{self.name}/"

    def key(self, name: str) -> str:
        return self.prefix + name

    async def connect(self, **settings: Any) -> Call:
        return await self.driver.connect(**({"endpoints": self.proxy.urls} | settings))

    async def together(self, action: Callable[[], Awaitable[object]]) -> None:
        """Runs the action once, when all languages have come this far."""
        if await self.barrier.wait() == 0:
            await action()
        await self.barrier.wait()

    async def call(self, method: str, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
        return await self.cluster.call(method, path, body)

    async def write(self, values: dict[str, str | None]) -> int:
        """Sets and deletes keys in one transaction."""
        ops = [
            {"delete": {"key": self.key(key)}} if value is None else {"put": {"key": self.key(key), "value": value}}
            for key, value in values.items()
        ]
        return int((await self.call("POST", "/v1/txn", {"then": ops}))["revision"])

    async def read(self, below: str = "") -> dict[str, str]:
        listing = await self.call("GET", f"/v1/kv?prefix={quote(self.key(below))}")
        return {kv["key"].removeprefix(self.prefix): kv["value"] for kv in listing["kvs"]}

    async def outlast(self, ttl: float) -> None:
        """Returns when a time to live that begins now has ended in the cluster."""
        await self.call("POST", "/set", {"key": self.key("timer"), "value": "", "ttl_seconds": ttl})
        await self.until(lambda values: not values, "timer")

    async def until(self, condition: Callable[[dict[str, str]], object], below: str = "") -> None:
        async def holds() -> object:
            return condition(await self.read(below))

        await until(holds)


Run = Callable[[Trial], Coroutine[Any, Any, None]]


@dataclass
class Scenario:
    languages: tuple[str, ...] = ALL
    cluster: str = "shared"
    tries: int = 1
    """More than 1 only if a starved process can rightly fail. The fault that is tested must fail each try."""
    seconds: float = 180
    """The time limit of each try."""
    is_host: bool = False
    """It needs the frameworks of hosts/requirements.txt, so only `run --hosts` has it."""
    is_alone: bool = False
    """It runs on its own after the others, because it keeps the processors busy or needs them idle."""
    run: Run = field(init=False)

    def __call__(self, run: Run) -> None:
        self.run = run
        SCENARIOS.append(self)


SCENARIOS: list[Scenario] = []
