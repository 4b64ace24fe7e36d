"""Lookups of host names, shared by all clients of the process.

A resolver needs seconds when its first name server is down, and fails while all are. So a lookup has a thread of its
own and outlives the attempt that began it. If its answer is late or missing, the last good one is used. An answer
that the name does not exist ends that.
"""

import functools
import ipaddress
import os
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

Address = tuple[int, tuple[Any, ...]]
"""An address family, and an address in the form of `socket.connect`."""

# The time limit for a new answer if an older one is known.
FRESH_SECONDS = 0.1
# The same for a new client. It has no lease to lose, and the older answer, which another client got, can be of any age.
FIRST_FRESH_SECONDS = 1
# Not all systems have the second code.
NO_SUCH_NAME = {socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)}


def is_loopback(address: Address) -> bool:
    ip = ipaddress.ip_address(address[1][0])
    return (getattr(ip, "ipv4_mapped", None) or ip).is_loopback


class Lookup:
    """One question to the resolver."""

    def __init__(self) -> None:
        self.process, self.begun = os.getpid(), time.monotonic()
        self.has_ended = False
        self.error: OSError | None = None
        self.waiters: set[Callable[[], None]] = set()
        """The thread of the lookup calls these at its end."""


class Name:
    """A host name or an IP address. Threads share it without a lock: at worst, two of them begin a lookup."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._found: list[Address] = []
        self._latest: Lookup | None = None
        with suppress(socket.gaierror):
            self._found = self._addresses(socket.AI_NUMERICHOST)
        self._is_numeric = bool(self._found)

    def at_port(self, port: int) -> list[Address]:
        """Returns the last good answer, which is empty before the first one."""
        return [(family, (ip, port, *rest)) for family, (ip, _, *rest) in self._found]

    def prepare(self) -> None:
        """Begins the first lookup, so that a failover need not wait for it."""
        if not self._latest:
            self.ask()

    def ask(self) -> Lookup | None:
        """Returns the running lookup, or a new one. An IP address needs none."""
        if self._is_numeric:
            return None
        lookup = self._latest
        # A thread does not survive a fork.
        if not lookup or lookup.has_ended or lookup.process != os.getpid():
            lookup = self._latest = Lookup()
            try:
                threading.Thread(target=self._look_up, args=[lookup], name="raftkv-resolver", daemon=True).start()
            except RuntimeError:
                # Python 3.12 starts no thread once the main thread has ended.
                if not self._found:
                    self._look_up(lookup)
                lookup.has_ended = True
        return lookup

    def patience(self, lookup: Lookup, deadline: float, *, is_new_client: bool) -> float:
        """Returns the seconds for which an attempt with this deadline should wait for the lookup."""
        now, fresh = time.monotonic(), FIRST_FRESH_SECONDS if is_new_client else FRESH_SECONDS
        return min(lookup.begun + fresh - now, (deadline - now) / 2) if self._found else deadline - now

    def _look_up(self, lookup: Lookup) -> None:
        try:
            self._found = self._addresses(0)
        except OSError as error:
            lookup.error = error
            if isinstance(error, socket.gaierror) and error.errno in NO_SUCH_NAME:
                self._found = []
        finally:
            lookup.has_ended = True
            for wake in lookup.waiters.copy():
                wake()

    def _addresses(self, flags: int) -> list[Address]:
        found = socket.getaddrinfo(self._host, 0, type=socket.SOCK_STREAM, flags=flags)
        return [(family, address) for family, _, _, _, address in found]


@functools.lru_cache(maxsize=1024)
def name_of(host: str) -> Name:
    """New clients share the most recently used names. A client keeps its own names even after their eviction."""
    return Name(host)
