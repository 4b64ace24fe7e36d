"""The conditions, operations and results of transactions."""

import re
import uuid
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from ._http import Request
from ._keys import Data, Json, Key, Keys, bounds, deleted_by, json_value, key_or_range, to_bytes, to_json
from ._records import Record, Token, record_of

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
    return Check(to_json(key_or_range(keys)) | test)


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
    def put_json(
        key: Data, value: object, *, ttl: float | None = None, lease: str | None = None, keep_lifetime: bool = False
    ) -> "Op":
        """Sets a key to a value as JSON."""
        return Op.put(key, json_value(value), ttl=ttl, lease=lease, keep_lifetime=keep_lifetime)

    @staticmethod
    def delete(keys: Keys, *, all: bool = False) -> "Op":
        """Deletes a key or a range. A range whose prefix or start is empty needs `all`."""
        return Op({"delete": to_json(deleted_by(keys, all=all))})

    @staticmethod
    def increment(key: Data, by: int = 1) -> "Op":
        """Adds to the decimal number in a key. A missing key counts as 0."""
        return Op({"increment": to_json(bounds(key)) | {"by": by}})

    @staticmethod
    def get(keys: Keys, *, limit: int | None = None) -> "Op":
        """Reads a key or a range, with the changes of earlier operations."""
        return Op({"get": to_json(key_or_range(keys)) | {"limit": limit}})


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


def txn_request(
    when: Iterable[Check],
    then: Iterable[Op],
    otherwise: Iterable[Op],
    guard: Token | None = None,
    idempotency_key: str | None = None,
) -> Request:
    """With a guard, the transaction is nested in one that checks the key of the lock."""
    if idempotency_key is not None and not re.fullmatch("[!-~]{1,255}", idempotency_key):
        raise ValueError("an idempotency key must have 1 to 255 visible ASCII characters")
    if guard is not None and not (hasattr(guard, "key") and hasattr(guard, "revision")):
        raise TypeError(f"guard must be a Token, not {type(guard).__name__}: pass lock.token")
    body = {
        "compare": [_json_of("when", check, Check) for check in when],
        "then": [_json_of("then", op, Op) for op in then],
        "else": [_json_of("otherwise", op, Op) for op in otherwise],
    }
    writes = any("get" not in op for op in body["then"] + body["else"])
    key = (idempotency_key or uuid.uuid4().hex) if writes else None
    if guard:
        body = {"compare": [Check.create_revision(Key(guard.key), "=", guard.revision)._json], "then": [{"txn": body}]}
    return Request("POST", "/v1/txn", {}, body, key, is_key_named=idempotency_key is not None)


def _json_of(argument: str, item: object, kind: type[Check] | type[Op]) -> Json:
    if isinstance(item, kind):
        return item._json
    example = 'Check.value(key, "=", value)' if kind is Check else "Op.put(key, value)"
    raise TypeError(f"each item of {argument} must be like {example}, not {type(item).__name__}")


def op_result_of(document: Json) -> OpResult:
    (fields,) = document.values()
    records = [record_of(kv) for kv in fields.get("kvs", ())]
    return OpResult(records, fields.get("count", fields.get("deleted", 0)), fields.get("value", 0))
