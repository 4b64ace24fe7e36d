#!/usr/bin/env python3
"""Tests the Dockerfile and deploy/compose.yaml without a container engine.

Each node runs in the read-only file system of the image and in its own network namespace, with the user, entry
point, variables, volume and health checks of these files. A hosts file stands for DNS.

Usage, as root:  tests/deployment/containers.py
Needs Docker Compose (no engine), iproute2, openssl and curl. BINARIES is as in common.sh.
"""
import http.server
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
FINAL_STAGE = (REPOSITORY / "Dockerfile").read_text().split("FROM scratch\n")[1]
IMAGE = dict(line.split(" ", 1) for line in FINAL_STAGE.splitlines())
NETWORK = "10.0.0"


def run(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def eventually(action, *arguments):
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        try:
            return action(*arguments)
        except subprocess.CalledProcessError:
            time.sleep(0.2)
    return action(*arguments)


class Container:
    """A copy of the image with a volume and an address."""

    count = 0

    def __init__(self, host, variables, volume, is_healthy):
        Container.count += 1
        self.name, self.address = f"c{Container.count}", f"{NETWORK}.{Container.count}"
        self.variables = dict(pair.split("=") for pair in IMAGE["ENV"].split()) | variables
        self.is_healthy = is_healthy
        self.volume = Path(f"{self.name}-volume")
        self.process = None
        with open("image/etc/hosts", "a") as hosts:
            print(self.address, host, file=hosts)
        run("sh", "-ec", f"""
            mkdir {self.name}
            mount --bind -o ro image {self.name}
            mount -t proc proc {self.name}/proc
            cp -a image{volume} {self.volume}
            mount --bind {self.volume} {self.name}{volume}
            ip netns add {self.name}
            ip link add {self.name} up master switch type veth peer eth0 netns {self.name}
            ip -n {self.name} address add {self.address}/24 dev eth0
            ip -n {self.name} link set eth0 up
            ip -n {self.name} link set lo up""")

    def command(self, *words):
        variables = [f"{name}={value}" for name, value in self.variables.items()]
        return ["ip", "netns", "exec", self.name, "env", "-i", *variables,
                shutil.which("chroot"), f"--userspec={IMAGE['USER']}", self.name, *words]

    def start(self):
        with open("nodes.log", "a") as log:
            self.process = subprocess.Popen(self.command(*json.loads(IMAGE["ENTRYPOINT"])), stderr=log)

    def stop(self):
        self.process.terminate()
        assert self.process.wait(30) == 0

    def get(self, port, path):
        return run("curl", "-sf", "--noproxy", "*", f"{self.address}:{port}{path}")


def image_alone():
    """Without variables the image refuses to start. It runs with those of the command that it prints."""
    node = Container("alone", {}, IMAGE["VOLUME"], lambda node: node.get(8080, "/readyz"))
    refused = subprocess.run(node.command(*json.loads(IMAGE["ENTRYPOINT"])), stderr=subprocess.PIPE, text=True, timeout=60)
    advice = re.search(r"docker run -e (\w+)=(\w+) -p 127\.0\.0\.1:", refused.stderr)
    assert refused.returncode == 2 and advice, refused
    node.variables[advice[1]] = advice[2]
    yield node


def compose():
    program = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]
    project = json.loads(run(*program, "-f", REPOSITORY / "deploy/compose.yaml", "config", "--format", "json"))
    for name, service in project["services"].items():
        def is_healthy(node, service=service):
            node.get(service["ports"][0]["target"], "/healthz")
            run(*node.command(*service["healthcheck"]["test"][1:]))

        yield Container(name, service["environment"], service["volumes"][0]["target"], is_healthy)


def check(nodes):
    for node in nodes:
        node.start()
    for node in nodes:
        eventually(node.is_healthy, node)
    for node in nodes:
        run(*node.command("kvctl", "set", "last", node.name))
        node.stop()
        node.start()
        eventually(node.is_healthy, node)
        for reader in nodes:
            assert json.loads(reader.get(8080, "/get?key=last"))["value"] == node.name
    for node in nodes:
        node.stop()


class EmptyBucket(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = b"<ListBucketResult></ListBucketResult>"
        self.send_response(200 if "list-type" in self.path else 404)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def check_authorities():
    """The image has the public authorities, and kvctl reads their file without a variable."""
    bundle = Path("image/etc/ssl/certs/ca-certificates.crt")
    assert "ISRG Root X1" in run("openssl", "storeutl", "-noout", "-text", bundle)
    run("sh", "-ec", """
        ip link set lo up
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=127.0.0.1 -keyout s3.key -out s3.pem 2>/dev/null""")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("s3.pem", "s3.key")
    server = http.server.HTTPServer(("127.0.0.1", 0), EmptyBucket)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    variables = {"AWS_ENDPOINT_URL": f"https://127.0.0.1:{server.server_port}",
                 "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "secret"}
    command = [shutil.which("chroot"), f"--userspec={IMAGE['USER']}", "image",
               "/usr/bin/kvctl", "archive", "status", "s3://b"]
    for added, expected in ("", "set AWS_CA_BUNDLE"), (Path("s3.pem").read_text(), "has no archive"):
        bundle.write_text(bundle.read_text() + added)
        printed = subprocess.run(command, env=variables, stderr=subprocess.PIPE, text=True).stderr
        assert expected in printed, printed
    print("ok      kvctl archive trusts the authorities of the image")


def check_all(work):
    binaries = Path(os.environ.get("BINARIES", REPOSITORY / "target/release")).resolve()
    os.chdir(work)
    run(REPOSITORY / "packaging/image/root", binaries, "image")
    run("sh", "-ec", f"""
        mkdir image/proc
        touch nodes.log
        mount -t tmpfs tmpfs /run
        ip link add switch up type bridge
        ip address add {NETWORK}.254/24 dev switch""")
    check_authorities()
    for deployment in image_alone, compose:
        try:
            check(list(deployment()))
        except Exception:
            print(run("tail", "-n30", "nodes.log"))
            raise
        print(f"ok      {deployment.__name__}: health checks, writes, reads and a restart of each node")


if os.getpid() == 1 and len(sys.argv) == 2:
    check_all(sys.argv[1])
else:
    # All processes, mounts and addresses end with these namespaces.
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(subprocess.call(["unshare", "--net", "--mount-proc", "--pid", "--kill-child",
                                  sys.executable, __file__, directory]))
