# Generated from _asyncio/lease.py by generate_blocking.py. Edit that file instead.
"""Leases that renew themselves, and know when they may have ended."""

import math
import time
import uuid
from collections.abc import Callable
from contextlib import suppress

from .._attempts import Attempts
from .._clock import Moment
from .._errors import Error, NotHeld, OutcomeUnknown, Unavailable, log
from .._http import Request
from . import runtime
from .transport import Transport

# The holder relies on this part of the time to live. The rest covers late timers and the drift of clocks.
TRUSTED_PART = 0.9
OVERDUE = "no renewal has succeeded in time"


class Lease:
    """A lease that is renewed in the background. Its loss is final. It belongs to the process that has made it."""

    id: str
    """The id, for the option `lease` of writes."""

    def __init__(self, transport: Transport, id: str, ttl: float, begun: Moment) -> None:
        """`begun` is a time before the cluster started to count the time to live."""
        self.id = id
        self._transport, self._ttl, self._renewed = transport, ttl, begun
        self._is_overdue = self._is_revoked = False
        self._loss: str | None = None
        """Why the lease has ended."""
        self._changed = runtime.Signal()
        self._when_gone: Callable[[], None] = lambda: None
        """Is called after the loss, and after the revocation."""
        self._tasks: list[runtime.Task] = []
        self._tasks.append(runtime.Task(self._keep_alive))

    @property
    def held(self) -> bool:
        """Whether the lease is known to exist. This turns false before the cluster lets the lease expire."""
        if self._remaining() <= 0:
            self._is_overdue = True
        return not (self._is_overdue or self._loss or self._transport.is_inherited)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lease is no longer held, or for `timeout` seconds. Returns whether it is lost."""
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        while self.held and (remaining := deadline - time.monotonic()) > 0:
            # Timers stand still while the machine sleeps, so the clock is read each second.
            self._changed.wait_for(lambda: self._loss, min(remaining, self._remaining(), 1))
        return not self.held

    def _remaining(self) -> float:
        return self._ttl * TRUSTED_PART - self._renewed.elapsed()

    def _keep_alive(self) -> None:
        try:
            while True:
                runtime.sleep(self._ttl / 3 - self._renewed.elapsed())
                if not self.held:
                    break
                attempts = self._transport.attempts(self._remaining()).for_renewal(self._ttl).persistent()
                renewed = renew(self._transport, self.id, attempts)
                if not self.held:
                    break
                self._renewed = renewed
            self._lose(OVERDUE)
        except Unavailable as error:
            self._lose(f"{OVERDUE}: {error}")
        except Error as error:
            self._lose(str(error))

    def _lose(self, cause: str) -> None:
        if not self._loss and not self._transport.is_closed:
            log.warning("the lease %s is lost: %s", self.id, cause)
            self._end(cause)
            self._when_gone()

    def _end(self, cause: str = "it was released") -> None:
        self._loss = self._loss or cause
        for task in self._tasks:
            task.cancel()
        self._changed.notify()

    def _close(self) -> None:
        if not self._transport.is_inherited and not self._is_revoked:
            self._end()
            runtime.shield(self._revoke)

    def _revoke(self) -> None:
        """If the client is closed meanwhile, that sends a second revocation instead of waiting for this one."""
        try:
            revoke(self._transport, self.id, self._ttl)
            self._is_revoked = True
            self._transport.resources.discard(self)
        finally:
            self._when_gone()
        for task in self._tasks:
            task.finish()


def grant(transport: Transport, ttl: float) -> Lease:
    id, begun = request_lease(transport, ttl)
    lease = Lease(transport, id, ttl, begun)
    try:
        transport.adopt(lease)
    except BaseException:
        lease._close()
        raise
    return lease


def request_lease(transport: Transport, ttl: float) -> tuple[str, Moment]:
    deadline = time.monotonic() + transport.settings.timeout
    while (timeout := deadline - time.monotonic()) > 0:
        begun = Moment()
        request = Request("POST", "/v1/leases", body={"ttl_seconds": ttl}, idempotency_key=uuid.uuid4().hex)
        try:
            id = (transport.call(request, transport.attempts(timeout).for_lease(ttl)))["id"]
            # Any attempt can have granted the lease. After a slow grant, only a renewal tells how long it lasts.
            if begun.elapsed() > ttl / 3:
                begun = renew(transport, id, transport.attempts(transport.settings.timeout).for_renewal(ttl))
            return id, begun
        except OutcomeUnknown as error:
            # A lease whose id is unknown has no keys, and expires.
            raise Unavailable(f"no lease was granted: {error.__cause__}", error.code) from None
        except Error as error:
            if error.code != "lease_not_found":
                raise
    raise NotHeld(f"each lease has expired before its first renewal: use a longer time to live than {ttl} s")


def renew(transport: Transport, id: str, attempts: Attempts) -> Moment:
    """Returns a time just before the successful request was sent."""
    _, begun = transport.call_for_lease(Request("POST", f"/v1/leases/{id}/renew"), attempts)
    return begun


def revoke(transport: Transport, id: str, ttl: float) -> None:
    """Ignores errors, because without renewals the lease ends in any case."""
    timeout = min(ttl, transport.settings.timeout, transport.closing_deadline - time.monotonic())
    if timeout > 0:
        with suppress(Error):
            request = Request("DELETE", f"/v1/leases/{id}")
            transport.call_for_lease(request, transport.attempts(timeout).for_lease(ttl))
