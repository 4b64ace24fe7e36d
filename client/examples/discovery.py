"""Service discovery: `discovery.py SERVICE ADDRESS` registers an instance, and `discovery.py SERVICE` lists them."""

import signal
import sys
import time

from raftkv import Client, Error, Prefix


def register(client: Client, service: str, address: str) -> None:
    while True:
        try:
            with client.register(f"service/{service}/{address}", address):
                print(f"registered {address}", flush=True)
                signal.pause()  # A real instance serves its callers here.
        except Error as error:
            # The instance may start before the cluster.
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
