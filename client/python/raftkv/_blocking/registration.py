# Generated from _asyncio/registration.py by generate_blocking.py. Edit that file instead.
"""Registrations: keys that exist for as long as their program runs.

A lease does not age while its cluster is down. So a registration, unlike a lock, never gives its lease up because
renewals fail: after the outage the key is still there, and the next renewal keeps it. Only a key that is really gone is
written again.
"""

import math
from contextlib import closing

from .._clock import Moment
from .._errors import Error, log
from .._keys import Data, Key, bounds, to_key
from .._txn import Check, Op, txn_request
from . import runtime
from .block import Closing
from .lease import renew, request_lease, revoke
from .transport import Transport
from .watch import batches

RETRY_SECONDS = 1
# A renewal can also fail at once, for example for a wrong password.
RENEWAL_PAUSE_SECONDS = 0.1


class Registration(Closing):
    """A key that is kept alive in the background. It belongs to the process that has made it.

    If another client overwrites the key, that value stays for as long as it exists.
    """

    def __init__(self, transport: Transport, key: Data, value: Data, ttl: float, lease: str) -> None:
        self._transport, self._key, self._value, self._ttl, self._lease = transport, key, value, ttl, lease
        self._is_ended = self._is_revoked = False
        self._tasks: list[runtime.Task] = []

    def close(self) -> None:
        """Removes the key, unless another client has overwritten it. If no node can be reached, it expires instead."""
        self._close()

    def _start(self, granted: Moment) -> None:
        self._transport.adopt(self)
        self._tasks.append(runtime.Task(lambda: self._keep_alive(granted)))
        # The condition makes no difference here, but a client that may not read the key fails now.
        self._put_if_absent(otherwise=[Op.put(self._key, self._value, lease=self._lease)])
        self._tasks.append(runtime.Task(self._follow))

    def _put_if_absent(self, otherwise: list[Op]) -> None:
        put = Op.put(self._key, self._value, lease=self._lease)
        self._transport.call(txn_request([Check.absent(Key(self._key))], [put], otherwise))

    def _keep_alive(self, renewed: Moment) -> None:
        while not self._is_ended:
            runtime.sleep(max(self._ttl / 3 - renewed.elapsed(), RENEWAL_PAUSE_SECONDS))
            # Attempts at silent nodes get longer and longer. One that began during an outage must end soon after it.
            attempts = self._transport.attempts(self._ttl / 2).for_renewal(self._ttl).persistent()
            try:
                renewed = renew(self._transport, self._lease, attempts)
            except Error as error:
                # The key has ended with the lease, so `_follow` takes a new one.
                if error.code == "lease_not_found":
                    renewed = Moment()

    def _follow(self) -> None:
        """Puts the key back whenever it is missing."""
        query, is_failing = bounds(self._key) | {"snapshot": True}, False
        while not self._is_ended:
            try:
                with closing(batches(self._transport, query, math.inf)) as stream:
                    for batch in stream:
                        if (batch.is_snapshot or batch.events) and not any(event.record for event in batch.events):
                            self._restore()
                        is_failing = False
            except Error as error:
                if not (is_failing or self._is_ended):
                    key = to_key(self._key)
                    log.warning("a registration cannot check or restore the key %r, and keeps trying: %s", key, error)
                is_failing = True
            runtime.sleep(RETRY_SECONDS)

    def _restore(self) -> None:
        try:
            self._put_if_absent(otherwise=[])
        except Error as error:
            if error.code != "lease_not_found":
                raise
            self._lease, _ = request_lease(self._transport, self._ttl)
            self._put_if_absent(otherwise=[])

    def _end(self) -> None:
        self._is_ended = True
        for task in self._tasks:
            task.cancel()

    def _close(self) -> None:
        if not self._transport.is_inherited and not self._is_revoked:
            self._end()
            runtime.shield(self._revoke)

    def _revoke(self) -> None:
        # The key of a successor has another lease, so it stays.
        revoke(self._transport, self._lease, self._ttl)
        self._is_revoked = True
        self._transport.resources.discard(self)
        for task in self._tasks:
            task.finish()


def open_registration(transport: Transport, key: Data, value: Data, ttl: float) -> Registration:
    lease, granted = request_lease(transport, ttl)
    registration = Registration(transport, key, value, ttl, lease)
    try:
        registration._start(granted)
    except BaseException:
        registration.close()
        raise
    return registration
