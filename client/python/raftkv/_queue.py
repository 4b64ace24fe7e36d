"""The order in the queue of a lock, which consists of the keys `NAME/LEASE` in the order of their creation."""

import bisect
import re
from collections.abc import Callable, Iterable

from ._keys import Data, to_key
from ._records import Leader, Record, Token


def prefix_of(name: Data) -> str:
    if not name:
        raise ValueError("the name of the lock or election is empty")
    return f"{to_key(name)}/"


def token_of(record: Record) -> Token:
    return Token(record.key, record.create_revision)


def leader_of(prefix: str, records: Iterable[Record]) -> Leader | None:
    queue = (record for record in records if _is_in_queue(prefix, record))
    first = min(queue, key=lambda record: _position(token_of(record)), default=None)
    return Leader(token_of(first), first.text) if first else None


def _position(token: Token) -> tuple[int, str]:
    return token.revision, token.key


def _is_in_queue(prefix: str, record: Record) -> bool:
    """Other keys can share the prefix. Clients of etcd write their lease as a hexadecimal or decimal number."""
    name = record.key.removeprefix(prefix)
    if re.fullmatch("[0-9a-f]{16}", name):
        return True
    if record.lease is None:
        return False
    number = int.from_bytes(bytes.fromhex(record.lease), signed=True)
    return name.lstrip("0") in (f"{number:x}", str(number))


class Queue:
    """What the waiters of one client for one lock share. `join` and `leave` need the mutex of the transport."""

    def __init__(self, prefix: str) -> None:
        self.prefix = prefix
        self._waiters: list[tuple[int, str]] = []
        self._wake: dict[tuple[int, str], Callable[[], None]] = {}
        self._listed: list[Token] = []

    def is_empty(self) -> bool:
        return not self._waiters

    def join(self, token: Token, wake: Callable[[], None]) -> None:
        self._wake[_position(token)] = wake
        bisect.insort(self._waiters, _position(token))

    def leave(self, token: Token) -> None:
        """Wakes the waiter that is now the first of this client."""
        if self._wake.pop(_position(token), None):
            del self._waiters[bisect.bisect_left(self._waiters, _position(token))]
            if self._waiters:
                self._wake[self._waiters[0]]()

    def is_first_of_client(self, token: Token) -> bool:
        return self._waiters[:1] == [_position(token)]

    def remember(self, records: Iterable[Record]) -> list[Token]:
        """Keeps a listing of the prefix for the later waiters, and returns the keys of its queue in their order."""
        listed = sorted((token_of(record) for record in records if _is_in_queue(self.prefix, record)), key=_position)
        self._listed = listed
        return listed

    def once_ahead_of(self, token: Token) -> list[Token] | None:
        """Returns all keys that can still be ahead of the token, or `None` if that takes a new listing.

        New keys join at the end, so any listing that has the token also has each key that is ahead of it now.
        """
        listed = self._listed
        index = bisect.bisect_left(listed, _position(token), key=_position)
        return listed[:index] if listed[index : index + 1] == [token] else None

    def forget_ahead_of(self, holder: Token) -> None:
        listed = self._listed
        index = bisect.bisect_left(listed, _position(holder), key=_position)
        if listed[index : index + 1] == [holder]:
            self._listed = listed[index:]
