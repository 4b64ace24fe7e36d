"""Service discovery: `discovery.py SERVICE ADDRESS` registers an instance, and `discovery.py SERVICE` lists them."""

import signal
import sys
import time

from raftkv import Client, Error, Prefix


def stay_registered(client: Client, key: str, address: str) -> None:
    with client.lease(ttl=10) as lease, client.watch(key) as changes:
        while True:
            client.set(key, address, lease=lease.id)
            print(f"registered {address}", flush=True)
            for batch in changes:
                if batch.events[0].record is None:
                    break


def register(client: Client, service: str, address: str) -> None:
    while True:
        try:
            stay_registered(client, f"service/{service}/{address}", address)
        except Error as error:
            print(f"not registered: {error}", flush=True)
            time.sleep(1)


def follow(client: Client, service: str) -> None:
    with client.mirror(Prefix(f"service/{service}/")) as instances:
        for view in instances:
            addresses = sorted(record.text for record in view.values())
            print(f"instances: [{', '.join(addresses)}]", flush=True)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    match sys.argv[1:]:
        case [service, address]:
            register(Client(timeout=30), service, address)
        case [service]:
            follow(Client(timeout=30), service)
        case _:
            sys.exit(__doc__)
