"""What the recipes of docs/recipes.md share: calls with retries, mirrors, leases and locks over the HTTP API.

It needs only the standard library. Keys must be text, and a record whose value is no text has `value_base64` in
place of `value`. docs/recipes.md lists the variables of the environment.
"""

import json
import os
import re
import ssl
import threading
import time
import uuid
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPException, HTTPResponse
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.parse import quote
from urllib.request import Request, urlopen

Json = dict[str, Any]

LOCAL_NODES = "http://localhost:8080,http://localhost:8081,http://localhost:8082"
# A silent node is given up early enough to renew a lease at another one.
ATTEMPT_SECONDS = 3
CALL_SECONDS = 30
PAUSE_SECONDS = 0.1


class Refused(Exception):
    """The cluster has refused a request, and a retry would not help."""

    def __init__(self, error: Json) -> None:
        super().__init__(error["error"])
        self.code: str = error["code"]


class NotHeld(Exception):
    """A lock, or the place in its queue, is lost."""


@dataclass
class Lease:
    id: str
    ends_at: float

    def is_held(self) -> bool:
        return time.monotonic() < self.ends_at


@dataclass
class Lock:
    lease: Lease
    key: str
    token: int


class Client:
    def __init__(self, nodes: Sequence[str] = ()) -> None:
        self.nodes = [node.rstrip("/") for node in nodes or os.environ.get("KVCTL_ENDPOINTS", LOCAL_NODES).split(",")]
        for node in self.nodes:
            if not node.startswith(("http://", "https://")):
                raise ValueError(f"{node} is no URL: name the HTTP port of a node, as in http://localhost:8080")
        self._tls = ssl.create_default_context(cafile=os.environ.get("KVCTL_TLS_CA") or None)
        if certificate := os.environ.get("KVCTL_TLS_CERT"):
            self._tls.load_cert_chain(certificate, os.environ.get("KVCTL_TLS_KEY") or None)
        self._has_answer = False
        self._distrusted: set[str] = set()

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        """Tries the nodes in turn. All attempts have one Idempotency-Key, so a write is applied once.

        After a TimeoutError, a write may have been applied or not.
        """
        headers = {"Idempotency-Key": str(uuid.uuid4())} if body else {}
        deadline = time.monotonic() + CALL_SECONDS
        while time.monotonic() < deadline:
            with self._attempt() as node, self._send(method, node + path, body, headers) as answer:
                document: Json = json.load(answer)
                return document
        raise TimeoutError(f"no answer to {method} {path} from {', '.join(self.nodes)}")

    def mirror(self, prefix: str) -> Iterator[dict[str, Json]]:
        """Yields the records below the prefix, by key: at first, and after each revision that changes them.

        After a failure it reads the present state from the next node, so it can skip states.
        """
        path = f"/v1/watch?prefix={quote(prefix)}&snapshot=true&progress_ms=1000"
        yielded = None
        while True:
            with self._attempt() as node, self._send("GET", node + path, None, {}) as stream:
                records: dict[str, Json] = {}
                for event in _events(stream):
                    name, data = event["event"], json.loads(event["data"])
                    if name == "put" and "key" in data:
                        records[data["key"]] = data
                    elif name == "delete" and "key" in data:
                        del records[data["key"]]
                    # Only the last event of a snapshot or a transaction has an id.
                    if "id" in event and records != yielded:
                        yielded = dict(records)
                        yield yielded
                raise ConnectionError("the node has ended the watch")

    @contextmanager
    def lease(self, ttl_seconds: float = 10) -> Iterator[Lease]:
        """Grants a lease, renews it in a thread, and revokes it at the end of the block."""
        # The time to live counts from before each request, so the lease ends here before it ends in the cluster.
        sent = time.monotonic()
        lease = Lease(self.call("POST", "/v1/leases", {"ttl_seconds": ttl_seconds})["id"], sent + ttl_seconds)
        done = threading.Event()

        def renew() -> None:
            while not done.wait(ttl_seconds / 3):
                sent = time.monotonic()
                try:
                    with suppress(TimeoutError):
                        self.call("POST", f"/v1/leases/{lease.id}/renew")
                        lease.ends_at = sent + ttl_seconds
                except Refused:
                    lease.ends_at = sent
                    return

        threading.Thread(target=renew, daemon=True).start()
        try:
            yield lease
        finally:
            done.set()
            # Without renewals the lease ends in any case.
            with suppress(Refused, TimeoutError):
                self.call("DELETE", f"/v1/leases/{lease.id}")

    @contextmanager
    def lock(self, name: str, value: str = "") -> Iterator[Lock]:
        """Joins the queue of a lock, waits until its key is the oldest, and leaves at the end of the block."""
        with self.lease() as lease:
            key = f"{name}/{lease.id}"
            token = self.call("POST", "/set", {"key": key, "value": value, "lease": lease.id})["revision"]
            for records in self.mirror(f"{name}/"):
                # After a pause of this program, the records can be older than the end of its lease.
                if key not in records or not lease.is_held():
                    raise NotHeld(f"the place in the queue of {name} is lost")
                queue = (record for record in records.values() if _is_in_queue(name, record))
                if token == min(record["create_revision"] for record in queue):
                    break
            yield Lock(lease, key, token)

    def guarded(self, lock: Lock, *operations: Json) -> None:
        """Runs the operations if the lock is still held when the cluster applies them, or raises NotHeld."""
        is_held = {"key": lock.key, "create_revision": lock.token}
        if not self.call("POST", "/v1/txn", {"compare": [is_held], "then": operations})["succeeded"]:
            raise NotHeld(f"{lock.key} is no longer held")

    @contextmanager
    def _attempt(self) -> Iterator[str]:
        """Yields a node. Suppresses a temporary failure, and makes that node the last choice."""
        node = self.nodes[0]
        try:
            yield node
        except (OSError, HTTPException) as error:
            if isinstance(error, HTTPError):
                self._has_answer = True
                if error.code < 500 and error.code != 429:
                    raise Refused(json.load(error)) from None
            elif isinstance(error, URLError) and isinstance(error.reason, ssl.SSLCertVerificationError):
                # The fault is that of one node, unless the first round over all nodes has found none to trust.
                if node in self._distrusted and not self._has_answer:
                    raise error.reason from None
                self._distrusted.add(node)
            self.nodes = sorted(self.nodes, key=lambda other: other == node)
            time.sleep(PAUSE_SECONDS)

    def _send(self, method: str, url: str, body: Json | None, headers: dict[str, str]) -> HTTPResponse:
        request = Request(url, json.dumps(body).encode() if body else None, headers, method=method)
        if token := os.environ.get("KVCTL_TOKEN"):
            request.add_header("Authorization", f"Bearer {token}")
        answer: HTTPResponse = urlopen(request, timeout=ATTEMPT_SECONDS, context=self._tls)
        self._has_answer = True
        return answer


def _is_in_queue(name: str, record: Json) -> bool:
    """Other keys can share the prefix of a lock. Clients of etcd write the id of their lease in shorter forms."""
    rest = record["key"].removeprefix(f"{name}/")
    return bool(re.fullmatch("-?[0-9a-f]+", rest)) and (len(rest) == 16 or "lease" in record)


def _events(lines: Iterable[bytes]) -> Iterator[dict[str, str]]:
    """Parses server-sent events: lines of `field: text`, and an empty line after each event."""
    fields: dict[str, str] = {}
    for line in lines:
        if line != b"\n":
            field, _, text = line.decode(errors="replace").removesuffix("\n").partition(": ")
            fields[field] = text
        elif "event" in fields:
            yield fields
            fields = {}
