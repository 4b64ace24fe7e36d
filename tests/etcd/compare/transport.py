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
    "AuthEnableRequest": (stubs.AuthStub, "AuthEnable", "auth/enable"),
    "AuthDisableRequest": (stubs.AuthStub, "AuthDisable", "auth/disable"),
    "AuthStatusRequest": (stubs.AuthStub, "AuthStatus", "auth/status"),
    "AuthUserAddRequest": (stubs.AuthStub, "UserAdd", "auth/user/add"),
    "AuthUserGetRequest": (stubs.AuthStub, "UserGet", "auth/user/get"),
    "AuthUserListRequest": (stubs.AuthStub, "UserList", "auth/user/list"),
    "AuthUserDeleteRequest": (stubs.AuthStub, "UserDelete", "auth/user/delete"),
    "AuthUserChangePasswordRequest": (stubs.AuthStub, "UserChangePassword", "auth/user/changepw"),
    "AuthUserGrantRoleRequest": (stubs.AuthStub, "UserGrantRole", "auth/user/grant"),
    "AuthUserRevokeRoleRequest": (stubs.AuthStub, "UserRevokeRole", "auth/user/revoke"),
    "AuthRoleAddRequest": (stubs.AuthStub, "RoleAdd", "auth/role/add"),
    "AuthRoleGetRequest": (stubs.AuthStub, "RoleGet", "auth/role/get"),
    "AuthRoleListRequest": (stubs.AuthStub, "RoleList", "auth/role/list"),
    "AuthRoleDeleteRequest": (stubs.AuthStub, "RoleDelete", "auth/role/delete"),
    "AuthRoleGrantPermissionRequest": (stubs.AuthStub, "RoleGrantPermission", "auth/role/grant"),
    "AuthRoleRevokePermissionRequest": (stubs.AuthStub, "RoleRevokePermission", "auth/role/revoke"),
}


def as_json(message):
    return MessageToDict(message, preserving_proto_field_name=True)


def as_error(error):
    return {"code": error.code().value[0], "error": error.details()}


def metadata(token):
    return [("token", token)] if token else []


class Grpc:
    def __init__(self, address):
        self.channel = grpc.insecure_channel(address)

    def call(self, request, token):
        service, name, _ = ROUTES[type(request).__name__]
        method = getattr(service(self.channel), name)
        try:
            if name == "LeaseKeepAlive":
                [answer] = method(iter([request]), timeout=TIMEOUT, metadata=metadata(token))
                return {"result": as_json(answer)}
            return as_json(method(request, timeout=TIMEOUT, metadata=metadata(token)))
        except grpc.RpcError as error:
            return as_error(error)

    def watch_stream(self, token):
        return GrpcStream(self.channel, token)

    def close(self):
        self.channel.close()


class GrpcStream:
    """A stream with any number of watches."""

    def __init__(self, channel, token):
        self.requests, self.answers = queue.Queue(), queue.Queue()
        self.call = stubs.WatchStub(channel).Watch(iter(self.requests.get, None), metadata=metadata(token))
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

    def post(self, path, request, token):
        body = MessageToDict(request, use_integers_for_enums=True) if self.other_spelling else as_json(request)
        self.connection.request("POST", f"/v3/{path}", json.dumps(body).encode(), {"Authorization": token} if token else {})
        return self.connection.getresponse()

    def call(self, request, token):
        response = self.post(ROUTES[type(request).__name__][2], request, token)
        return {"http_status": response.status, **json.load(response)}

    def watch_stream(self, token):
        return GatewayStream(self.address, self.other_spelling, token)

    def close(self):
        self.connection.close()


class EtcdGateway(Gateway):
    """Some builds of etcd repeat `message` as `error`, and raftkv must do so. That of Debian does not."""

    def call(self, request, token):
        answer = super().call(request, token)
        return {"error": answer["message"], **answer} if "message" in answer else answer


class GatewayStream(Gateway):
    """A stream with one watch."""

    def __init__(self, address, other_spelling, token):
        super().__init__(address, other_spelling)
        self.token = token

    def send(self, request):
        self.connection.close()
        self.response = self.post("watch", request, self.token)

    def receive(self):
        try:
            line = json.loads(self.response.readline() or '{"error": "end of the stream"}')
        except TimeoutError:
            return {"error": "no answer"}
        return line.get("result", line)
