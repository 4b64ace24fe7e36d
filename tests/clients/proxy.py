"""A proxy that loses answers, stalls and cuts. It works on bytes, so it serves HTTP and the native protocol alike."""

import asyncio
import itertools
import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from cluster import HOST, HOSTS, free_address

Reader = asyncio.StreamReader
Writer = asyncio.StreamWriter
_servers: list[asyncio.Server] = []


async def _listen(serve: Callable[[Reader, Writer], Awaitable[None]], host: str = HOST, port: int = 0) -> str:
    async def quietly(reader: Reader, writer: Writer) -> None:
        with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            await serve(reader, writer)
        writer.close()

    _servers.append(server := await asyncio.start_server(quietly, host, port, backlog=1024))
    return f"http://{host}:{server.sockets[0].getsockname()[1]}"


@dataclass
class Connection:
    node: int
    ends: tuple[Writer, Writer]
    requests: bytearray = field(default_factory=bytearray)
    answers: bytearray = field(default_factory=bytearray)
    loses_answers: bool = False

    def cut(self) -> None:
        for end in self.ends:
            end.close()


class Proxy:
    """Has one URL for each node."""

    def __init__(self, addresses: list[str]) -> None:
        self.urls: list[str] = []
        self.connections: list[Connection] = []
        self.latest: list[tuple[int, bytes]] = []
        """Each piece of a request with its node, in the order of arrival."""
        self.lose_answers_to: str | None = None
        """After a request with this text, a connection passes no more answers."""
        self.cut_before: str | None = None
        """The next answer with this text ends right before it. The field is then `None` again."""
        self.balanced = list(range(len(addresses)))
        """The nodes to which the URL of `balancer` leads new connections, in turn."""
        self.blocks: Callable[[Connection], bool] = lambda _: False
        """Selects connections that pass nothing more."""
        self.renewal_seconds = 0.0
        """The time for which each request that renews a lease is held back."""
        self.addresses = addresses
        """The address of each node, for new connections."""
        self._is_open = [asyncio.Event() for _ in addresses]

    async def start(self) -> None:
        self.resume()
        self.urls = [await _listen(partial(self._serve, node)) for node in range(len(self.addresses))]

    async def balancer(self) -> str:
        """Returns one URL for all nodes, like that of a Kubernetes service."""
        turns = itertools.count()
        return await _listen(lambda *ends: self._serve(self.balanced[next(turns) % len(self.balanced)], *ends))

    async def at_each_host(self) -> str:
        """Serves each node at one of `HOSTS`, all with the same port. Returns the URL of the first."""
        port = int(free_address().rpartition(":")[2])
        return [await _listen(partial(self._serve, node), host, port) for node, host in enumerate(HOSTS)][0]

    async def off_loopback(self) -> str:
        """Returns a URL of the first node that looks remote to a client: Linux takes 0.0.0.0 for 127.0.0.1."""
        return (await _listen(partial(self._serve, 0), "127.0.0.1")).replace("127.0.0.1", "0.0.0.0")

    def cut(self) -> None:
        for connection in self.connections:
            connection.cut()

    def stall(self, *nodes: int) -> None:
        """Holds back all bytes of these nodes, or of all nodes."""
        for node in nodes or range(len(self._is_open)):
            self._is_open[node].clear()

    def resume(self) -> None:
        for is_open in self._is_open:
            is_open.set()

    def heal(self) -> None:
        """Ends the loss of answers, and cuts the connections that have lost some."""
        self.lose_answers_to = None
        for connection in self.connections:
            if connection.loses_answers:
                connection.cut()

    def count(self, text: str) -> int:
        return sum(connection.requests.lower().count(text.lower().encode()) for connection in self.connections)

    def node_of(self, text: str) -> int:
        """Returns the node of the latest request with this text."""
        return next(node for node, piece in reversed(self.latest) if text.encode() in piece)

    async def _serve(self, node: int, client: Reader, to_client: Writer) -> None:
        server, to_server = await asyncio.open_connection(*self.addresses[node].split(":"))
        self.connections.append(connection := Connection(node, (to_client, to_server)))
        await asyncio.gather(self._pass(connection, client, to_server), self._pass(connection, server, to_client))

    async def _pass(self, connection: Connection, source: Reader, sink: Writer) -> None:
        is_request, tail = sink is connection.ends[1], b""
        with suppress(OSError):
            while piece := await source.read(2**16):
                await self._is_open[connection.node].wait()
                # A text can span two pieces.
                window = tail + piece
                if is_request:
                    connection.requests += piece
                    self.latest.append((connection.node, piece))
                    if self.lose_answers_to and self.lose_answers_to.encode() in window:
                        connection.loses_answers = True
                    if self.renewal_seconds and b"/renew" in piece:
                        await asyncio.sleep(self.renewal_seconds)
                elif connection.loses_answers:
                    continue
                elif self.cut_before and (at := window.find(self.cut_before.encode())) >= 0:
                    sink.write(window[len(tail) : at])
                    self.cut_before = None
                    break
                if self.blocks(connection):
                    continue
                connection.answers += b"" if is_request else piece
                tail = window[-16:]
                sink.write(piece)
                await sink.drain()
        await self._is_open[connection.node].wait()
        connection.cut()


async def mock(*answers: tuple[int, object] | None) -> tuple[str, list[bytes]]:
    """Starts a server for answers that a node gives only rarely. It repeats the last one; `None` is a cut.

    Returns its URL and the list of its requests.
    """
    requests: list[bytes] = []

    async def serve(reader: Reader, writer: Writer) -> None:
        head = await reader.readuntil(b"\r\n\r\n")
        length = head.lower().partition(b"content-length: ")[2].partition(b"\r")[0]
        requests.append(head + await reader.readexactly(int(length or 0)))
        if answer := answers[min(len(requests), len(answers)) - 1]:
            body = json.dumps(answer[1], separators=(",", ":"))
            writer.write(
                f"HTTP/1.1 {answer[0]} X\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
            )

    return await _listen(serve), requests
