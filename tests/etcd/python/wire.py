"""Sends the same requests to etcd and raftkv, and compares how the answers are wrapped. compare.sh has their content.

Usage: wire.py ETCD_ADDRESS RAFTKV_ADDRESS
"""

import base64
import json
import re
import socket
import sys

import h2.connection
import h2.events

# Fields of etcd that raftkv omits. It refuses the requests of foreign web pages, and sends no trailers in HTTP/1.
OMITTED = re.compile("Access-Control-.*|Trailer|Grpc-Trailer-Content-Type|X-Content-Type-Options")
# Fields for caches and proxies that raftkv adds, and the time.
ADDED = re.compile("(?i)Cache-Control|X-Accel-Buffering|Date")
# Fields whose values are the text of a message, or its length.
FREE = ("Content-Length", "Www-Authenticate")
SIZES = {"small": 10, "medium": 5000, "large": 400_000}


def text(value):
    return base64.b64encode(value.encode()).decode()


def connect(address):
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), timeout=30)


def shape(piece):
    """The names in a piece of a body, if it is one JSON document."""
    try:
        document = json.loads(piece)
    except ValueError:
        return piece if len(piece) < 100 else "no whole document"
    # Only some builds of etcd have these, and raftkv serves the clients of all.
    return sorted(document.keys() - {"error", "storage"})


def http1(address, path, body=None, fields=(), version="1.1", chunks=None, method=None):
    """Returns the status, the fields and the pieces of an answer. Of a stream it reads that many chunks."""
    data = b"" if body is None else json.dumps(body).encode()
    head = [f"{method or ('GET' if body is None else 'POST')} {path} HTTP/{version}", "Host: localhost", *fields]
    with connect(address) as connection, connection.makefile("rb") as answer:
        connection.sendall("\r\n".join([*head, f"Content-Length: {len(data)}", "", ""]).encode() + data)
        status = answer.readline().decode().strip()
        found = dict(line.decode().strip().split(": ", 1) for line in iter(answer.readline, b"\r\n"))
        lower = {name.lower(): value for name, value in found.items()}
        pieces = []
        if "transfer-encoding" in lower:
            while len(pieces) != chunks and (size := int(answer.readline(), 16)):
                # etcd sends the line end after a large document separately.
                pieces.extend(filter(bytes.strip, [answer.read(size + 2)[:-2]]))
        else:
            pieces.append(answer.read(int(lower.get("content-length", -1))))
    return status, found, pieces


def gateway(address, *request, **options):
    status, fields, pieces = http1(address, *request, **options)
    if options.get("version") == "1.0":
        # A length is optional there.
        fields.pop("Content-Length", None)
    kept = {name: value for name, value in fields.items() if not OMITTED.fullmatch(name) and not ADDED.fullmatch(name)}
    return status, {name: name in FREE or value for name, value in kept.items()}, [shape(piece) for piece in pieces]


def grpc(address, method, message, metadata=()):
    """Returns the header, the number of messages and the trailers of a call."""
    client = h2.connection.H2Connection()
    client.initiate_connection()
    head = [(":method", "POST"), (":scheme", "http"), (":authority", address), (":path", f"/etcdserverpb.{method}")]
    client.send_headers(1, [*head, ("content-type", "application/grpc"), ("te", "trailers"), *metadata])
    client.send_data(1, b"\0" + len(message).to_bytes(4, "big") + message, end_stream=True)
    blocks, data = [], b""
    with connect(address) as connection:
        while True:
            connection.sendall(client.data_to_send())
            received = connection.recv(1 << 16)
            assert received, "the connection has ended"
            for event in client.receive_data(received):
                if isinstance(event, (h2.events.ResponseReceived, h2.events.TrailersReceived)):
                    fields = {name.decode(): value.decode() for name, value in event.headers}
                    blocks.append({name: value for name, value in fields.items() if not ADDED.fullmatch(name)})
                elif isinstance(event, h2.events.DataReceived):
                    data += event.data
                    client.acknowledge_received_data(event.flow_controlled_length, 1)
                elif isinstance(event, (h2.events.StreamEnded, h2.events.StreamReset)):
                    is_one_message = bool(data) and int.from_bytes(data[1:5], "big") == len(data) - 5
                    return type(event).__name__, blocks, is_one_message


def with_key(key):
    """A message whose first field is this short text."""
    return bytes([10, len(key)]) + key.encode()


def answers(address):
    """Yields the name and the description of each answer."""
    for name, size in SIZES.items():
        key = {"key": text(name)}
        yield f"put {name}", gateway(address, "/v3/kv/put", {**key, "value": text("v" * size)})
        yield f"range {name}", gateway(address, "/v3/kv/range", key)
        yield f"range {name} in HTTP/1.0", gateway(address, "/v3/kv/range", key, version="1.0")
        yield f"range {name} and close", gateway(address, "/v3beta/kv/range", key, ["Connection: close"])
        yield f"txn {name}", gateway(address, "/v3/kv/txn", {"success": [{"request_range": key}]})
        yield f"watch {name}", gateway(address, "/v3/watch", {"create_request": {**key, "start_revision": 1}}, chunks=2)
        yield f"gRPC range {name}", grpc(address, "KV/Range", with_key(name))
    yield "error", gateway(address, "/v3/kv/range", {})
    yield "missing lease", gateway(address, "/v3/lease/revoke", {"ID": 5})
    yield "grant", gateway(address, "/v3/lease/grant", {"ID": 5, "TTL": 600})
    yield "renewal", gateway(address, "/v3/lease/keepalive", {"ID": 5})
    yield "snapshot", gateway(address, "/v3/maintenance/snapshot", {}, chunks=2)
    yield "version", gateway(address, "/version")
    yield "unknown version of the gateway", http1(address, "/v3/unknown", {})[0]
    yield "repeated slash", gateway(address, "//v3/kv//range?a=b", {})
    yield "options", gateway(address, "/v3/kv/range", method="OPTIONS")
    yield "gRPC error", grpc(address, "KV/Range", b"")
    yield "gRPC renewal", grpc(address, "Lease/LeaseKeepAlive", b"\x08\x05")
    key = {"key": text("small")}
    for field in ["Hasleader: true", "Client-Api-Version: 3.5", "Unknown: 1"]:
        yield field, gateway(address, "/v3/kv/range", key, [f"Grpc-Metadata-{field}"])

    login = {"name": "root", "password": "secret"}
    root = {"user": "root", "role": "root"}
    for path, body in [("user/add", login), ("role/add", {"name": "root"}), ("user/grant", root), ("enable", {})]:
        yield path, gateway(address, f"/v3/auth/{path}", body)
    token = json.loads(http1(address, "/v3/auth/authenticate", login)[2][0])["token"]
    for field in ["Authorization", "Grpc-Metadata-Authorization", "Grpc-Metadata-Token"]:
        yield field, gateway(address, "/v3/kv/range", key, [f"{field}: {token}"])
        yield f"wrong {field}", gateway(address, "/v3/kv/range", key, [f"{field}: wrong.1"])
    yield "refused snapshot", "200" in http1(address, "/v3/maintenance/snapshot", {}, ["Authorization: wrong.1"])[0]
    yield "gRPC token", grpc(address, "KV/Range", with_key("small"), [("token", token)])
    yield "gRPC wrong token", grpc(address, "KV/Range", with_key("small"), [("token", "wrong.1")])


def main():
    reference, ours = (dict(answers(address)) for address in sys.argv[1:3])
    different = [name for name in reference if reference[name] != ours[name]]
    for name in different:
        print(f"FAILED  {name}\n  etcd:   {reference[name]}\n  raftkv: {ours[name]}")
    print(f"{len(reference) - len(different)} of {len(reference)} answers are wrapped as in etcd")
    sys.exit(bool(different))


main()
