"""The column of kube-apiserver: starts one, and creates, reads and watches ConfigMaps through it."""

import json
import os
import secrets
import socket
import ssl
import subprocess
import sys
import tempfile
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path

from column import ENDPOINTS, TIMEOUT_SECONDS, in_background, report, rounds, write_and_read

OBJECTS = "/api/v1/namespaces/default/configmaps"


class ApiServer:
    def __init__(self) -> None:
        folder = Path(tempfile.mkdtemp())
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.port: int = listener.getsockname()[1]
        self.token = secrets.token_hex()
        (folder / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        subprocess.run(["openssl", "genrsa", "-out", folder / "accounts.key", "2048"], check=True)
        flags = {
            "etcd-servers": ",".join(ENDPOINTS),
            "secure-port": self.port,
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "service-cluster-ip-range": "10.0.0.0/24",
            "cert-dir": folder,
            "token-auth-file": folder / "tokens.csv",
            "service-account-key-file": folder / "accounts.key",
            "service-account-signing-key-file": folder / "accounts.key",
            "service-account-issuer": "https://localhost",
        }
        arguments = [f"--{name}={value}" for name, value in flags.items()]
        self.process = subprocess.Popen([os.environ["KUBE_APISERVER"], *arguments], stdout=sys.stderr)
        self.wait_until_ready(folder / "apiserver.crt")

    def wait_until_ready(self, certificate: Path) -> None:
        for _ in rounds(0.5):
            if self.process.poll() is not None:
                sys.exit("kube-apiserver has ended")
            try:
                self.trust = ssl.create_default_context(cafile=certificate)
                self.send("/readyz").read()
                self.send("/api/v1/namespaces/default").read()
                return
            except OSError as error:
                print(error, file=sys.stderr)

    def send(self, path: str, body: object = None, timeout: float | None = TIMEOUT_SECONDS) -> HTTPResponse:
        connection = HTTPSConnection("127.0.0.1", self.port, timeout=timeout, context=self.trust)
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        if response.status >= 300:
            raise OSError(response.status, response.read())
        return response

    def create(self, name: str) -> None:
        self.send(OBJECTS, {"metadata": {"name": name}}).read()


def report_end(name: str, watch: HTTPResponse) -> None:
    try:
        report(f"ended {name} after {watch.readlines()[-1:]}")
    except Exception as error:
        report(f"ended {name} {error!r}")


def main() -> None:
    server = ApiServer()
    server.create("read")
    in_background(report_end, "busy", server.send(f"{OBJECTS}?watch=1", timeout=None))
    in_background(report_end, "quiet", server.send("/api/v1/secrets?watch=1", timeout=None))
    write_and_read(lambda number: server.create(f"written-{number}"), lambda: server.send(f"{OBJECTS}/read").read())


if __name__ == "__main__":
    main()
