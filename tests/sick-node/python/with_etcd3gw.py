"""The column of the package etcd3gw. It reports no end of a watch, so the driver can only miss the events."""

from collections.abc import Iterator

import etcd3gw
from column import HOST, LEASE_SECONDS, NAME, PORT, TIMEOUT_SECONDS, in_background, keep_lease, report, write_and_read
from etcd3gw.types import Event


def report_events(word: str, events: Iterator[Event]) -> None:
    for event in events:
        value: object = event["kv"]["value"]
        report(f"{word} {value.decode() if isinstance(value, bytes) else value}")


def main() -> None:
    client = etcd3gw.client(HOST, PORT, timeout=TIMEOUT_SECONDS, api_path="/v3/")
    in_background(keep_lease, client.lease(LEASE_SECONDS).refresh)
    in_background(report_events, "quiet", client.watch("tick-quiet")[0])
    in_background(report_events, "event", client.watch("tick")[0])
    write_and_read(lambda value: client.put(f"{NAME}/key", value), lambda: client.get(f"{NAME}/key"))


if __name__ == "__main__":
    main()
