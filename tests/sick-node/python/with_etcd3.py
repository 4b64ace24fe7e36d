"""The column of the package etcd3, which uses gRPC."""

from collections.abc import Iterator
from typing import Any

import etcd3
from column import HOST, LEASE_SECONDS, NAME, PORT, TIMEOUT_SECONDS, in_background, keep_lease, report, write_and_read


def report_events(name: str, word: str, events: Iterator[Any]) -> None:
    try:
        for event in events:
            report(f"{word} {event.value.decode()}")
        report(f"ended {name} without an error")
    except Exception as error:
        report(f"ended {name} {error!r}")


def main() -> None:
    client = etcd3.client(HOST, PORT, timeout=TIMEOUT_SECONDS)
    lease = client.lease(LEASE_SECONDS)
    in_background(keep_lease, lambda: lease.refresh()[0].TTL)
    in_background(report_events, "quiet", "quiet", client.watch("tick-quiet")[0])
    in_background(report_events, "busy", "event", client.watch("tick")[0])
    write_and_read(lambda value: client.put(f"{NAME}/key", value), lambda: client.get(f"{NAME}/key"))


if __name__ == "__main__":
    main()
