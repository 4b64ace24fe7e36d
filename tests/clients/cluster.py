"""Real servers and other processes of the scenarios."""

import asyncio
import itertools
import json
import os
import random
import socket
import uuid
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

BINARIES = Path(os.environ["BINARIES"])
WORK = Path(os.environ["WORK"])
# An address of its own keeps this run away from the ports of other tests.
_network = f"127.{random.randrange(1, 255)}.{random.randrange(256)}"
HOSTS = [f"{_network}.{number}" for number in random.sample(range(1, 255), 3)]
HOST = HOSTS[0]
NAME = "cluster.test"
"""A host name for `HOSTS`, in the processes that machine.py prepares."""
_ports = iter(range(random.randrange(30100, 32000), 32768))
_processes: list[asyncio.subprocess.Process] = []


async def start(
    *command: object, variables: dict[str, str] | None = None, **streams: Any
) -> asyncio.subprocess.Process:
    streams = {"stdin": asyncio.subprocess.PIPE, "stdout": asyncio.subprocess.PIPE} | streams
    environment = os.environ | (variables or {})
    process = await asyncio.create_subprocess_exec(*map(str, command), env=environment, limit=2**26, **streams)
    _processes.append(process)
    return process


async def kill(process: asyncio.subprocess.Process) -> None:
    with suppress(ProcessLookupError):
        process.kill()
    await process.wait()


async def kill_all() -> None:
    await asyncio.gather(*map(kill, _processes))


async def until(condition: Callable[[], Awaitable[Any]]) -> Any:
    """Returns the first result that is true. The time limit is that of the scenario."""
    while not (result := await condition()):
        await asyncio.sleep(0.25)
    return result


async def kvctl(*arguments: object, variables: dict[str, str] | None = None, input: str = "") -> str:
    process = await start(BINARIES / "kvctl", *arguments, variables=variables, stderr=asyncio.subprocess.PIPE)
    output, errors = await process.communicate(input.encode())
    assert process.returncode == 0, f"kvctl {arguments}: {errors.decode()}"
    return output.decode()


def free_address() -> str:
    for port in _ports:
        with suppress(OSError), socket.socket() as probe:
            probe.bind((HOST, port))
            return f"{HOST}:{port}"
    raise OSError("no port is free")


class Cluster:
    def __init__(self, name: str, size: int, client_certificates: str | None = None) -> None:
        """With `client_certificates`, which is "optional" or "required", the cluster uses TLS."""
        self.directory = WORK / name
        self.directory.mkdir()
        self.addresses = [free_address() for _ in range(size)]
        self.urls = [f"{'https' if client_certificates else 'http'}://{address}" for address in self.addresses]
        self.nodes: dict[str, asyncio.subprocess.Process] = {}
        self.listeners = [free_address() for _ in range(size)]
        self.advertised = self.listeners
        """The addresses at which the nodes reach each other."""
        self._variables = {"KVCTL_ENDPOINTS": ",".join(self.listeners)}
        self._client_certificates = client_certificates

    async def start(self) -> None:
        """Starts the nodes that do not run."""
        peers = {f"node{number}": address for number, address in enumerate(self.advertised)}
        for node, listen, http in zip(peers, self.listeners, self.addresses, strict=True):
            if node in self.nodes and self.nodes[node].returncode is None:
                continue
            flags = ["--id", node, "--listen", listen, "--advertise", peers[node], "--http", http]
            flags += ["--data-dir", str(self.directory / node), *await self._tls_flags(node)]
            if others := ",".join(f"{other}={address}" for other, address in peers.items() if other != node):
                flags += ["--peers", others]
            with open(self.directory / f"{node}.log", "a") as log:
                command = [BINARIES / "server", *flags]
                self.nodes[node] = await start(*command, variables={"RAFTKV_THREADS": "1"}, stdout=log, stderr=log)
        if self._client_certificates:
            for user in ("root", "alice"):
                await kvctl("certificate", "client", user, "--directory", self.directory)
            for setting, file in {"CA": "ca.pem", "CERT": "root.pem", "KEY": "root.key"}.items():
                self._variables[f"KVCTL_TLS_{setting}"] = str(self.directory / file)
        await self.kvctl("status", "--wait", "120s")

    async def _tls_flags(self, node: str) -> list[str]:
        if not self._client_certificates:
            return []
        files = self.directory
        await kvctl("certificate", "node", node, "--host", f"{HOST},{NAME}", "--directory", files)
        flags = [f"--tls-ca={files}/ca.pem", f"--tls-cert={files}/{node}.pem", f"--tls-key={files}/{node}.key"]
        return [*flags, "--tls-client-certificates", self._client_certificates]

    async def call(self, method: str, path: str, body: dict[str, Any] | None) -> dict[str, Any]:
        """Sends a request past the proxy, and without a library under test."""
        text = json.dumps(body) if body else ""
        request = (
            f"{method} {path} HTTP/1.0\r\nIdempotency-Key: {uuid.uuid4()}\r\nContent-Length: {len(text)}\r\n\r\n{text}"
        )
        addresses = itertools.cycle(self.addresses)

        async def attempt() -> Any:
            with suppress(OSError):
                reader, writer = await asyncio.open_connection(*next(addresses).split(":"))
                writer.write(request.encode())
                head, _, answer = (await reader.read()).partition(b"\r\n\r\n")
                writer.close()
                status = head[9:12]
                assert status in (b"", b"200", b"429", b"503", b"504"), (path, answer)
                return status == b"200" and json.loads(answer)

        return dict(await until(attempt))

    async def kvctl(self, *arguments: object, input: str = "") -> str:
        return await kvctl("--timeout", "120s", *arguments, variables=self._variables, input=input)
