"""Three nodes of a release, with links that fail at a chosen message."""

import contextlib
import json
import re
import socket
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from raft_log import Log, read_log

NODES = ("n1", "n2", "n3")
PATIENCE_SECONDS = 60


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.05)


class Cluster:
    """Each node advertises a proxy. Ports and directories are those of `Cluster` in tests/harness.

    A test therefore starts the nodes at the addresses that their directories record, without the proxies.
    """

    def __init__(self, programs: Path, directory: Path, first_port: int) -> None:
        self.programs = programs
        self.directory = directory
        self.first_port = first_port
        self.leader = "n1"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.requests: list[subprocess.Popen[bytes]] = []
        self.marker: bytes | None = None
        self.cut_off: Sequence[str] = ()
        self.has_failed = False
        self.lock = threading.Lock()
        self.listeners = [socket.create_server(("127.0.0.1", self.advertised_port(node))) for node in NODES]
        for node, listener in zip(NODES, self.listeners, strict=True):
            threading.Thread(target=self.accept, args=(node, listener), daemon=True).start()

    def close(self) -> None:
        self.crash()
        for listener in self.listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def http_port(self, node: str) -> int:
        return self.first_port + 2 * NODES.index(node)

    def advertised_port(self, node: str) -> int:
        return self.http_port(node) + 1

    def native_port(self, node: str) -> int:
        return self.first_port + 2 * len(NODES) + NODES.index(node)

    def address(self, node: str) -> str:
        return f"127.0.0.1:{self.advertised_port(node)}"

    def data(self, node: str) -> Path:
        return self.directory / "data" / node

    def log(self, node: str) -> Log:
        return read_log(self.data(node))

    def start(self, node: str, *flags: str) -> None:
        command = [
            str(self.programs / "server"),
            f"--id={node}",
            f"--listen=127.0.0.1:{self.native_port(node)}",
            f"--advertise={self.address(node)}",
            f"--http=127.0.0.1:{self.http_port(node)}",
            "--log-segment-mib=1",
            *flags,
        ]
        with (self.directory / f"{node}.log").open("ab") as output:
            self.processes[node] = subprocess.Popen(command, cwd=self.directory, stderr=output)

    def kill(self, *nodes: str) -> None:
        processes = [self.processes.pop(node) for node in nodes if node in self.processes]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def kvctl_command(self, node: str, arguments: Sequence[str]) -> list[str]:
        endpoint = f"--endpoints=127.0.0.1:{self.native_port(node)}"
        return [str(self.programs / "kvctl"), endpoint, f"--timeout={PATIENCE_SECONDS}s", *arguments]

    def kvctl(self, *arguments: str) -> str:
        result = subprocess.run(self.kvctl_command(self.leader, arguments), capture_output=True, text=True)
        if result.returncode != 0:
            raise RuntimeError(f"kvctl {' '.join(arguments)}: {result.stderr}")
        return result.stdout.strip()

    def flush(self, node: str) -> None:
        """A node flushes its memtable before it sends a backup."""
        subprocess.run(self.kvctl_command(node, ["backup", "-"]), capture_output=True, check=True)

    def begin(self, *arguments: str) -> None:
        """Starts a `kvctl` that will get no answer."""
        command = self.kvctl_command(self.leader, arguments)
        self.requests.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))

    def http(self, node: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> str:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{self.http_port(node)}{path}", data, headers or {})
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(request, timeout=PATIENCE_SECONDS) as answer:
            return str(answer.read().decode())

    def status(self, node: str) -> dict[str, Any]:
        """Returns the status of a node, which is empty if it does not answer."""
        try:
            return dict(json.loads(self.http(node, "/status")))
        except OSError:
            return {}

    def is_ready(self, node: str) -> bool:
        try:
            self.http(node, "/readyz")
        except OSError:
            return False
        return True

    def wait_until_ready(self, *nodes: str) -> None:
        wait_until(f"{nodes} to be ready", lambda: all(map(self.is_ready, nodes)))

    def make_leader(self, leader: str) -> None:
        """Waits until all running nodes are ready and follow this one. `kvctl` calls it from then on."""
        self.leader = leader
        self.wait_until_ready(*self.processes)
        if self.status(leader)["role"] != "leader":
            self.kvctl("member", "transfer-leader", leader)
        wait_until("the leader", lambda: all(self.status(node).get("leader") == leader for node in self.processes))

    def fail_at(self, marker: bytes, cut_off: Sequence[str]) -> None:
        """Kills the nodes `cut_off` just before a message with the pattern `marker` reaches any node.

        From then on, only such messages pass. So the other nodes store an entry, but the leader never learns of that.
        """
        with self.lock:
            self.marker, self.cut_off = marker, cut_off

    def crash(self) -> None:
        """Kills all nodes and the `kvctl` that wait for them, and restores the links."""
        with self.lock:
            self.kill(*NODES)
            for request in self.requests:
                request.kill()
                request.wait()
            self.marker, self.has_failed = None, False

    def passes(self, chunk: bytes) -> bool:
        with self.lock:
            if self.marker is None or not re.search(self.marker, chunk):
                return not self.has_failed
            if not self.has_failed:
                self.has_failed = True
                self.kill(*self.cut_off)
            return True

    def accept(self, node: str, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.relay, args=(listener.accept()[0], node), daemon=True).start()

    def relay(self, caller: socket.socket, node: str) -> None:
        address = ("127.0.0.1", self.native_port(node))
        with caller, contextlib.suppress(OSError), socket.create_connection(address) as callee:
            answers = threading.Thread(target=self.copy, args=(callee, caller), daemon=True)
            answers.start()
            self.copy(caller, callee)
            answers.join()

    def copy(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while chunk := source.recv(1 << 20):
                if self.passes(chunk):
                    target.sendall(chunk)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
