"""Keys, values and ranges, and their form in requests and answers."""

import re
from base64 import b64decode, b64encode
from dataclasses import dataclass
from typing import Any

Data = str | bytes
Json = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Prefix:
    """All keys that begin with `prefix`."""

    prefix: Data


@dataclass(frozen=True, slots=True)
class Range:
    """The keys from `start` up to `end`, which is excluded. Without `end`, the range has all later keys."""

    start: Data
    end: Data | None = None


Keys = Data | Prefix | Range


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
    key = to_bytes(keys)
    if not key:
        raise ValueError('the key is empty: give a key, or Prefix("") for all keys')
    return {"key": key}


def below(prefix: Keys) -> dict[str, bytes]:
    """Like `bounds`, for calls in which text is a prefix."""
    return bounds(prefix if isinstance(prefix, Prefix | Range) else Prefix(prefix))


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
