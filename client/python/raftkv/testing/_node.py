"""Starts and removes the process of a node."""

import atexit
import importlib.metadata
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self

from .._blocking.client import Client
from .._blocking.runtime import close_transports
from .._tls import File

FLAGS = ["--id=test", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", "--log-format=json"]
START_SECONDS = 60
# Runs the server until standard input has a line or ends, and then removes the directory. The input also ends if the
# test is killed. Only the server keeps standard output open, so the end of that shows that it has exited.
SUPERVISOR = """
    trap '' HUP INT TERM
    directory=$1; shift
    "$@" </dev/null 3>&1 >"$directory/log" 2>&1 &
    exec >/dev/null 2>&1
    read -r _
    kill -KILL $!; wait; rm -rf "$directory"
"""

_running: dict["Node", int] = {}
"""The nodes that are not closed, which the garbage collector must not take, and the processes that started them."""


class Node:
    """An empty cluster of one node, with a free port and a temporary directory. It is a context manager."""

    url: str
    """The URL of its HTTP port, for `endpoints` or `KVCTL_ENDPOINTS`."""

    def __init__(self, *, program: File | None = None, flags: Sequence[str] = ()) -> None:
        """Starts the node, and waits until it serves.

        `program` is the server: by default that of the package `raftkv-server`, or else `raftkv` on the `PATH`, or a
        `server` beside `kvctl`. `flags` are further settings, such as `["--history-seconds", "1"]`.
        """
        if not (server := shutil.which(program or _find_server())):
            raise FileNotFoundError(f"the server {program} does not exist, or is no program")
        directory = Path(tempfile.mkdtemp(prefix="raftkv-"))
        command = [server, *FLAGS, *flags, f"--data-dir={directory / 'data'}"]
        # The settings of a real node must not make this one join its cluster, or keep it from starting.
        variables = {name: value for name, value in os.environ.items() if not name.startswith(("RAFTKV_", "ETCD_"))}
        try:
            (directory / "log").touch()
            # In a session of its own, the supervisor survives a signal to all processes of the test.
            self._supervisor = subprocess.Popen(
                ["/bin/sh", "-c", SUPERVISOR, "sh", directory, *command],
                env=variables,
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                start_new_session=True,
            )
        except BaseException:
            shutil.rmtree(directory)
            raise
        self._clients: list[Client] = []
        _running[self] = os.getpid()
        try:
            self.url = _url_when_serving(self._supervisor, directory / "log")
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def client(self) -> Client:
        """Returns a new client, which is closed with the node. It ignores kvctl's variables for TLS and logins."""
        client = Client._without_variables(self.url)
        self._clients.append(client)
        return client

    def close(self) -> None:
        """Closes its clients, ends the node, and removes its data. The end of the program does that too.

        The node and its data are also removed if the program is killed.
        """
        try:
            while self._clients:
                self._clients.pop().close()
        finally:
            if _running.pop(self, None) == os.getpid():
                # A forked child can have the pipe open too, so closing it would not be enough.
                with self._supervisor, suppress(BrokenPipeError):
                    assert self._supervisor.stdin
                    self._supervisor.stdin.write(b"\n")


def _find_server() -> str:
    if program := _server_of_package() or shutil.which("raftkv"):
        return program
    # A build from source names the program `server`. That name is common, so it counts only beside `kvctl`.
    if (kvctl := shutil.which("kvctl")) and (program := shutil.which("server", path=os.path.dirname(kvctl))):
        return program
    raise FileNotFoundError(
        "the server `raftkv` is not on the PATH: install the package raftkv-server, or add its directory to the PATH"
    )


def _server_of_package() -> str | None:
    """The scripts of a virtual environment are on the `PATH` only if it is activated."""
    with suppress(importlib.metadata.PackageNotFoundError):
        for file in importlib.metadata.files("raftkv-server") or ():
            if file.name == "raftkv":
                return shutil.which(str(file.locate()))
    return None


def _url_when_serving(supervisor: subprocess.Popen[bytes], log: Path) -> str:
    """Reads the node's log, which names the port that the system has chosen."""
    deadline = time.monotonic() + START_SECONDS
    assert supervisor.stdout
    os.set_blocking(supervisor.stdout.fileno(), False)
    while supervisor.stdout.read(1) != b"" and time.monotonic() < deadline:
        fields: dict[str, object] = {}
        for line in log.read_bytes().splitlines():
            with suppress(ValueError, TypeError):
                fields |= json.loads(line)
        if fields.get("status") == "SERVING" and "http" in fields:
            return f"http://{fields['http']}"
        time.sleep(0.005)
    raise RuntimeError(f"the node has not started; its log is:\n{log.read_text(errors='replace')}")


@atexit.register
def _close_running() -> None:
    # Clients need their node to revoke their leases.
    close_transports()
    for node in list(_running):
        node.close()
