"""Processor time of a get in the Python library, beside a bare loop with http.client: `python-client.py URL [CALLS]`.

The clients take turns for seven rounds. It prints the median of each in microseconds, and its ratio to the bare loop.
"""

import asyncio
import http.client
import json
import statistics
import sys
import time
import uuid
from collections.abc import Callable
from urllib.parse import urlsplit

import raftkv

ROUNDS = 7


def microseconds(loop: Callable[[], None], calls: int) -> float:
    begun = time.process_time()
    loop()
    return (time.process_time() - begun) / calls * 1e6


def main(url: str, calls: int) -> None:
    key = f"bench-{uuid.uuid4().hex}"
    bare = http.client.HTTPConnection(urlsplit(url).netloc)
    client, async_client = raftkv.Client(url), raftkv.AsyncClient(url)

    def with_http_client() -> None:
        for _ in range(calls):
            bare.request("GET", f"/get?key={key}")
            assert json.loads(bare.getresponse().read())["value"]

    def with_client() -> None:
        for _ in range(calls):
            assert client.get(key)

    async def with_async_client() -> None:
        for _ in range(calls):
            assert await async_client.get(key)

    with client, asyncio.Runner() as runner:
        client.set(key, "x" * 256, ttl=3600)
        loops = {
            "http.client": with_http_client,
            "Client": with_client,
            "AsyncClient": lambda: runner.run(with_async_client()),
        }
        rounds = [{name: microseconds(loop, calls) for name, loop in loops.items()} for _ in range(ROUNDS)]
        runner.run(async_client.close())
        client.delete(key)
    medians = {name: statistics.median(each[name] for each in rounds) for name in loops}
    for name, median in medians.items():
        print(f"{name:12} {median:6.0f} {median / medians['http.client']:5.2f}")


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main(sys.argv[1], int(sys.argv[2]) if sys.argv[2:] else 2000)
