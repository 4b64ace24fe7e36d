"""An endpoint is a URL. Behind it can be one node or many: a load balancer, or a name with several addresses."""

import time
from collections import deque
from typing import Generic, Protocol, TypeVar
from urllib.parse import quote, urlsplit

from ._names import Address, name_of


class Reusable(Protocol):
    def is_usable(self) -> bool: ...
    def close(self) -> None: ...


Pooled = TypeVar("Pooled", bound=Reusable)


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host


class Endpoint(Generic[Pooled]):
    """A URL with its idle connections. Each change of its state is one atomic operation, so threads can share it."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self.url, self.is_secure = url, parts.scheme == "https"
        self.host = (parts.hostname or "").encode("idna").decode()
        self.name = name_of(self.host)
        self.port = parts.port or (443 if self.is_secure else 80)
        host = _bracketed(self.host)
        self.authority = f"{host}:{parts.port}" if parts.port else host
        self.path = quote(parts.path, safe="/%:")
        self._idle: deque[Pooled] = deque()
        self._failed_at: dict[Address, float] = {}

    def spellings(self) -> set[str]:
        """Returns its `host:port`, and the addresses that are known for it."""
        hosts = [self.host, *(address[0] for _, address in self.name.at_port(self.port))]
        return {f"{_bracketed(host)}:{self.port}" for host in hosts}

    def take_idle(self) -> Pooled | None:
        while connection := self._pop():
            if connection.is_usable():
                return connection
            connection.close()
        return None

    def keep_idle(self, connection: Pooled) -> None:
        self._idle.append(connection)

    def close_idle(self) -> None:
        while connection := self._pop():
            connection.close()

    def avoid(self, address: Address) -> None:
        """Makes the address the last choice for new connections."""
        self._failed_at[address] = time.monotonic()

    def in_order(self, addresses: list[Address]) -> list[Address]:
        """Sorts the present addresses of the name by preference, and forgets the others."""
        failed_at = {address: self._failed_at.get(address, 0) for address in addresses}
        for address in self._failed_at.copy().keys() - failed_at.keys():
            self._failed_at.pop(address, None)
        return sorted(failed_at, key=failed_at.__getitem__)

    def _pop(self) -> Pooled | None:
        try:
            return self._idle.pop()
        except IndexError:
            return None
