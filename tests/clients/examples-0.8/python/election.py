"""Leader election: of several `election.py NAME`, one at a time starts a round of work each second."""

import signal
import sys
import time

from raftkv import Client, Error


def lead(client: Client, name: str) -> None:
    with client.campaign("scheduler", name) as leadership:
        print(f"{name} leads", flush=True)
        while leadership.held:
            client.increment("rounds", guard=leadership.token)
            leadership.wait_lost(timeout=1)


def campaign(client: Client, name: str) -> None:
    while True:
        try:
            lead(client, name)
        except Error as error:
            print(f"{name} does not lead: {error}", flush=True)
        print(f"{name} is a candidate again", flush=True)
        time.sleep(1)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    campaign(Client(timeout=30), sys.argv[1])
