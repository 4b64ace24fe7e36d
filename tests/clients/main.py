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

from cluster import Cluster, kill_all
from proxy import Proxy
from remote import COMMANDS, HERE, Driver
from trial import SCENARIOS, Scenario, Trial

TRIAL_SECONDS = 180
# More would overload a busy machine: attempts would time out, and their retries would add to the load.
PARALLEL_SCENARIOS = 8
# A scenario that affects a whole cluster, or uses fixed keys, has one of its own.
SIZES = {"shared": 3, "failing": 3, "compacted": 1, "secure": 1, "queue": 1}
places = asyncio.Semaphore(PARALLEL_SCENARIOS)
numbers = itertools.count(100)


async def run(scenario: Scenario, language: str, driver: Driver, cluster: Cluster, barrier: asyncio.Barrier) -> bool:
    title, begun = f"{scenario.run.__name__.replace('_', ' ')} ({language})", time.monotonic()
    for left in reversed(range(scenario.tries)):
        await (proxy := Proxy(cluster.addresses)).start()
        try:
            async with asyncio.timeout(TRIAL_SECONDS):
                await scenario.run(Trial(language, driver, cluster, proxy, f"trial{next(numbers)}", barrier))
            print(f"ok      {title}, {time.monotonic() - begun:.0f} s", flush=True)
            return True
        except Exception:
            print(f"{'again ' if left else 'FAILED'}  {title}\n{traceback.format_exc()}", flush=True)
    await barrier.abort()
    return False


async def run_in_all(scenario: Scenario, drivers: dict[str, Driver], cluster: Cluster) -> list[bool]:
    async with places:
        barrier = asyncio.Barrier(len(drivers))
        return await asyncio.gather(*(run(scenario, *each, cluster, barrier) for each in drivers.items()))


async def main(pattern: str) -> bool:
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task
    loop.add_signal_handler(signal.SIGTERM, task.cancel)
    for module in pkgutil.iter_modules([str(HERE / "scenarios")]):
        importlib.import_module(f"scenarios.{module.name}")
    chosen = [
        (scenario, languages)
        for scenario in SCENARIOS
        if (languages := [each for each in scenario.languages if re.search(pattern, f"{scenario.run.__name__} {each}")])
    ]
    if not chosen:
        sys.exit(f"no scenario matches {pattern!r}: give a part of a function's name, or a language")
    try:
        names = {scenario.cluster for scenario, _ in chosen}
        clusters = {name: Cluster(name, SIZES[name], is_secure=name == "secure") for name in names}
        drivers = {language: await Driver.start(language) for language in COMMANDS}
        await asyncio.gather(*(cluster.start() for cluster in clusters.values()))
        runs = [
            run_in_all(scenario, {language: drivers[language] for language in languages}, clusters[scenario.cluster])
            for scenario, languages in chosen
        ]
        results = [result for results in await asyncio.gather(*runs) for result in results]
    finally:
        await kill_all()
    print(f"{sum(results)} of {len(results)} trials passed")
    return all(results)


if __name__ == "__main__":
    sys.exit(not asyncio.run(main(sys.argv[1])))
