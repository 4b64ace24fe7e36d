"""A lock with fencing: `lock.py` writes a line of its input, unless it has lost its lock meanwhile."""

import signal
import sys

from raftkv import Client, NotHeld


def write_report(client: Client) -> None:
    try:
        with client.lock("lock/report") as lock:
            print(f"locked with token {lock.token.revision}; type the report", flush=True)
            client.set("report", input(), guard=lock.token)
            print("written")
    except NotHeld:
        sys.exit("the lock was lost, so nothing was written")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    write_report(Client(timeout=30))
