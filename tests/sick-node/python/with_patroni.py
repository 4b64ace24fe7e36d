"""The column of Patroni's own classes for etcd, without PostgreSQL.

One thread lists and watches a prefix. The other makes one call at a time, which Patroni repeats until its time-out.
"""

import base64
import threading
from collections.abc import Callable
from typing import Any

from column import ENDPOINTS, NAME, TIMEOUT_SECONDS, call, in_background, report, rounds
from patroni.dcs.etcd3 import Etcd3
from patroni.postgresql.mpp import get_mpp

# The shortest lease and the shortest loop that Patroni accepts.
LEASE_SECONDS = 20
LOOP_SECONDS = 1

WORDS = {"tick": "event", "tick-quiet": "quiet"}


def connect() -> Any:
    Etcd3.cluster_prefix = "tick"
    settings = {"scope": NAME, "name": NAME, "ttl": LEASE_SECONDS, "loop_wait": LOOP_SECONDS}
    # Without `use_proxies` it would ask its one node for the addresses of the others.
    hosts = {"hosts": [url.removeprefix("http://") for url in ENDPOINTS], "use_proxies": len(ENDPOINTS) == 1}
    store = Etcd3({**settings, **hosts, "retry_timeout": TIMEOUT_SECONDS}, get_mpp({}))
    store._client.set_base_uri(ENDPOINTS[0])
    return store


def report_changes(cache: Any) -> None:
    known: dict[str, str] = {}
    for _ in rounds(0.1):
        for record in cache.copy():
            key, value = (base64.b64decode(record[field]).decode() for field in ("key", "value"))
            if key in WORDS and known.get(key) != value:
                known[key] = value
                report(f"{WORDS[key]} {value}")


class Attempts:
    """Reports each request as a retry, except for the first one of a call, and those that find the members."""

    def __init__(self, send: Callable[..., object]) -> None:
        self.send = send
        self.is_first = True

    def __call__(self, method: str, url: str, **options: object) -> object:
        if "/member/" not in url:
            if self.is_first and threading.current_thread() is threading.main_thread():
                self.is_first = False
            else:
                report("retry")
        return self.send(method, url, **options)


def main() -> None:
    store = connect()
    client, key = store._client, f"{NAME}/key"
    attempts = client.http.urlopen = Attempts(client.http.urlopen)
    in_background(report_changes, client._kv_cache)

    def renew() -> None:
        if store.retry(store._do_refresh_lease, True):
            report("lost Patroni has taken a new lease")

    def make(label: str, request: Callable[..., object], *arguments: object) -> None:
        attempts.is_first = True
        call(label, request, *arguments)

    for number in rounds(LOOP_SECONDS):
        make(f"#renew-{number}", renew)
        make(f"#write-{number}", store.retry, client.put, key, str(number))
        make(f"#read-{number}", store.retry, client.range, key, None, False)


if __name__ == "__main__":
    main()
