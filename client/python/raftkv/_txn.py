"""The conditions, operations and results of transactions."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from ._keys import Data, Json, Keys, bounds, to_bytes, to_json
from ._records import Record, record_of

Relation = Literal["=", "!=", "<", ">"]


@dataclass(frozen=True, slots=True)
class Check:
    """A condition of a transaction. The relations are `=`, `!=`, `<` and `>`."""

    _json: Json

    @staticmethod
    def exists(keys: Keys) -> "Check":
        """The key exists."""
        return _check(keys, exists=True)

    @staticmethod
    def absent(keys: Keys) -> "Check":
        """No such key exists."""
        return _check(keys, exists=False)

    @staticmethod
    def value(keys: Keys, relation: Relation, value: Data) -> "Check":
        """Compares the value, byte by byte."""
        return _check(keys, relation=relation, **to_json({"value": to_bytes(value)}))

    @staticmethod
    def version(keys: Keys, relation: Relation, version: int) -> "Check":
        """Compares the number of writes since the key was created."""
        return _check(keys, relation=relation, version=version)

    @staticmethod
    def create_revision(keys: Keys, relation: Relation, revision: int) -> "Check":
        """Compares the revision that created the key. A missing key has 0."""
        return _check(keys, relation=relation, create_revision=revision)

    @staticmethod
    def mod_revision(keys: Keys, relation: Relation, revision: int) -> "Check":
        """Compares the revision that last changed the key. A missing key has 0."""
        return _check(keys, relation=relation, mod_revision=revision)


def _check(keys: Keys, **test: object) -> Check:
    return Check(to_json(bounds(keys)) | test)


@dataclass(frozen=True, slots=True)
class Op:
    """An operation of a transaction. A transaction can write each key only once."""

    _json: Json

    @staticmethod
    def put(
        key: Data, value: Data, *, ttl: float | None = None, lease: str | None = None, keep_lifetime: bool = False
    ) -> "Op":
        """Sets a key. The options are those of `Client.set`."""
        lifetime = {"ttl_seconds": ttl, "lease": lease, "keep_lifetime": keep_lifetime}
        return Op({"put": to_json(bounds(key) | {"value": to_bytes(value)}) | lifetime})

    @staticmethod
    def delete(keys: Keys) -> "Op":
        """Deletes a key or a range."""
        return Op({"delete": to_json(bounds(keys))})

    @staticmethod
    def increment(key: Data, by: int = 1) -> "Op":
        """Adds to the decimal number in a key. A missing key counts as 0."""
        return Op({"increment": to_json(bounds(key)) | {"by": by}})

    @staticmethod
    def get(keys: Keys, *, limit: int | None = None) -> "Op":
        """Reads a key or a range, with the changes of earlier operations."""
        return Op({"get": to_json(bounds(keys)) | {"limit": limit}})


@dataclass(frozen=True, slots=True)
class OpResult:
    """The result of an operation."""

    records: list[Record]
    """The records of a `get`."""
    count: int
    """The number of keys that a `delete` has deleted, or that the range of a `get` has."""
    value: int
    """The new number of an `increment`."""


@dataclass(frozen=True, slots=True)
class TxnResult:
    """The result of a transaction."""

    succeeded: bool
    """Whether all checks held."""
    revision: int
    results: list[OpResult]
    """One result for each operation that was run."""


def txn_json(when: Iterable[Check], then: Iterable[Op], otherwise: Iterable[Op]) -> Json:
    return {
        "compare": [check._json for check in when],
        "then": [op._json for op in then],
        "else": [op._json for op in otherwise],
    }


def writes(txn: Json) -> bool:
    return any("get" not in op for op in txn["then"] + txn["else"])


def op_result_of(document: Json) -> OpResult:
    (fields,) = document.values()
    records = [record_of(kv) for kv in fields.get("kvs", ())]
    return OpResult(records, fields.get("count", fields.get("deleted", 0)), fields.get("value", 0))
