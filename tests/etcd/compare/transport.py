"""gRPC and the JSON gateway with one interface: a request is a message, an answer is a dictionary in JSON form."""

import http.client
import json
import queue
import threading

import grpc
from aetcd.rpc import rpc_pb2_grpc as stubs
from google.protobuf.json_format import MessageToDict

TIMEOUT = 20

# For each type of request: the gRPC service, its method and the path in the gateway.
ROUTES = {
    "RangeRequest": (stubs.KVStub, "Range", "kv/range"),
    "PutRequest": (stubs.KVStub, "Put", "kv/put"),
    "DeleteRangeRequest": (stubs.KVStub, "DeleteRange", "kv/deleterange"),
    "TxnRequest": (stubs.KVStub, "Txn", "kv/txn"),
    "CompactionRequest": (stubs.KVStub, "Compact", "kv/compaction"),
    "LeaseGrantRequest": (stubs.LeaseStub, "LeaseGrant", "lease/grant"),
    "LeaseRevokeRequest": (stubs.LeaseStub, "LeaseRevoke", "lease/revoke"),
    "LeaseKeepAliveRequest": (stubs.LeaseStub, "LeaseKeepAlive", "lease/keepalive"),
    "LeaseTimeToLiveRequest": (stubs.LeaseStub, "LeaseTimeToLive", "lease/timetolive"),
    "LeaseLeasesRequest": (stubs.LeaseStub, "LeaseLeases", "lease/leases"),
    "AlarmRequest": (stubs.MaintenanceStub, "Alarm", "maintenance/alarm"),
    "AuthenticateRequest": (stubs.AuthStub, "Authenticate", "auth/authenticate"),
}


def as_json(message):
    return MessageToDict(message, preserving_proto_field_name=True)


def as_error(error):
    return {"code": error.code().value[0], "error": error.details()}


class Grpc:
    def __init__(self, address):
        self.channel = grpc.insecure_channel(address)

    def call(self, request):
        service, name, _ = ROUTES[type(request).__name__]
        method = getattr(service(self.channel), name)
        try:
            if name == "LeaseKeepAlive":
                [answer] = method(iter([request]), timeout=TIMEOUT)
                return {"result": as_json(answer)}
            return as_json(method(request, timeout=TIMEOUT))
        except grpc.RpcError as error:
            return as_error(error)

    def watch_stream(self):
        return GrpcStream(self.channel)

    def close(self):
        self.channel.close()


class GrpcStream:
    """A stream with any number of watches."""

    def __init__(self, channel):
        self.requests, self.answers = queue.Queue(), queue.Queue()
        self.call = stubs.WatchStub(channel).Watch(iter(self.requests.get, None))
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        try:
            for answer in self.call:
                self.answers.put(as_json(answer))
        except grpc.RpcError as error:
            self.answers.put(as_error(error))

    def send(self, request):
        self.requests.put(request)

    def receive(self):
        try:
            return self.answers.get(timeout=TIMEOUT)
        except queue.Empty:
            return {"error": "no answer"}

    def close(self):
        self.requests.put(None)
        self.call.cancel()


class Gateway:
    """With `other_spelling`, requests have names in camelCase and enums as numbers."""

    def __init__(self, address, other_spelling):
        self.address, self.other_spelling = address, other_spelling
        self.connection = http.client.HTTPConnection(address, timeout=TIMEOUT)

    def post(self, path, request):
        body = MessageToDict(request, use_integers_for_enums=True) if self.other_spelling else as_json(request)
        self.connection.request("POST", f"/v3/{path}", json.dumps(body).encode())
        return self.connection.getresponse()

    def call(self, request):
        response = self.post(ROUTES[type(request).__name__][2], request)
        return {"http_status": response.status, **json.load(response)}

    def watch_stream(self):
        return GatewayStream(self.address, self.other_spelling)

    def close(self):
        self.connection.close()


class EtcdGateway(Gateway):
    """Some builds of etcd repeat `message` as `error`, and raftkv must do so. That of Debian does not."""

    def call(self, request):
        answer = super().call(request)
        return {"error": answer["message"], **answer} if "message" in answer else answer


class GatewayStream(Gateway):
    """A stream with one watch."""

    def send(self, request):
        self.response = self.post("watch", request)

    def receive(self):
        try:
            line = json.loads(self.response.readline() or '{"error": "end of the stream"}')
        except TimeoutError:
            return {"error": "no answer"}
        return line.get("result", line)
