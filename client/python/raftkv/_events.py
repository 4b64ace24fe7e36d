"""The server-sent events of a watch, without any I/O."""

import json
from collections.abc import Iterator

from ._errors import AccessDenied
from ._http import Failure, failure_of
from ._keys import from_json, to_key
from ._records import Batch, Event, record_of


class BatchReader:
    """Groups events into batches. Only the last event of a revision or snapshot has an id."""

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._events: list[Event] = []

    def feed(self, data: bytes) -> Iterator[tuple[str, Batch]]:
        """Yields the batches that these bytes complete, each with the id from which a watch continues after it."""
        self._pieces.append(data)
        # A large value arrives in many pieces, and each search would copy all of them.
        if b"\n" not in data:
            return
        *blocks, rest = b"".join(self._pieces).split(b"\n\n")
        self._pieces = [rest]
        for block in blocks:
            lines = (line.partition(": ") for line in block.decode().split("\n"))
            fields = {name: value for name, _, value in lines}
            if "event" not in fields:
                continue
            name, document = fields["event"], json.loads(fields["data"])
            if name == "error":
                error = failure_of(document)
                # The files may have new credentials by now. If not, the next attempt is refused.
                raise Failure(str(error), error.code) if isinstance(error, AccessDenied) else error
            if name in ("put", "delete"):
                record = record_of(document) if name == "put" else None
                self._events.append(Event(to_key(from_json(document, "key")), record))
            if "id" in fields:
                events, self._events = self._events, []
                yield fields["id"], Batch(int(fields["id"].rpartition(".")[2]), events, name == "snapshot_end")
