"""Leases that renew themselves, and know when they may have ended."""

import asyncio
import math
import time
import uuid
from contextlib import suppress

from ._errors import Error, NotHeld, OutcomeUnknown, Unavailable
from ._transport import ATTEMPT_SECONDS, Attempts, Request, Transport, log

# The holder relies on this part of the time to live. The rest covers late timers and the drift of clocks.
TRUSTED_PART = 0.9


class AsyncLease:
    """A lease that is renewed in the background. Its loss is final."""

    id: str
    """The id, for the option `lease` of writes."""

    def __init__(self, transport: Transport, id: str, ttl: float, begun: float) -> None:
        """`begun` is a time before the cluster started to count the time to live."""
        self.id = id
        self._transport, self._ttl = transport, ttl
        self._until = begun + ttl * TRUSTED_PART
        self._loss: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._is_closed = False
        self._task = asyncio.create_task(self._keep_alive(begun))

    @property
    def held(self) -> bool:
        """Whether the lease is known to exist. This turns false before the cluster lets the lease expire."""
        return not self._loss.done() and time.monotonic() < self._until

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lease is no longer held, or for `timeout` seconds. Returns whether it is lost."""
        await asyncio.wait([self._loss], timeout=timeout)
        return not self.held

    async def _keep_alive(self, begun: float) -> None:
        cause = "its renewals have stopped"
        try:
            while True:
                await asyncio.sleep(begun + self._ttl / 3 - time.monotonic())
                try:
                    async with asyncio.timeout(self._until - time.monotonic()):
                        begun = await _renew(self._transport, self.id, self._ttl, math.inf)
                except TimeoutError:
                    self._until = 0
                if not self.held:
                    cause = "no renewal has succeeded in time"
                    return
                self._until = begun + self._ttl * TRUSTED_PART
        except Error as error:
            cause = str(error)
        finally:
            self._lose(cause)

    def _lose(self, cause: str) -> None:
        if not self._loss.done():
            log.warning("a lease is lost: %s", cause)
            self._loss.set_result(cause)

    async def _close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            if not self._loss.done():
                self._loss.set_result("it was released")
            self._task.cancel()
            self._task = asyncio.create_task(self._revoke())
        await asyncio.shield(self._task)

    async def _revoke(self) -> None:
        attempts = _attempts(self._transport, self._ttl, min(self._ttl, self._transport.timeout))
        # Without renewals the lease ends in any case.
        with suppress(Error):
            await self._transport.repeat(attempts, Request("DELETE", f"/v1/leases/{self.id}"))


async def grant(transport: Transport, ttl: float) -> AsyncLease:
    deadline = time.monotonic() + transport.timeout
    while (begun := time.monotonic()) < deadline:
        attempts = _attempts(transport, ttl, deadline - begun)
        try:
            request = Request("POST", "/v1/leases", body={"ttl_seconds": ttl}, idempotency_key=uuid.uuid4().hex)
            id = (await transport.repeat(attempts, request))["id"]
            # Any attempt can have granted the lease. After a slow grant, only a renewal tells how long it lasts.
            if time.monotonic() - begun > ttl / 3:
                begun = await _renew(transport, id, ttl, transport.timeout)
            return AsyncLease(transport, id, ttl, begun)
        except OutcomeUnknown as error:
            # A lease whose id is unknown has no keys, and expires.
            raise Unavailable(f"no lease was granted: {error.__cause__}", error.code) from None
        except Error as error:
            if error.code != "lease_not_found":
                raise
    raise NotHeld(f"each lease has expired before its first renewal: use a longer time to live than {ttl} s")


def _attempts(transport: Transport, ttl: float, timeout: float) -> Attempts:
    """Gives a silent node up early enough to reach two others."""
    return Attempts(transport, timeout, min(ATTEMPT_SECONDS, ttl / 5))


async def _renew(transport: Transport, id: str, ttl: float, timeout: float) -> float:
    """Returns the time at which the successful request was sent."""
    attempts = _attempts(transport, ttl, timeout)
    await transport.repeat(attempts, Request("POST", f"/v1/leases/{id}/renew"))
    return attempts.begun
