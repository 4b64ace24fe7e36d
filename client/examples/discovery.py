"""Service discovery: `discovery.py SERVICE ADDRESS` registers an instance, and `discovery.py SERVICE` lists them."""

import sys
import time

from raftkv_http import Client, Refused


def register(client: Client, service: str, address: str) -> None:
    key = f"service/{service}/{address}"
    while True:
        try:
            with client.lease(ttl_seconds=10) as lease:
                client.call("POST", "/set", {"key": key, "value": address, "lease": lease.id})
                print(f"registered {address}", flush=True)
                while lease.is_held():
                    time.sleep(1)
        except (Refused, TimeoutError) as error:
            print(f"not registered: {error}", flush=True)
            time.sleep(1)


def follow(client: Client, service: str) -> None:
    for instances in client.mirror(f"service/{service}/"):
        addresses = sorted(record["value"] for record in instances.values())
        print(f"instances: [{', '.join(addresses)}]", flush=True)


if __name__ == "__main__":
    match sys.argv[1:]:
        case [service, address]:
            register(Client(), service, address)
        case [service]:
            follow(Client(), service)
        case _:
            sys.exit(__doc__)
