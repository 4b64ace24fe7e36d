"""Client of raftkv. `Client` blocks, and `AsyncClient` has the same methods for asyncio."""

from ._asyncio.client import AsyncClient
from ._asyncio.lease import AsyncLease
from ._asyncio.lock import AsyncLock
from ._asyncio.mirror import AsyncMirror
from ._asyncio.registration import AsyncRegistration
from ._asyncio.watch import AsyncWatch
from ._blocking.client import Client
from ._blocking.lease import Lease
from ._blocking.lock import Lock
from ._blocking.mirror import Mirror
from ._blocking.registration import Registration
from ._blocking.watch import Watch
from ._errors import (
    AccessDenied,
    Closed,
    Compacted,
    ConditionFailed,
    Error,
    NotAcquired,
    NotHeld,
    OutcomeUnknown,
    Refused,
    Unavailable,
)
from ._keys import Key, Prefix, Range
from ._records import Batch, Change, Event, Leader, Listing, Record, Token, Undone, View
from ._txn import Check, Op, OpResult, TxnResult

__all__ = [
    "Client", "AsyncClient", "Key", "Prefix", "Range", "Record", "Listing", "Change", "Undone",
    "Check", "Op", "TxnResult", "OpResult",
    "Watch", "AsyncWatch", "Batch", "Event", "Mirror", "AsyncMirror", "View",
    "Registration", "AsyncRegistration", "Lease", "AsyncLease", "Lock", "AsyncLock", "Token", "Leader",
    "Error", "Unavailable", "OutcomeUnknown", "Refused", "AccessDenied", "Compacted",
    "ConditionFailed", "NotHeld", "NotAcquired", "Closed",
]  # fmt: skip
