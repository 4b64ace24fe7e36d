# Generated from _asyncio/client.py by generate_blocking.py. Edit that file instead.
"""The calls of the client."""

import math
import os
from collections.abc import Generator, Iterable, Sequence
from typing import Any, Self

from .._errors import Closed, ConditionFailed, NotHeld
from .._http import Query, Request
from .._keys import (
    Data,
    Json,
    Key,
    Keys,
    Prefix,
    Selection,
    bounds,
    check_start,
    json_value,
    key_or_range,
    range_of,
    to_bytes,
)
from .._queue import leader_of, prefix_of
from .._records import Change, Leader, Listing, Record, Token, Undone, change_of, record_of
from .._settings import Settings, are_defaults, endpoints_of, login_of, positive_seconds, tls_of, trusts_network
from .._tls import File
from .._txn import Check, Op, TxnResult, op_result_of, txn_request
from . import runtime
from .block import Block, Closing
from .lease import Lease, grant
from .lock import Lock, acquire
from .mirror import Mirror, open_mirror
from .registration import Registration, open_registration
from .transport import Transport
from .undo import revisions_of, run_undo
from .watch import Watch, open_watch


class Client(Closing):
    """A client of one cluster. It connects on demand, and is a context manager. All durations are seconds."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        timeout: float = 10,
        token: str | None = None,
        token_file: File | None = None,
        user: str | None = None,
        password: str | None = None,
        trusted_network: bool | None = None,
        tls_ca: File | None = None,
        tls_cert: File | None = None,
        tls_key: File | None = None,
    ) -> None:
        """`endpoints` are URLs of HTTP ports: one for each node, or one that leads to all of them.

        `timeout` limits each request with its retries. A missing argument comes from kvctl's variable, such as
        `KVCTL_ENDPOINTS` or `KVCTL_TOKEN_FILE`. The default endpoints are those of `raftkv dev`. The token file and the
        files for TLS can be replaced while the program runs. With `trusted_network`, the token or password is sent to
        other machines even without TLS.
        """
        urls = endpoints_of(endpoints, has_tls_files=bool(tls_ca or tls_cert))
        tls = tls_of(urls, tls_ca, tls_cert, tls_key)
        login = login_of(token, token_file, user, password)
        timeout = positive_seconds("timeout", timeout)
        self._begin(Settings(urls, tls, login, timeout, trusts_network(trusted_network), are_defaults(endpoints)))

    @classmethod
    def _without_variables(cls, url: str) -> Self:
        client = cls.__new__(cls)
        client._begin(Settings([url], tls=None, login=None, timeout=10))
        return client

    def _begin(self, settings: Settings) -> None:
        self._settings = settings
        self._transports: dict[int, Transport] = {}
        self._is_closed = False

    def close(self) -> None:
        """Ends all registrations, leases, locks, watches and mirrors, and closes the connections."""
        self._is_closed = True
        if transport := self._transports.get(os.getpid()):
            transport.close()

    def get(
        self, key: Data, *, revision: int | None = None, ago: float | None = None, stale: bool = False
    ) -> Record | None:
        """Returns the record of a key, or `None`.

        `revision` or `ago` selects a past state. `stale` accepts the state of one node, which can be old.
        """
        query = range_of(Key(key)) | _state(revision, ago, stale)
        kvs = (self._read("/v1/kv", query))["kvs"]
        return record_of(kvs[0]) if kvs else None

    def get_json(self, key: Data, default: Any = None) -> Any:
        """Returns the value of a key as parsed JSON, or `default` if the key is missing."""
        record = self.get(key)
        return record.json() if record else default

    def list(
        self,
        prefix: Selection,
        *,
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        revision: int | None = None,
        ago: float | None = None,
        stale: bool = False,
    ) -> Listing:
        """Returns the records of a `Prefix` or `Range` in the order of their keys. A failure returns no part."""
        query = range_of(prefix) | {"reverse": reverse, "keys_only": keys_only} | _state(revision, ago, stale)
        pages = [page for page in self._transport().pages("/v1/kv", "kvs", query, limit)]
        return Listing([record_of(kv) for page in pages for kv in page["kvs"]], pages[0]["revision"])

    def scan(
        self, prefix: Selection, *, keys_only: bool = False, revision: int | None = None, ago: float | None = None
    ) -> Generator[Record, None, None]:
        """Like `list`, with one page in memory at a time. All pages have one revision; a failure raises an error."""
        query = range_of(prefix) | {"keys_only": keys_only} | _state(revision, ago, False)
        for page in self._transport().pages("/v1/kv", "kvs", query):
            for kv in page["kvs"]:
                yield record_of(kv)

    def count(self, prefix: Selection) -> int:
        """Returns the number of keys in a `Prefix` or `Range`."""
        return int((self._read("/v1/kv", range_of(prefix) | {"count_only": True}))["count"])

    def history(self, key: Data, *, limit: int | None = None) -> Generator[Change, None, None]:
        """Yields the changes of a key that history still has, newest first."""
        for page in self._transport().pages("/v1/history", "changes", bounds(key), limit):
            for change in page["changes"]:
                yield change_of(to_bytes(key), change)

    def set(
        self,
        key: Data,
        value: Data,
        *,
        ttl: float | None = None,
        lease: str | None = None,
        keep_lifetime: bool = False,
        if_revision: int | None = None,
        guard: Token | None = None,
    ) -> int:
        """Sets a key, and returns the new revision.

        The key ends after `ttl` or with `lease`. A write removes both, unless it has `keep_lifetime`.
        `if_revision` raises `ConditionFailed` unless it is the key's `mod_revision`; 0 requires a missing key.
        `guard` raises `NotHeld` unless the lock of this token is still held.
        """
        put = Op.put(key, value, ttl=ttl, lease=lease, keep_lifetime=keep_lifetime)
        return (self.transact(when=_unchanged(Key(key), if_revision), then=[put], guard=guard)).revision

    def set_json(
        self,
        key: Data,
        value: object,
        *,
        ttl: float | None = None,
        lease: str | None = None,
        keep_lifetime: bool = False,
        if_revision: int | None = None,
        guard: Token | None = None,
    ) -> int:
        """Like `set`, and stores the value as JSON."""
        text = json_value(value)
        return self.set(
            key, text, ttl=ttl, lease=lease, keep_lifetime=keep_lifetime, if_revision=if_revision, guard=guard
        )

    def delete(
        self, keys: Keys, *, all: bool = False, if_revision: int | None = None, guard: Token | None = None
    ) -> int:
        """Deletes a key, a `Prefix` or a `Range` atomically, and returns the number of deleted keys.

        A range whose prefix or start is empty needs `all`.
        """
        done = self.transact(when=_unchanged(keys, if_revision), then=[Op.delete(keys, all=all)], guard=guard)
        return done.results[0].count

    def increment(self, key: Data, by: int = 1, *, guard: Token | None = None) -> int:
        """Adds to the decimal number in a key, and returns the sum. A missing key counts as 0."""
        return (self.transact(then=[Op.increment(key, by)], guard=guard)).results[0].value

    def transact(
        self,
        *,
        when: Iterable[Check] = (),
        then: Iterable[Op] = (),
        otherwise: Iterable[Op] | None = None,
        guard: Token | None = None,
        idempotency_key: str | None = None,
    ) -> TxnResult:
        """Runs `then` atomically if all checks hold, and else `otherwise`.

        Without `otherwise`, a failed check raises `ConditionFailed`. For up to 24 hours, a repeated call with the same
        `idempotency_key` returns the first result, so it is safe even after `OutcomeUnknown`.
        """
        request = txn_request(when, then, otherwise or (), guard, idempotency_key)
        answer = branch = self._transport().call(request)
        if guard:
            if not answer["succeeded"]:
                raise NotHeld(f"the lock with the token {guard.revision} is no longer held; nothing was changed")
            branch = answer["results"][0]["txn"]
        if not branch["succeeded"] and otherwise is None:
            raise ConditionFailed("the condition did not hold; nothing was changed", "revision_mismatch")
        return TxnResult(branch["succeeded"], answer["revision"], [op_result_of(each) for each in branch["results"]])

    def undo(
        self,
        keys: Keys | None = None,
        *,
        revisions: int | str | None = None,
        to_revision: int | None = None,
        ago: float | None = None,
        until_revision: int | None = None,
        apply: bool = False,
        force: bool = False,
        all: bool = False,
    ) -> Undone:
        """Takes back the changes of `revisions`, such as `42` or `"7,9-12"`. It is a dry run without `apply`.

        With `to_revision` or `ago` instead, it puts a key or a `Prefix` back to that state; an empty prefix then needs
        `all`. With only a key, it takes back the last write that has changed it. A `Range` must cover exactly one key.

        Keys that have changed again since are skipped, unless the call has `force`, so check `unrestored` in the
        result. An undo that stops halfway raises `OutcomeUnknown`.
        """
        fields, transport = {} if keys is None else key_or_range(keys), self._transport()
        if "from" in fields:
            if fields.get("to") != fields["from"] + b"\0":
                raise TypeError("an undo takes a key or a Prefix, not a Range of several keys")
            fields = {"key": fields["from"]}
        options = {"apply": apply, "force": force}
        if revisions is not None:
            if (to_revision, ago, until_revision) != (None, None, None):
                raise ValueError("give either revisions, or to_revision, ago and until_revision")
            return run_undo(transport, fields, {"revisions": str(revisions)}, options)
        if apply:
            check_start(fields, all=all)
        if apply and fields.get("prefix") == b"":
            options["all"] = True
        start = {"from_revision": to_revision, "ago": _state(None, ago, False)["ago"]}
        return run_undo(transport, fields, revisions_of(transport, fields, start, until_revision), options)

    def watch(self, keys: Keys, *, start_revision: int | None = None, snapshot: bool = False) -> Block[Watch]:
        """Watches a key, a `Prefix` or a `Range`, from the start of the block or from `start_revision` on.

        With `snapshot`, the first batch is the current state. The watch reconnects without a time limit. It raises
        `Compacted` if history no longer has changes that it has missed.
        """
        query = key_or_range(keys) | {"start_revision": start_revision, "snapshot": snapshot}
        return Block(lambda: open_watch(self._transport(), query))

    def mirror(self, prefix: Selection) -> runtime.Opening[Mirror]:
        """Reads a `Prefix` or `Range` into memory, and keeps the copy up to date until it or the client is closed.

        Used as a context manager, the mirror is closed at the end of the block.
        """
        query = range_of(prefix)
        return runtime.opening(lambda: open_mirror(self._transport, query))

    def register(self, key: Data, value: Data, *, ttl: float = 10) -> runtime.Opening[Registration]:
        """Sets a key, and keeps it alive until the registration or the client is closed.

        After a crash, the key expires within `ttl`. It stays through an outage of the cluster, and is put back if it is
        deleted or expires. The client must be allowed to read and to write it. Used as a context manager, the
        registration is closed at the end of the block.
        """
        positive_seconds("ttl", ttl)
        return runtime.opening(lambda: open_registration(self._transport(), key, value, ttl))

    def lease(self, ttl: float = 10) -> Block[Lease]:
        """Grants a lease and renews it. The end of the block revokes it, which deletes its keys."""
        positive_seconds("ttl", ttl)
        return Block(lambda: grant(self._transport(), ttl))

    def lock(self, name: Data, *, value: Data = "", ttl: float = 10, timeout: float | None = None) -> Block[Lock]:
        """Waits for a lock in the order of arrival, and holds it until the end of the block.

        A crashed holder loses it after `ttl`. The wait raises `NotAcquired` after `timeout`, which can be 0, and
        `NotHeld` if the lease of this client is lost. Others see `value` in `leader`.
        """
        prefix = prefix_of(name)
        positive_seconds("ttl", ttl)
        return Block(lambda: acquire(self._transport(), prefix, value, ttl, timeout))

    def campaign(self, name: Data, value: Data, *, ttl: float = 10, timeout: float | None = None) -> Block[Lock]:
        """Waits until this client leads an election, and resigns at the end of the block. It is a `lock`."""
        return self.lock(name, value=value, ttl=ttl, timeout=timeout)

    def leader(self, name: Data) -> Leader | None:
        """Returns the leader of an election or the holder of a lock, or `None`."""
        prefix = prefix_of(name)
        return leader_of(prefix, (self.list(Prefix(prefix))).records)

    def observe(self, name: Data) -> Generator[Leader | None, None, None]:
        """Yields the result of `leader`, at first and whenever it changes. A slow reader skips leaders."""
        prefix = prefix_of(name)
        last: object = ...
        with self.mirror(Prefix(prefix)) as queue:
            for view in queue:
                if (leader := leader_of(prefix, view.values())) != last:
                    last = leader
                    yield leader

    def _transport(self) -> Transport:
        """Returns the connections of this process. They are made on first use, and so again after a fork."""
        process = os.getpid()
        if process not in self._transports and not self._is_closed:
            self._transports.setdefault(process, Transport(self._settings))
            # The id of an ancestor that has ended can be given to a child of this process.
            for other in self._transports.copy().keys() - {process}:
                self._transports.pop(other, None)
        if self._is_closed:
            raise Closed("the client is closed")
        return self._transports[process]

    def _read(self, path: str, query: Query) -> Json:
        return self._transport().call(Request("GET", path, query))


def _state(revision: int | None, ago: float | None, stale: bool) -> Json:
    if ago is not None and not math.isfinite(ago):
        raise ValueError(f"ago must be a finite number of seconds, not {ago}")
    milliseconds = None if ago is None else f"{round(ago * 1000)}ms"
    return {"revision": revision, "ago": milliseconds, "consistency": "stale" if stale else None}


def _unchanged(keys: Keys, revision: int | None) -> Iterable[Check]:
    return () if revision is None else [Check.mod_revision(keys, "=", revision)]
