"""What reads and watches return."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from ._bounds import Bounds
from ._keys import Json, from_json, to_bytes, to_json, to_key
from ._layers import Layers


@dataclass(frozen=True, slots=True)
class Record:
    """A key with its value."""

    key: str
    """The key. Bytes that are not UTF-8 appear as lone surrogates, as in file names. All calls accept this form."""
    value: bytes
    """The value. It is empty in a listing with `keys_only`."""
    create_revision: int
    mod_revision: int
    version: int
    """The number of writes since the key was created."""
    lease: str | None

    @property
    def key_bytes(self) -> bytes:
        """The key as it is stored."""
        return to_bytes(self.key)

    @property
    def text(self) -> str:
        """The value as UTF-8, with U+FFFD in place of invalid bytes."""
        return self.value.decode(errors="replace")

    def json(self) -> Any:
        """Returns the value as parsed JSON. Raises `ValueError` if it is something else."""
        try:
            return json.loads(self.value)
        except ValueError as error:
            raise ValueError(f"the value of {self.key!r} is not JSON: {error}") from None


@dataclass(frozen=True, slots=True)
class Listing:
    """The records of a range at one revision."""

    records: list[Record]
    revision: int


@dataclass(frozen=True, slots=True)
class Change:
    """An entry in the history of a key."""

    revision: int
    record: Record | None
    """The new record, or `None` if the key was deleted or has expired."""
    time: datetime | None
    author: str | None


@dataclass(frozen=True, slots=True)
class Event:
    """The change of one key."""

    key: str
    record: Record | None
    """The new record, or `None` if the key was deleted or has expired."""


@dataclass(frozen=True, slots=True)
class Batch:
    """All changes of the watched keys at one revision, such as those of a transaction."""

    revision: int
    events: list[Event]
    is_snapshot: bool
    """Whether the events are the whole state instead."""


@dataclass(frozen=True, slots=True)
class Token:
    """A fencing token: the key of a holder, and the revision that created it. Later holders have greater revisions."""

    key: str
    revision: int


@dataclass(frozen=True, slots=True)
class Leader:
    """The holder of a lock, or the leader of an election."""

    token: Token
    value: str
    """The value with which it has joined the queue, as UTF-8."""


@dataclass(frozen=True, slots=True)
class Undone:
    """The result of an undo, or of its dry run."""

    applied: bool
    to_revision: int
    until_revision: int
    revision: int
    """The revision of the store afterwards."""
    actions: dict[str, str]
    """For each key that differs: `restore`, `delete` or `none`, or if skipped `conflict`, `leased` or `expired`."""
    unrestored: list[str] = field(default_factory=list[str])
    """The keys that a client has changed and that are not put back. The undo has fully succeeded only without any."""
    revisions_written: str = ""
    """The revisions that the undo has written, if any. Pass them as `revisions` to take it back."""
    atomic: bool = True
    """Whether the undo fits into one transaction."""
    limited: bool = False
    """Whether the undo covers only the keys that this client may read and write."""


class View(Mapping[str, Record]):
    """The records of a mirror by key, in no particular order. It never changes, and has only whole transactions."""

    revision: int
    """The revision of the store that the view shows."""

    def __init__(self, records: Layers[Record], revision: int, bounds: Bounds | None = None) -> None:
        self._records, self.revision, self._bounds = records, revision, bounds

    def __getitem__(self, key: str) -> Record:
        key = to_key(key)
        if record := self._records.get(key):
            return record
        if self._bounds:
            self._bounds.check(key)
        raise KeyError(key)

    def __iter__(self) -> Iterator[str]:
        return iter(self._records.all())

    def __len__(self) -> int:
        return len(self._records.all())


def record_of(document: Json) -> Record:
    return Record(
        to_key(from_json(document, "key")),
        from_json(document, "value"),
        document["create_revision"],
        document["mod_revision"],
        document["version"],
        document.get("lease"),
    )


def change_of(key: bytes, document: Json) -> Change:
    revision, time = document["revision"], document.get("time")
    record = None if document["deleted"] else record_of(document | to_json({"key": key}) | {"mod_revision": revision})
    return Change(revision, record, datetime.fromisoformat(time) if time else None, document.get("author"))
