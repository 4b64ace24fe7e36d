"""Client of raftkv. `Client` blocks, and `AsyncClient` has the same methods for asyncio."""

from ._blocking import Client, Lease, Lock, Mirror, Watch
from ._client import AsyncClient
from ._errors import (
    AccessDenied,
    Compacted,
    ConditionFailed,
    Error,
    NotAcquired,
    NotHeld,
    OutcomeUnknown,
    Refused,
    Unavailable,
)
from ._keys import Prefix, Range
from ._lease import AsyncLease
from ._lock import AsyncLock, Leader
from ._mirror import AsyncMirror, View
from ._records import Batch, Change, Event, Listing, Record, Token
from ._txn import Check, Op, OpResult, TxnResult
from ._watch import AsyncWatch

__all__ = [
    "Client", "AsyncClient", "Prefix", "Range", "Record", "Listing", "Change",
    "Check", "Op", "TxnResult", "OpResult",
    "Watch", "AsyncWatch", "Batch", "Event", "Mirror", "AsyncMirror", "View",
    "Lease", "AsyncLease", "Lock", "AsyncLock", "Token", "Leader",
    "Error", "Unavailable", "OutcomeUnknown", "Refused", "AccessDenied", "Compacted",
    "ConditionFailed", "NotHeld", "NotAcquired",
]  # fmt: skip
