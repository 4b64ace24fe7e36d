"""The calls of the client, for asyncio. The blocking client runs them in a thread."""

import asyncio
import re
import uuid
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Self, TypeVar

from ._errors import ConditionFailed, NotHeld
from ._keys import Data, Json, Keys, below, bounds, to_bytes, to_key
from ._lease import AsyncLease, grant
from ._lock import AsyncLock, Leader, hold, leader_of
from ._mirror import AsyncMirror
from ._records import Change, Listing, Record, Token, change_of, record_of
from ._settings import File, endpoints_of, login_of, positive_seconds, tls_of
from ._transport import Query, Request, Transport
from ._txn import Check, Op, TxnResult, op_result_of, txn_json, writes
from ._watch import AsyncWatch, batches

PAGE_KEYS = 1000
Opened = TypeVar("Opened", bound=AsyncLease | AsyncMirror | AsyncWatch)


class AsyncClient:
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
        tls_ca: File | None = None,
        tls_cert: File | None = None,
        tls_key: File | None = None,
    ) -> None:
        """`endpoints` are the URLs of the HTTP ports of all nodes. `timeout` limits each request with its retries.

        A missing argument comes from kvctl's variable, such as `KVCTL_ENDPOINTS` or `KVCTL_TOKEN_FILE`. The default
        endpoints are those of `raftkv dev`. A token file is read for each request.
        """
        nodes = endpoints_of(endpoints)
        tls = tls_of(nodes, tls_ca, tls_cert, tls_key)
        login = login_of(nodes, token, token_file, user, password)
        self._transport = Transport(nodes, tls, login, positive_seconds("timeout", timeout))
        self._open: set[AsyncLease | AsyncMirror | AsyncWatch] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends all leases, locks, watches and mirrors, and closes the connections."""
        self._transport.is_closing = True
        try:
            await asyncio.gather(*(each._close() for each in self._open))
        finally:
            await self._transport.close()

    async def get(
        self, key: Data, *, revision: int | None = None, ago: float | None = None, stale: bool = False
    ) -> Record | None:
        """Returns the record of a key, or `None`.

        `revision` or `ago` selects a past state. `stale` accepts the state of one node, which can be old.
        """
        start = bounds(to_bytes(key))["key"]
        query = {"from": start, "to": start + b"\0"} | _state(revision, ago, stale)
        kvs = (await self._read("/v1/kv", query))["kvs"]
        return record_of(kvs[0]) if kvs else None

    async def list(
        self,
        prefix: Keys,
        *,
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        revision: int | None = None,
        ago: float | None = None,
        stale: bool = False,
    ) -> Listing:
        """Returns the records of a prefix or `Range` in the order of their keys. A failure never returns a part."""
        query = below(prefix) | {"reverse": reverse, "keys_only": keys_only} | _state(revision, ago, stale)
        pages = [page async for page in self._pages("/v1/kv", "kvs", query, limit)]
        return Listing([record_of(kv) for page in pages for kv in page["kvs"]], pages[0]["revision"])

    async def scan(
        self, prefix: Keys, *, keys_only: bool = False, revision: int | None = None, ago: float | None = None
    ) -> AsyncGenerator[Record, None]:
        """Like `list`, with one page in memory at a time. All pages have one revision; a failure raises an error."""
        query = below(prefix) | {"keys_only": keys_only} | _state(revision, ago, False)
        async for page in self._pages("/v1/kv", "kvs", query, None):
            for kv in page["kvs"]:
                yield record_of(kv)

    async def count(self, prefix: Keys) -> int:
        """Returns the number of keys in a prefix or `Range`."""
        return int((await self._read("/v1/kv", below(prefix) | {"count_only": True}))["count"])

    async def history(self, key: Data, *, limit: int | None = None) -> AsyncGenerator[Change, None]:
        """Yields the changes of a key that history still has, newest first."""
        async for page in self._pages("/v1/history", "changes", bounds(key), limit):
            for change in page["changes"]:
                yield change_of(to_bytes(key), change)

    async def set(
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
        return (await self.transact(when=_unchanged(key, if_revision), then=[put], guard=guard)).revision

    async def delete(self, keys: Keys, *, if_revision: int | None = None, guard: Token | None = None) -> int:
        """Deletes a key, a `Prefix` or a `Range` atomically, and returns the number of deleted keys."""
        done = await self.transact(when=_unchanged(keys, if_revision), then=[Op.delete(keys)], guard=guard)
        return done.results[0].count

    async def increment(self, key: Data, by: int = 1, *, guard: Token | None = None) -> int:
        """Adds to the decimal number in a key, and returns the sum. A missing key counts as 0."""
        return (await self.transact(then=[Op.increment(key, by)], guard=guard)).results[0].value

    async def transact(
        self,
        *,
        when: Iterable[Check] = (),
        then: Iterable[Op] = (),
        otherwise: Iterable[Op] | None = None,
        guard: Token | None = None,
        idempotency_key: str | None = None,
    ) -> TxnResult:
        """Runs `then` atomically if all checks hold, and else `otherwise`.

        Without `otherwise`, a failed check raises `ConditionFailed`. For 24 hours, a repeated call with the same
        `idempotency_key` returns the first result, so it is safe even after `OutcomeUnknown`.
        """
        if idempotency_key is not None and not re.fullmatch("[!-~]{1,255}", idempotency_key):
            raise ValueError("an idempotency key must have 1 to 255 visible ASCII characters")
        body = txn_json(when, then, otherwise or ())
        key = (idempotency_key or uuid.uuid4().hex) if writes(body) else None
        if guard:
            body = {"compare": [Check.create_revision(guard.key, "=", guard.revision)._json], "then": [{"txn": body}]}
        request = Request("POST", "/v1/txn", {}, body, key, is_key_named=idempotency_key is not None)
        answer = branch = await self._transport.call(request)
        if guard:
            if not answer["succeeded"]:
                raise NotHeld(f"the lock with the token {guard.revision} is no longer held; nothing was changed")
            branch = answer["results"][0]["txn"]
        if not branch["succeeded"] and otherwise is None:
            raise ConditionFailed("the condition did not hold; nothing was changed", "revision_mismatch")
        return TxnResult(branch["succeeded"], answer["revision"], [op_result_of(each) for each in branch["results"]])

    @asynccontextmanager
    async def watch(
        self, keys: Keys, *, start_revision: int | None = None, snapshot: bool = False
    ) -> AsyncIterator[AsyncWatch]:
        """Watches a key, a `Prefix` or a `Range`, from the start of the block or from `start_revision` on.

        With `snapshot`, the first batch is the current state. The watch reconnects without a time limit. It raises
        `Compacted` if history no longer has changes that it has missed.
        """
        query = bounds(keys) | {"start_revision": start_revision, "snapshot": snapshot}
        stream = batches(self._transport, query, self._transport.timeout)
        async with self._closing(AsyncWatch(await anext(stream), stream)) as watch:
            yield watch

    @asynccontextmanager
    async def mirror(self, prefix: Keys) -> AsyncIterator[AsyncMirror]:
        """Reads a prefix or `Range` into memory, and keeps the copy up to date until the end of the block."""
        async with self._closing(AsyncMirror(self._transport, below(prefix))) as mirror:
            await mirror._wait_beyond(0)
            yield mirror

    @asynccontextmanager
    async def lease(self, ttl: float = 10) -> AsyncIterator[AsyncLease]:
        """Grants a lease and renews it. The end of the block revokes it, which deletes its keys."""
        async with self._closing(await grant(self._transport, positive_seconds("ttl", ttl))) as lease:
            yield lease

    @asynccontextmanager
    async def lock(
        self, name: Data, *, value: Data = "", ttl: float = 10, timeout: float | None = None
    ) -> AsyncIterator[AsyncLock]:
        """Waits for a lock in the order of arrival, and holds it until the end of the block.

        A crashed holder loses it after `ttl`. The wait raises `NotAcquired` after `timeout`, which can be 0, and
        `NotHeld` if the lease of this client is lost. Others see `value` in `leader`.
        """
        prefix = _queue(name)
        async with self.lease(ttl) as lease:
            key = prefix + lease.id
            lock = AsyncLock(Token(key, await self.set(key, value, lease=lease.id)), lease)
            async with self.mirror(prefix) as queue, hold(prefix, lock, queue, timeout):
                yield lock

    def campaign(
        self, name: Data, value: Data, *, ttl: float = 10, timeout: float | None = None
    ) -> AbstractAsyncContextManager[AsyncLock]:
        """Waits until this client leads an election, and resigns at the end of the block. It is a `lock`."""
        return self.lock(name, value=value, ttl=ttl, timeout=timeout)

    async def leader(self, name: Data) -> Leader | None:
        """Returns the leader of an election or the holder of a lock, or `None`."""
        prefix = _queue(name)
        return leader_of(prefix, (await self.list(prefix)).records)

    async def observe(self, name: Data) -> AsyncGenerator[Leader | None, None]:
        """Yields the result of `leader`, at first and whenever it changes. A slow reader skips leaders."""
        prefix = _queue(name)
        last: object = ...
        async with self.mirror(prefix) as queue:
            async for view in queue:
                if (leader := leader_of(prefix, view.values())) != last:
                    last = leader
                    yield leader

    @asynccontextmanager
    async def _closing(self, opened: Opened) -> AsyncIterator[Opened]:
        self._open.add(opened)
        try:
            yield opened
        finally:
            # The release of a lock continues after a cancellation, and `close` waits for it.
            ending = asyncio.create_task(opened._close())
            ending.add_done_callback(lambda _: self._open.remove(opened))
            await asyncio.shield(ending)

    async def _read(self, path: str, query: Query) -> Json:
        return await self._transport.call(Request("GET", path, query))

    async def _pages(self, path: str, field: str, query: Query, limit: int | None) -> AsyncIterator[Json]:
        if limit is not None and limit < 1:
            raise ValueError(f"limit must be at least 1, or None for no limit, not {limit}")
        cursor = None
        while limit != 0:
            size = min(limit or PAGE_KEYS, PAGE_KEYS)
            page = await self._read(path, {**query, "limit": size, "cursor": cursor})
            yield page
            if (cursor := page["cursor"]) is None:
                return
            limit = limit and limit - len(page[field])


def _state(revision: int | None, ago: float | None, stale: bool) -> Json:
    milliseconds = None if ago is None else f"{round(ago * 1000)}ms"
    return {"revision": revision, "ago": milliseconds, "consistency": "stale" if stale else None}


def _unchanged(keys: Keys, revision: int | None) -> Iterable[Check]:
    return () if revision is None else [Check.mod_revision(keys, "=", revision)]


def _queue(name: Data) -> str:
    if not name:
        raise ValueError("the name of the lock or election is empty")
    return f"{to_key(name)}/"
