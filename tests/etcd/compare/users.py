"""Random requests of the Auth service, and the callers that result from logins."""

import base64
from collections.abc import Iterator
from typing import NamedTuple

from aetcd.rpc import rpc_pb2 as pb
from google.protobuf.message import Message

from generator import Generator

# The passwords, and their bcrypt hashes. A change of a password can carry either.
HASHES = {
    "one": b"$2a$04$abcdefghijklmnopqrstuuuiMd1XkP3MYkehzxpPHB6m5Tr0FZSYG",
    "two": b"$2a$04$abcdefghijklmnopqrstuuIHDRnKw4Zdb/3/EAZQMg/2vwJPJBL7u",
}
USERS, ROLES = ["alice", "bob", "é é"], ["app", "ops", "ü/ *"]
READ_AND_WRITE = 2
CHANGES = (
    pb.AuthEnableRequest, pb.AuthDisableRequest, pb.AuthUserAddRequest, pb.AuthUserDeleteRequest,
    pb.AuthUserChangePasswordRequest, pb.AuthUserGrantRoleRequest, pb.AuthUserRevokeRoleRequest, pb.AuthRoleAddRequest,
    pb.AuthRoleDeleteRequest, pb.AuthRoleGrantPermissionRequest, pb.AuthRoleRevokePermissionRequest,
)


class Caller(NamedTuple):
    """The sender of a request, with its token for etcd and its token for raftkv."""

    name: str
    tokens: tuple[str, ...] = ("", "")


ANONYMOUS = Caller("nobody")
UNKNOWN = Caller("an unknown token", ("unknown.1", "unknown.1"))
# The comparison itself reads and writes as this user. No random request names it.
OBSERVER_LOGIN = pb.AuthenticateRequest(name="observer", password="one")
OBSERVER_RIGHTS = pb.AuthUserGrantRoleRequest(user="observer", role="root")


def hashed(password: str) -> dict[str, str]:
    return {"hashedPassword": base64.b64encode(HASHES[password]).decode()}


class Users:
    """Draws requests and callers. It follows the successful requests, so that most new ones are valid."""

    def __init__(self, generator: Generator) -> None:
        self.random = generator
        self.is_enabled = False
        self.observer = ANONYMOUS
        self.passwords: dict[str, str] = {}
        self.granted: list[pb.AuthRoleGrantPermissionRequest] = []
        self.logged_in: list[Caller] = []
        self.logged_out = [UNKNOWN]

    def preparation(self) -> Iterator[Message]:
        """Yields the first requests of a seed. Most seeds then have several users with different rights."""
        yield pb.AuthUserAddRequest(name=OBSERVER_LOGIN.name, password=OBSERVER_LOGIN.password)
        if self.random.chance(0.1):
            return
        for role in ROLES:
            yield pb.AuthRoleAddRequest(name=role)
            yield from (self.grant_permission(role) for _ in range(3))
        for user in [*USERS, "root"]:
            yield pb.AuthUserAddRequest(name=user, password="one")
            for role in ["root"] if user == "root" else self.random.sample(ROLES, 2):
                yield pb.AuthUserGrantRoleRequest(user=user, role=role)
        yield pb.AuthEnableRequest()

    def note_success(self, request: Message, answers: list[dict]) -> None:
        match request:
            case pb.AuthEnableRequest():
                self.is_enabled = True
            case pb.AuthDisableRequest():
                self.is_enabled, self.observer = False, ANONYMOUS
                self.logged_out += self.logged_in
                self.logged_in = []
            case pb.AuthenticateRequest():
                caller = Caller(request.name, tuple(answer["token"] for answer in answers))
                if request.name == OBSERVER_LOGIN.name:
                    self.observer = caller
                else:
                    self.logged_in.append(caller)
            case pb.AuthUserAddRequest() | pb.AuthUserChangePasswordRequest():
                known = (word for word in HASHES if hashed(word)["hashedPassword"] == request.hashedPassword)
                self.passwords[request.name] = request.password or next(known, "")
                self.log_out(request.name)
            case pb.AuthUserDeleteRequest():
                del self.passwords[request.name]
                self.log_out(request.name)
            case pb.AuthRoleGrantPermissionRequest():
                self.granted.append(request)

    def log_out(self, name: str) -> None:
        self.logged_out += [caller for caller in self.logged_in if caller.name == name]
        self.logged_in = [caller for caller in self.logged_in if caller.name != name]

    def caller(self, request: Message) -> Caller:
        if self.random.chance(0.08):
            return self.random.choice([ANONYMOUS, self.random.choice(self.logged_out)])
        needs_root = isinstance(request, (*CHANGES, pb.CompactionRequest))
        if not self.logged_in or self.random.chance(0.8 if needs_root else 0.15):
            return self.observer
        return self.random.choice(self.logged_in)

    def name(self, usual: list[str]) -> str:
        return self.random.choice(usual * 6 + ["root"] * 3 + [""])

    def password(self) -> dict[str, str]:
        word = self.random.choice(list(HASHES))
        return {"password": word} if self.random.chance(0.5) else hashed(word)

    def add_user(self) -> Message:
        secret = {"options": {"no_password": True}} if self.random.chance(0.2) else {"password": "two"}
        return pb.AuthUserAddRequest(name=self.name(USERS), **secret)

    def login(self, name: str | None = None) -> Message:
        name = name or self.name(USERS)
        is_right = name in self.passwords and self.random.chance(0.95)
        return pb.AuthenticateRequest(name=name, password=self.passwords[name] if is_right else "wrong")

    def grant_permission(self, role: str | None = None) -> Message:
        request = pb.AuthRoleGrantPermissionRequest(name=role or self.name(ROLES))
        if not self.random.chance(0.02):
            kind = self.random.choice([0, 1, READ_AND_WRITE, READ_AND_WRITE])
            request.MergeFrom(pb.AuthRoleGrantPermissionRequest(perm={"permType": kind, **self.random.span()}))
        return request

    def revoke_permission(self) -> Message:
        if self.granted and self.random.chance(0.7):
            grant = self.random.choice(self.granted)
            return pb.AuthRoleRevokePermissionRequest(role=grant.name, key=grant.perm.key, range_end=grant.perm.range_end)
        return pb.AuthRoleRevokePermissionRequest(role=self.name(ROLES), **self.random.span())

    def request(self) -> Message:
        """Returns a request of the Auth service, or more often one of another service."""
        waiting = sorted(self.passwords.keys() - {OBSERVER_LOGIN.name} - {caller.name for caller in self.logged_in})
        if self.is_enabled and waiting and self.random.chance(0.5 if len(waiting) > 2 else 0.03):
            return self.login(self.random.choice(waiting))
        if self.random.chance(0.75):
            return self.random.request()
        user, role = self.name(USERS), self.name(ROLES)
        weighted = [
            (pb.AuthEnableRequest(), 1 if self.is_enabled else 12), (pb.AuthDisableRequest(), 1),
            (pb.AuthStatusRequest(), 3), (self.login(), 1),
            (self.add_user(), 3), (pb.AuthUserDeleteRequest(name=user), 1),
            (pb.AuthUserChangePasswordRequest(name=user, **self.password()), 1.5),
            (pb.AuthUserGetRequest(name=user), 3), (pb.AuthUserListRequest(), 1),
            (pb.AuthUserGrantRoleRequest(user=user, role=role), 4), (pb.AuthUserRevokeRoleRequest(name=user, role=role), 2),
            (pb.AuthRoleAddRequest(name=role), 3), (pb.AuthRoleDeleteRequest(role=role), 1),
            (pb.AuthRoleGetRequest(role=role), 3), (pb.AuthRoleListRequest(), 1),
            (self.grant_permission(), 6), (self.revoke_permission(), 2),
        ]
        return self.random.choices(*zip(*weighted))[0]
