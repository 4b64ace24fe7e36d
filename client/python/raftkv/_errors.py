"""The errors of calls. An invalid argument that the library notices raises `ValueError` or `TypeError` instead."""

import logging

log = logging.getLogger("raftkv")


class Error(Exception):
    """The base of all errors of a call."""

    code: str | None
    """The error code of the HTTP API, or `None` if no node has sent one."""
    maybe_applied: bool = False
    """Whether the write may have been applied. Only `OutcomeUnknown` has `True`."""

    def __init__(self, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.code = code


class Unavailable(Error):
    """No node has served the call within its time-out. The message has the cause for each node."""


class OutcomeUnknown(Error):
    """A write was sent, and no answer has told its outcome. It may have been applied, or may still be."""

    maybe_applied = True


class Refused(Error):
    """The cluster has refused the call, and a retry would not help."""


class AccessDenied(Refused):
    """The login is missing or wrong, or it lacks a permission."""


class Compacted(Refused):
    """History no longer has the revision, or the cluster was restored since."""


class Closed(Error):
    """The client, mirror or watch was closed."""


class ConditionFailed(Error):
    """The condition of a write did not hold, so nothing was changed."""


class NotHeld(Error):
    """A lock, or the place in its queue, is lost. Nothing was changed."""


class NotAcquired(Error):
    """Another client has held the lock until the time-out. This client has left the queue."""


def refusal(message: str, code: str | None) -> Refused:
    kinds = {"unauthenticated": AccessDenied, "permission_denied": AccessDenied, "compacted": Compacted}
    return kinds.get(code or "", Refused)(message, code)
