"""The range of a mirror, and the warning about a read outside of it."""

from collections.abc import Mapping

from ._errors import log
from ._keys import to_bytes, to_key


class Bounds:
    """The keys that a mirror and all of its views can know."""

    def __init__(self, fields: Mapping[str, bytes]) -> None:
        """`fields` select a prefix or a range, as in a request."""
        self._prefix, self._start, self._end = fields.get("prefix", b""), fields.get("from", b""), fields.get("to")
        self._has_warned = False

    def note_missing(self, key: str) -> None:
        """Warns of the first key that is missing only because it lies outside of the range."""
        data = to_bytes(key)
        is_inside = data.startswith(self._prefix) and self._start <= data and (self._end is None or data < self._end)
        if is_inside or self._has_warned:
            return
        self._has_warned = True
        advice = f"pass a full key of the range that begins at {to_key(self._start)!r}"
        if self._prefix:
            advice = f"pass the full key, such as {to_key(self._prefix) + key!r}"
        log.warning("the key %r is outside of the mirror's range, so it is always missing; %s", key, advice)
