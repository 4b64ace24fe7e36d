"""Leader election: of several `election.py NAME`, one at a time starts a round of work each second."""

import sys
import time
from contextlib import suppress

from raftkv_http import Client, NotHeld


def campaign(client: Client, name: str) -> None:
    while True:
        with suppress(NotHeld), client.lock("scheduler", value=name) as leadership:
            print(f"{name} leads", flush=True)
            while leadership.lease.is_held():
                client.guarded(leadership, {"increment": {"key": "rounds"}})
                time.sleep(1)
        print(f"{name} is a candidate again", flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    campaign(Client(), sys.argv[1])
