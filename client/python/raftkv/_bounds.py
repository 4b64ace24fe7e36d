"""The range of a mirror, and the refusal of a read outside of it."""

from collections.abc import Mapping

from ._keys import to_bytes, to_key


class Bounds:
    """The keys that a mirror and all of its views can know."""

    def __init__(self, fields: Mapping[str, bytes]) -> None:
        """`fields` select a prefix or a range, as in a request."""
        self._prefix, self._start, self._end = fields.get("prefix", b""), fields.get("from", b""), fields.get("to")

    def check(self, key: str) -> None:
        """Raises `ValueError` for a key outside of the range. With `KeyError`, `View.get` would call it missing."""
        data = to_bytes(key)
        if data.startswith(self._prefix) and self._start <= data and (self._end is None or data < self._end):
            return
        advice = f"pass a full key of the range that begins at {to_key(self._start)!r}"
        if self._prefix:
            advice = f"pass the full key, such as {to_key(self._prefix) + key!r}"
        raise ValueError(f"the key {key!r} is outside of the mirror's range: {advice}")
