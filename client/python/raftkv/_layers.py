"""A map that never changes, and shares most of its entries with the one that it was made from."""

from collections.abc import Iterable, Mapping
from typing import Generic, TypeVar

V = TypeVar("V")

GROWTH = 8
"""Each layer is more than this many times as large as the next newer one, so a million keys need at most seven."""


class Layers(Generic[V]):
    """The records of a mirror, as layers of changes, the newest one first. A key with `None` was deleted."""

    def __init__(self, layers: tuple[Mapping[str, V | None], ...] = ()) -> None:
        self._layers = layers
        self._all: dict[str, V] | None = None

    def get(self, key: str) -> V | None:
        for layer in self._layers:
            if key in layer:
                return layer[key]
        return None

    def changed(self, changes: Iterable[tuple[str, V | None]]) -> "Layers[V]":
        """Returns the state after these changes. On average, that copies a few dozen entries for each."""
        newest, older = dict(changes), self._layers
        while older and len(older[0]) <= len(newest) * GROWTH:
            newest, older = {**older[0], **newest}, older[1:]
        if not older:
            newest = {key: value for key, value in newest.items() if value is not None}
        return Layers((newest, *older))

    def all(self) -> dict[str, V]:
        """Returns all entries. The first call copies them."""
        if self._all is None:
            merged: dict[str, V | None] = {}
            for layer in reversed(self._layers):
                merged.update(layer)
            self._all = {key: value for key, value in merged.items() if value is not None}
        return self._all
