"""A lock with fencing: `lock.py` writes a line of its input, unless it has lost its lock meanwhile."""

import sys

from raftkv_http import Client, NotHeld


def write_report(client: Client) -> None:
    try:
        with client.lock("lock/report") as lock:
            print(f"locked with token {lock.token}; type the report", flush=True)
            client.guarded(lock, {"put": {"key": "report", "value": input()}})
            print("written")
    except NotHeld:
        sys.exit("the lock was lost, so nothing was written")


if __name__ == "__main__":
    write_report(Client())
