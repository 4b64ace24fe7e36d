"""Keys, values and ranges, and their form in requests and answers."""

import json
import re
from base64 import b64decode, b64encode
from dataclasses import dataclass
from typing import Any

Data = str | bytes
Json = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Key:
    """Exactly one key. Plain text means the same, but is refused where it may have been meant as a prefix."""

    key: Data


@dataclass(frozen=True, slots=True)
class Prefix:
    """All keys that begin with `prefix`."""

    prefix: Data


@dataclass(frozen=True, slots=True)
class Range:
    """The keys from `start` up to `end`, which is excluded. Without `end`, the range has all later keys."""

    start: Data
    end: Data | None = None


Selection = Key | Prefix | Range
Keys = Data | Selection


def to_bytes(data: Data) -> bytes:
    if isinstance(data, str):
        return data.encode(errors="surrogateescape")
    if isinstance(data, bytes):
        return data
    raise TypeError(f"keys and values must be str or bytes, not {type(data).__name__}: convert the argument")


def to_key(data: Data) -> str:
    """Returns a key in the form of `Record.key`."""
    return to_bytes(data).decode(errors="surrogateescape")


def bounds(keys: Keys) -> dict[str, bytes]:
    """Returns the parameters or fields that select the keys."""
    if isinstance(keys, Prefix):
        return {"prefix": to_bytes(keys.prefix)}
    if isinstance(keys, Range):
        return {"from": to_bytes(keys.start)} | ({} if keys.end is None else {"to": to_bytes(keys.end)})
    key = to_bytes(keys.key if isinstance(keys, Key) else keys)
    if not key:
        raise ValueError('the key is empty: give a key, or Prefix("") for all keys')
    return {"key": key}


def range_of(keys: Selection) -> dict[str, bytes]:
    """Like `bounds`, for the calls that read a range. They have no parameter for one key."""
    if not isinstance(keys, Selection):
        raise TypeError(_ambiguous(keys))
    fields = bounds(keys)
    return {"from": fields["key"], "to": fields["key"] + b"\0"} if "key" in fields else fields


def key_or_range(keys: Keys) -> dict[str, bytes]:
    """Like `bounds`, for the calls in which text that ends in a slash is probably meant as a prefix."""
    if not isinstance(keys, Selection) and to_bytes(keys).endswith(b"/"):
        raise ValueError(_ambiguous(keys))
    return bounds(keys)


def _ambiguous(text: Data) -> str:
    key = to_key(text)
    return f"{key!r} is ambiguous: write Prefix({key!r}) for all keys that begin with it, or Key({key!r}) for one key"


def check_start(fields: dict[str, bytes], *, all: bool) -> None:
    """Refuses to change a range with an empty start, which is what an unset variable leaves behind."""
    if fields.get("prefix", fields.get("from")) == b"" and all is not True:
        raise ValueError(
            "the prefix or the start of the range is empty, which selects all keys, or all up to the end of the range; "
            "nothing was changed. If you mean that, pass all=True"
        )


def deleted_by(keys: Keys, *, all: bool) -> dict[str, bytes]:
    """Like `key_or_range`, for a delete."""
    fields = key_or_range(keys)
    check_start(fields, all=all)
    # No key is empty, so these are the same keys. Unlike the field `all`, this form is also known to nodes of 0.8.
    if fields.get("prefix") == b"":
        return {"from": b"\0"}
    return fields | {"from": b"\0"} if fields.get("from") == b"" else fields


def json_value(value: object) -> str:
    # Other languages cannot parse NaN and Infinity.
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def to_json(fields: dict[str, bytes]) -> Json:
    document = {}
    for name, data in fields.items():
        text = data.decode(errors="surrogateescape")
        # JSON needs six bytes for a control character.
        if re.search("[\0-\x08\x0b\x0e-\x1f\udc80-\udcff]", text):
            name, text = f"{name}_base64", b64encode(data).decode()
        document[name] = text
    return document


def from_json(document: Json, name: str) -> bytes:
    text: str | None = document.get(name)
    return b64decode(document.get(f"{name}_base64", "")) if text is None else text.encode()
