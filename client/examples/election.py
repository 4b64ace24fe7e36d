"""Leader election: of several `election.py NAME`, one at a time starts a round of work each second."""

import sys
import time

from raftkv_http import Client, NotHeld, Refused


def campaign(client: Client, name: str) -> None:
    while True:
        try:
            with client.lock("scheduler", value=name) as leadership:
                print(f"{name} leads", flush=True)
                while leadership.lease.is_held():
                    client.guarded(leadership, {"increment": {"key": "rounds"}})
                    time.sleep(1)
        except (NotHeld, Refused, TimeoutError) as error:
            print(f"{name} does not lead: {error}", flush=True)
        print(f"{name} is a candidate again", flush=True)
        time.sleep(1)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    campaign(Client(), sys.argv[1])
