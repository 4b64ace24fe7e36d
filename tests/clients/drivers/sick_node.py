"""The Python library as a column of the matrix with one sick node: `sick_node.py`. See tests/sick-node/README.md."""

import itertools
import os
import sys
import threading
import time

from raftkv import Client, Error, Lock, Watch


def report(line: str) -> None:
    # One write for each line, since three threads report.
    sys.stdout.write(line.replace("\n", " ") + "\n")
    sys.stdout.flush()


def report_events(watch: Watch) -> None:
    for batch in watch:
        for event in batch.events:
            if event.record:
                report(f"event {event.record.text}")


def report_loss(lock: Lock) -> None:
    lock.wait_lost()
    report("lost the log on standard error has the cause")


def write_and_read(client: Client, key: str, value: str) -> None:
    try:
        report("call")
        client.set(key, value)
        report("ok")
        report("call")
        record = client.get(key)
        report("ok" if record and record.text == value else f"failed the read has returned {record}")
    except Error as error:
        report(f"failed {error}")


def main(name: str) -> None:
    client = Client(os.environ["ENDPOINTS"], timeout=5)
    with client.lock(f"{name}/lock", ttl=10) as lock, client.watch("tick") as watch:
        threading.Thread(target=report_events, args=[watch], daemon=True).start()
        threading.Thread(target=report_loss, args=[lock], daemon=True).start()
        for round in itertools.count():
            write_and_read(client, f"{name}/key", str(round))
            time.sleep(0.2)


if __name__ == "__main__":
    main(os.environ["NAME"])
