# Generated from _asyncio/connection.py by generate_blocking.py. Edit that file instead.
"""A connection to an endpoint. TLS runs on buffers in memory, so that both interfaces need only plain sockets."""

import socket
import ssl
import time
from contextlib import suppress

from .._endpoint import Endpoint
from .._http import Failure, Response
from .._names import Address
from .._tls import Tls, distrust_of
from . import runtime

READ_BYTES = 1 << 16
# Firewalls and load balancers forget idle connections, often without telling either side.
IDLE_SECONDS = 15


class Connection:
    """Its methods take a deadline on the monotonic clock, and raise `Failure`."""

    def __init__(self, sock: socket.socket, address: Address, tls: Tls | None) -> None:
        self._socket, self.address, self._tls = sock, address, tls
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._session: ssl.SSLObject | None = None
        self._used_at = time.monotonic()
        self.is_admitted = False
        self.cluster: str | None = None
        """The cluster that the client had when it admitted the connection."""

    def close(self) -> None:
        self._socket.close()

    def __del__(self) -> None:
        # A client that is dropped without a close takes its idle connections with it.
        self.close()

    def is_usable(self) -> bool:
        """Whether an idle connection is still open, and was made with the present certificates."""
        if time.monotonic() - self._used_at > IDLE_SECONDS:
            return False
        if self._tls and self._session and self._session.context is not self._tls.context():
            return False
        try:
            self._socket.setblocking(False)
            self._socket.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    def send(self, data: bytes, deadline: float) -> None:
        # Nobody would wait for the answer, so the request could only make the outcome unknown.
        if time.monotonic() >= deadline:
            raise Failure("no connection in time", is_silence=True)
        if self._session:
            rest = memoryview(data)
            while rest:
                rest = rest[self._session.write(rest) :]
            data = self._outgoing.read()
        try:
            # A node that closes the connection early has sent its reason first, which the next read finds.
            with suppress(ConnectionError):
                runtime.send(self._socket, data, deadline - time.monotonic())
        except OSError as error:
            raise _failure_after_request(error) from None

    def receive(self, deadline: float) -> bytes:
        """Returns the next bytes, or none at the end."""
        try:
            data = self._decrypt(self._session, deadline) if self._session else self._read(deadline)
        except OSError as error:
            raise _failure_after_request(error) from None
        self._used_at = time.monotonic()
        return data

    def read_body(self, response: Response, deadline: float) -> bytes:
        """Receives the rest of an answer."""
        while not response.is_complete:
            response.feed(self.receive(deadline))
        return response.take_body()

    def _read(self, deadline: float) -> bytes:
        return runtime.receive(self._socket, READ_BYTES, deadline - time.monotonic())

    def _decrypt(self, session: ssl.SSLObject, deadline: float) -> bytes:
        while True:
            try:
                return session.read(READ_BYTES)
            except (ssl.SSLZeroReturnError, ssl.SSLEOFError):
                return b""
            except ssl.SSLWantReadError:
                pass
            self._exchange_records(deadline)

    def _exchange_records(self, deadline: float) -> None:
        if self._outgoing.pending:
            runtime.send(self._socket, self._outgoing.read(), deadline - time.monotonic())
        if data := self._read(deadline):
            self._incoming.write(data)
        else:
            self._incoming.write_eof()

    def _open(self, host: str, deadline: float) -> None:
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        runtime.connect(self._socket, self.address[1], deadline - time.monotonic())
        if self._tls:
            self._session = self._tls.context().wrap_bio(self._incoming, self._outgoing, server_hostname=host)
            while True:
                with suppress(ssl.SSLWantReadError):
                    # The last message of the handshake leaves together with the first request.
                    return self._session.do_handshake()
                self._exchange_records(deadline)


def connect(endpoint: Endpoint[Connection], addresses: list[Address], tls: Tls | None, deadline: float) -> Connection:
    """Tries the addresses of the endpoint's name, beginning with those that have not failed."""
    addresses = endpoint.in_order(addresses)
    try:
        for address in addresses[:-1]:
            with suppress(OSError):
                # An address that is silent leaves half of the time to the others.
                return _connect_to(endpoint, address, tls, (time.monotonic() + deadline) / 2)
        return _connect_to(endpoint, addresses[-1], tls, deadline)
    except TimeoutError:
        raise Failure("no connection in time", is_silence=True) from None
    except OSError as error:
        distrust = distrust_of(error)
        raise Failure(distrust or f"no connection: {error}", is_distrust=bool(distrust)) from None


def resolve(endpoint: Endpoint[Connection], deadline: float, *, is_new_client: bool) -> list[Address]:
    if lookup := endpoint.name.ask():
        changed = runtime.Signal()
        lookup.waiters.add(wake := changed.notifier_for_threads())
        try:
            patience = endpoint.name.patience(lookup, deadline, is_new_client=is_new_client)
            changed.wait_for(lambda: lookup.has_ended, patience)
        finally:
            lookup.waiters.discard(wake)
    if addresses := endpoint.name.at_port(endpoint.port):
        return addresses
    if lookup and lookup.error:
        raise Failure(f"no connection: the lookup of the host name has failed: {lookup.error}")
    raise Failure("the lookup of the host name has not been answered; check the name servers", is_silence=True)


def _connect_to(endpoint: Endpoint[Connection], address: Address, tls: Tls | None, deadline: float) -> Connection:
    connection = Connection(runtime.new_socket(address[0]), address, tls if endpoint.is_secure else None)
    try:
        connection._open(endpoint.host.rstrip("."), deadline)
    except BaseException as error:
        connection.close()
        if isinstance(error, OSError):
            endpoint.avoid(address)
        raise
    return connection


def _failure_after_request(error: OSError) -> Failure:
    if isinstance(error, TimeoutError):
        return Failure("no answer in time", is_uncertain=True, is_silence=True)
    if distrust := distrust_of(error):
        return Failure(distrust, is_distrust=True)
    return Failure(f"the connection has ended ({error})", is_uncertain=True)
