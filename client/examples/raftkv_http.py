"""Calls with retries, mirrors, leases and locks, for programs that import this file.

New programs use the library of docs/applications/python.md instead.

It needs only the standard library. Keys must be text, and a record whose value is no text has `value_base64` in
place of `value`. It reads the variables KVCTL_ENDPOINTS, KVCTL_TOKEN, KVCTL_TOKEN_FILE, KVCTL_TLS_* and
KVCTL_TRUSTED_NETWORK.
"""

import ipaddress
import json
import logging
import os
import re
import signal
import socket
import ssl
import string
import sys
import threading
import time
import uuid
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.parse import quote, urlsplit
from urllib.request import Request, urlopen

Json = dict[str, Any]

LOCAL_NODES = "http://localhost:8080,http://localhost:8081,http://localhost:8082"
ATTEMPT_SECONDS = 3
CALL_SECONDS = 30
PAUSE_SECONDS = 0.1
TEMPORARY_CODES = ("no_leader", "overloaded", "outcome_unknown")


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
        self._causes: dict[str, str] = {}
        self._token = ""

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        """Tries the nodes in turn. All attempts have one Idempotency-Key, so a write is applied once.

        After a TimeoutError, a write may have been applied or not.
        """
        return self._call(method, path, body, ATTEMPT_SECONDS)

    def mirror(self, prefix: str) -> Iterator[dict[str, Json]]:
        """Yields the records below the prefix, by key: at first, and after each revision that changes them.

        After a failure it reads the present state from the next node, so it can skip states.
        """
        path = f"/v1/watch?prefix={quote(prefix)}&snapshot=true&progress_ms=1000"
        yielded, failures = None, 0
        while True:
            with self._attempt() as node, self._send("GET", node, path, None, {}, ATTEMPT_SECONDS) as stream:
                failures = 0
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
            if (failures := failures + 1) == len(self.nodes) + 1:
                logging.getLogger(__name__).warning("the mirror of %s waits for a node: %s", prefix, self._why())

    @contextmanager
    def lease(self, ttl_seconds: float = 10) -> Iterator[Lease]:
        """Grants a lease, renews it in a thread, and revokes it at the end of the block."""
        # The time to live counts from before each request, so the lease ends here before it ends in the cluster.
        sent = time.monotonic()
        # A silent node is given up early enough to renew the lease at another one.
        seconds = min(ATTEMPT_SECONDS, ttl_seconds / 5) if ttl_seconds > 0 else ATTEMPT_SECONDS
        lease = Lease(self._call("POST", "/v1/leases", {"ttl_seconds": ttl_seconds}, seconds)["id"], sent + ttl_seconds)
        done = threading.Event()

        def renew() -> None:
            while not done.wait(lease.ends_at - ttl_seconds * 2 / 3 - time.monotonic()):
                sent = time.monotonic()
                try:
                    with suppress(TimeoutError):
                        self._call("POST", f"/v1/leases/{lease.id}/renew", None, seconds)
                        lease.ends_at = sent + ttl_seconds
                except Refused:
                    lease.ends_at = sent
                    return

        threading.Thread(target=renew, daemon=True).start()
        try:
            with _exit_on_sigterm():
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

    def _call(self, method: str, path: str, body: Json | None, seconds: float) -> Json:
        headers = {} if method == "GET" else {"Idempotency-Key": str(uuid.uuid4()), "Idempotency-TTL": "600"}
        deadline = time.monotonic() + CALL_SECONDS
        while time.monotonic() < deadline:
            with self._attempt() as node, self._send(method, node, path, body, headers, seconds) as answer:
                document: Json = json.load(answer)
                # A listing that fails halfway can have the status 200.
                if "error" in document and "code" in document:
                    raise (
                        ConnectionError(document["error"]) if document["code"] in TEMPORARY_CODES else Refused(document)
                    )
                return document
        raise TimeoutError(f"no node has served {method} {path}: {self._why()}")

    def _why(self) -> str:
        return "; ".join(f"{node}: {self._causes.get(node, 'not tried')}" for node in self.nodes)

    @contextmanager
    def _attempt(self) -> Iterator[str]:
        """Yields a node. Suppresses a temporary failure, and makes that node the last choice."""
        node = self.nodes[0]
        try:
            yield node
        except (OSError, HTTPException) as error:
            cause = str(error)
            if isinstance(error, HTTPError):
                self._has_answer = True
                document = _error_of(error)
                if error.code < 500 and error.code != 429:
                    raise Refused(document) from None
                cause = document["error"]
            elif isinstance(error, URLError) and isinstance(error.reason, ssl.SSLCertVerificationError):
                # The fault is that of one node, unless the first round over all nodes has found none to trust.
                if node in self._distrusted and not self._has_answer:
                    raise error.reason from None
                self._distrusted.add(node)
            self._causes[node] = cause
            self.nodes = sorted(self.nodes, key=lambda other: other == node)
            time.sleep(PAUSE_SECONDS)

    def _send(
        self, method: str, node: str, path: str, body: Json | None, headers: dict[str, str], seconds: float
    ) -> HTTPResponse:
        url = node + quote(path, safe=string.punctuation)
        request = Request(url, json.dumps(body).encode() if body else None, headers, method=method)
        if token := self._current_token():
            _require_privacy(node)
            request.add_header("Authorization", f"Bearer {token}")
        answer: HTTPResponse = urlopen(request, timeout=seconds, context=self._tls)
        self._has_answer = True
        return answer

    def _current_token(self) -> str:
        """The last token stays in use while its file is replaced."""
        token = os.environ.get("KVCTL_TOKEN", "").strip()
        if not token and (file := os.environ.get("KVCTL_TOKEN_FILE")):
            with suppress(OSError):
                self._token = Path(file).read_text("utf-8-sig", "replace").strip() or self._token
            if not (token := self._token):
                raise ValueError("KVCTL_TOKEN_FILE does not name a readable file with a token")
        if not re.fullmatch("[!-~]*", token):
            raise ValueError("the token has invalid characters: use the output of `kvctl token issue`")
        return token


@contextmanager
def _exit_on_sigterm() -> Iterator[None]:
    """Lets SIGTERM end the main thread with an exception, which leaves its blocks. A program's own handler stays."""
    if threading.current_thread() is not threading.main_thread() or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        yield
        return

    def leave(number: int, _: object) -> None:
        # Other threads can keep the process alive, so it must still end by the signal.
        signal.signal(number, signal.SIG_DFL)
        threading.Thread(target=end_after_main_thread, args=[number]).start()
        sys.exit(128 + number)

    def end_after_main_thread(number: int) -> None:
        threading.main_thread().join(ATTEMPT_SECONDS)
        os.kill(os.getpid(), number)

    signal.signal(signal.SIGTERM, leave)
    try:
        yield
    finally:
        if signal.getsignal(signal.SIGTERM) is leave:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _error_of(answer: HTTPError) -> Json:
    """The answer of a proxy is not JSON."""
    with suppress(OSError, HTTPException, ValueError, KeyError, TypeError):
        document = json.load(answer)
        return {"error": document["error"], "code": document["code"]}
    return {"error": str(answer), "code": "bad_request"}


def _is_in_queue(name: str, record: Json) -> bool:
    """Other keys can share the prefix of a lock. Clients of etcd write the id of their lease in shorter forms."""
    rest = record["key"].removeprefix(f"{name}/")
    return bool(re.fullmatch("-?[0-9a-f]+", rest)) and (len(rest) == 16 or "lease" in record)


def _require_privacy(node: str) -> None:
    if node.startswith("https:") or os.environ.get("KVCTL_TRUSTED_NETWORK", "").lower() in ("true", "1"):
        return
    if not all(
        ipaddress.ip_address(found[4][0]).is_loopback for found in socket.getaddrinfo(urlsplit(node).hostname, 0)
    ):
        raise ValueError(
            f"the token was not sent, because it would leave this machine unencrypted. Use https:// for {node}, or, if "
            "nobody else can read this network, set KVCTL_TRUSTED_NETWORK=true"
        )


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
