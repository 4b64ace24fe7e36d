"""Starts and removes the process of a node."""

import importlib.metadata
import json
import os
import shutil
import subprocess
import tempfile
import time
import weakref
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self

from .._blocking.client import Client
from .._tls import File

FLAGS = ["--id=test", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", "--log-format=json"]
START_SECONDS = 60


class Node:
    """An empty cluster of one node, with a free port and a temporary directory. It is a context manager."""

    url: str
    """The URL of its HTTP port, for `endpoints` or `KVCTL_ENDPOINTS`."""

    def __init__(self, *, program: File | None = None, flags: Sequence[str] = ()) -> None:
        """Starts the node, and waits until it serves.

        `program` is the server: by default that of the package `raftkv-server`, or else `raftkv` on the `PATH`, or a
        `server` beside `kvctl`. `flags` are further settings, such as `["--history-seconds", "1"]`.
        """
        command = [os.fspath(program or _find_server()), *FLAGS, *flags]
        directory = Path(tempfile.mkdtemp(prefix="raftkv-"))
        # The settings of a real node must not make this one join its cluster.
        variables = {name: value for name, value in os.environ.items() if not name.startswith("RAFTKV_")}
        try:
            with open(directory / "log", "wb") as log:
                command.append(f"--data-dir={directory / 'data'}")
                process = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        except BaseException:
            shutil.rmtree(directory)
            raise
        self._remove = weakref.finalize(self, _remove, process, directory, os.getpid())
        self._clients: list[Client] = []
        try:
            self.url = _url_when_serving(process, directory / "log")
        except BaseException:
            self._remove()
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
        """Closes its clients, ends the node, and removes its data. The end of the program does that too."""
        try:
            while self._clients:
                self._clients.pop().close()
        finally:
            self._remove()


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


def _url_when_serving(process: subprocess.Popen[bytes], log: Path) -> str:
    """Reads the node's log, which names the port that the system has chosen."""
    deadline = time.monotonic() + START_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        fields: dict[str, object] = {}
        for line in log.read_bytes().splitlines():
            with suppress(ValueError, TypeError):
                fields |= json.loads(line)
        if fields.get("status") == "SERVING" and "http" in fields:
            return f"http://{fields['http']}"
        time.sleep(0.005)
    raise RuntimeError(f"the node has not started; its log is:\n{log.read_text(errors='replace')}")


def _remove(process: subprocess.Popen[bytes], directory: Path, owner: int) -> None:
    if os.getpid() == owner:
        process.kill()
        process.wait()
        shutil.rmtree(directory, ignore_errors=True)
