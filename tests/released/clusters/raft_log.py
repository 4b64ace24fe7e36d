"""Reads the Raft log of a data directory, to show what a recording contains.

server/log/src/format.rs describes the segments, and server/log/src/membership/mod.rs the configuration entries.
"""

import io
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

SECTOR_BYTES = 512
BATCH_HEADER = struct.Struct("<16xQ8xII24xQ8x")  # number, length of the body, number of records, commit index
RECORD_HEADER = struct.Struct("<BBBxI")  # version, kind, flags, length
CONFIGURATION, TRUNCATION = 3, 4
HAS_ID, HAS_LOG_TIME, HAS_SESSION = 1, 2, 4


@dataclass(frozen=True)
class Entry:
    term: int
    index: int
    kind: int
    payload: bytes


@dataclass(frozen=True)
class Batch:
    # A segment can begin with copies of the last batches of the previous one, which keep their numbers.
    number: int
    records: list[Entry]
    commit_index: int


@dataclass(frozen=True)
class Configuration:
    index: int
    cluster_version: int
    cluster_id: bytes
    is_joint: bool


@dataclass(frozen=True)
class Log:
    entries: list[Entry]
    commit_index: int

    @property
    def last_index(self) -> int:
        return self.entries[-1].index

    @property
    def configuration(self) -> Configuration:
        """The latest configuration, whether or not it is committed."""
        return decode_configuration([entry for entry in self.entries if entry.kind == CONFIGURATION][-1])

    def index_of(self, text: str) -> int | None:
        """Returns the index of the first entry that contains the text."""
        return next((entry.index for entry in self.entries if text.encode() in entry.payload), None)


def read_log(directory: Path) -> Log:
    """Reads a log that has no recycled segment. It verifies no checksum: the server that opens the recording does."""
    segments = [path.read_bytes() for path in sorted(directory.glob("*.raftlog"))]
    batches = {batch.number: batch for segment in segments for batch in decode_batches(segment)}
    entries: list[Entry] = []
    for batch in batches.values():
        for record in batch.records:
            if record.kind == TRUNCATION:
                entries = [entry for entry in entries if entry.index <= record.index]
            else:
                entries.append(record)
    return Log(entries, batches[max(batches)].commit_index)


def decode_batches(segment: bytes) -> Iterator[Batch]:
    at = SECTOR_BYTES
    while segment.startswith(b"RKVB", at):
        number, length, count, commit_index = BATCH_HEADER.unpack_from(segment, at)
        at += BATCH_HEADER.size
        yield Batch(number, list(decode_records(segment[at : at + length], count)), commit_index)
        at += length
        at += -at % SECTOR_BYTES


def decode_records(body: bytes, count: int) -> Iterator[Entry]:
    term = index = at = 0
    for _ in range(count):
        version, kind, flags, length = RECORD_HEADER.unpack_from(body, at)
        if version != 2:
            raise ValueError(f"a record has version {version}")
        start = at + RECORD_HEADER.size
        term, index = struct.unpack_from("<QQ", body, start) if flags & HAS_ID else (term, index + 1)
        start += sum(size for flag, size in [(HAS_ID, 16), (HAS_LOG_TIME, 8), (HAS_SESSION, 24)] if flags & flag)
        at += length
        yield Entry(term, index, kind, body[start:at])


def configuration_header(cluster_version: int) -> bytes:
    """Returns the bytes that precede the cluster id in a configuration entry."""
    return bytes([0, 2] if cluster_version == 1 else [0, 3, cluster_version])


def decode_configuration(entry: Entry) -> Configuration:
    # The first format has no header, and ends after the members. Commit 57e2480 writes it whenever it suffices.
    has_header = entry.payload[0] == 0
    version = entry.payload[2] if entry.payload.startswith(b"\0\3") else 1
    header = configuration_header(version) if has_header else b""
    if not entry.payload.startswith(header):
        raise ValueError(f"entry {entry.index} has an unknown format")
    fields = io.BytesIO(entry.payload[len(header) :])

    def number() -> int:
        (byte,) = fields.read(1)
        return byte if byte < 0x80 else byte & 0x7F | number() << 7

    def skip_text() -> None:
        fields.read(number())

    number()
    cluster_id = fields.getvalue()[: fields.tell()]
    if not has_header:
        return Configuration(entry.index, version, cluster_id, is_joint=False)
    number()  # history epoch
    for _ in range(number()):
        skip_text()  # name
        number()  # identity
        skip_text()  # address
        if number():
            skip_text()  # HTTP address
        number()  # whether it votes
    return Configuration(entry.index, version, cluster_id, is_joint=number() == 1)
