"""Runs all scenarios, or those whose name and language match a pattern. See `run` in this folder."""

import asyncio
import importlib
import itertools
import pkgutil
import re
import signal
import sys
import time
import traceback
from collections.abc import Awaitable

from cluster import Cluster, kill_all
from proxy import Proxy
from remote import COMMANDS, HERE, Driver
from trial import SCENARIOS, Scenario, Trial

# More would overload a busy machine: attempts would time out, and their retries would add to the load.
PARALLEL_SCENARIOS = 8
# Each host starts several interpreters.
PARALLEL_HOSTS = 3
# A scenario that affects a whole cluster, or uses fixed keys, has one of its own.
SIZES = {"shared": 3, "failing": 3, "divided": 3, "outage": 3, "mutual": 3}
SIZES |= {"compacted": 1, "secure": 1, "tokens": 1, "roles": 1, "queue": 1, "single": 1, "emptied": 1, "examples": 1}
CLIENT_CERTIFICATES = {"secure": "optional", "tokens": "optional", "roles": "optional", "mutual": "required"}
links: dict[Cluster, Proxy] = {}
places, host_places = asyncio.Semaphore(PARALLEL_SCENARIOS), asyncio.Semaphore(PARALLEL_HOSTS)
numbers = itertools.count(100)


async def run(scenario: Scenario, language: str, driver: Driver, cluster: Cluster, barrier: asyncio.Barrier) -> bool:
    title, begun = f"{scenario.run.__name__.replace('_', ' ')} ({language})", time.monotonic()
    for left in reversed(range(scenario.tries)):
        await (proxy := Proxy(cluster.addresses)).start()
        try:
            async with asyncio.timeout(scenario.seconds):
                name = f"trial{next(numbers)}"
                await scenario.run(Trial(language, driver, cluster, proxy, name, barrier, links.get(cluster)))
            print(f"ok      {title}, {time.monotonic() - begun:.0f} s", flush=True)
            return True
        except Exception:
            print(f"{'again ' if left else 'FAILED'}  {title}\n{traceback.format_exc()}", flush=True)
    await barrier.abort()
    return False


async def run_in_all(scenario: Scenario, drivers: dict[str, Driver], cluster: Cluster) -> list[bool]:
    async with host_places if scenario.is_host else places:
        barrier = asyncio.Barrier(len(drivers))
        return await asyncio.gather(*(run(scenario, *each, cluster, barrier) for each in drivers.items()))


async def start_cluster(name: str) -> Cluster:
    cluster = Cluster(name, SIZES[name], CLIENT_CERTIFICATES.get(name))
    if name == "divided":
        links[cluster] = Proxy(cluster.listeners)
        await links[cluster].start()
        cluster.advertised = [url.removeprefix("http://") for url in links[cluster].urls]
    await cluster.start()
    return cluster


async def main(pattern: str, wants_hosts: bool) -> bool:
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task
    loop.add_signal_handler(signal.SIGTERM, task.cancel)
    for module in pkgutil.iter_modules([str(HERE / "scenarios")]):
        importlib.import_module(f"scenarios.{module.name}")
    chosen = [
        (scenario, languages)
        for scenario in SCENARIOS
        if scenario.is_host == wants_hosts
        if (languages := [each for each in scenario.languages if re.search(pattern, f"{scenario.run.__name__} {each}")])
    ]
    if not chosen:
        sys.exit(f"no scenario matches {pattern!r}: give a part of a function's name, or a language")
    try:
        names = {scenario.cluster for scenario, _ in chosen}
        drivers = {language: await Driver.start(language) for language in COMMANDS}
        clusters = dict(zip(names, await asyncio.gather(*map(start_cluster, names)), strict=True))

        def begin(scenario: Scenario, languages: list[str]) -> Awaitable[list[bool]]:
            return run_in_all(scenario, {each: drivers[each] for each in languages}, clusters[scenario.cluster])

        outcomes = await asyncio.gather(*(begin(*each) for each in chosen if not each[0].is_alone))
        outcomes += [await begin(*each) for each in chosen if each[0].is_alone]
        results = [result for results in outcomes for result in results]
    finally:
        await kill_all()
    print(f"{sum(results)} of {len(results)} trials passed")
    return all(results)


if __name__ == "__main__":
    patterns = [argument for argument in sys.argv[1:] if argument != "--hosts"]
    sys.exit(not asyncio.run(main("|".join(patterns), "--hosts" in sys.argv)))
