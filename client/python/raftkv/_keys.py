"""Keys, values and ranges, and their form in requests and answers."""

import inspect
import json
import re
import warnings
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
    """Like `bounds`, for the calls that take plain text for a prefix."""
    if isinstance(prefix, Prefix | Range):
        return bounds(prefix)
    selected = bounds(Prefix(prefix))
    _deprecate(f"plain text as a prefix is deprecated: write Prefix({prefix!r})")
    return selected


def key_or_range(keys: Keys) -> dict[str, bytes]:
    """Like `bounds`, for the calls in which text that looks like a prefix is probably meant as one."""
    selected = bounds(keys)
    if selected.get("key", b"").endswith(b"/"):
        key = to_key(selected["key"])
        end = key + "\0"
        _deprecate(
            f"{key!r} is one key here: write Prefix({key!r}) for all keys below it, "
            f"or Range({key!r}, {end!r}) for only this key"
        )
    return selected


def _deprecate(message: str) -> None:
    """Attributes the warning to the caller of the library, because Python's filters go by that module."""
    frame, level = inspect.currentframe(), 1
    while frame and frame.f_globals.get("__name__", "").startswith("raftkv."):
        frame, level = frame.f_back, level + 1
    warnings.warn(message, DeprecationWarning, stacklevel=level)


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
