"""Random requests, valid and invalid. A seed uses few keys, values and leases, so that its requests interact."""

import random

from aetcd.rpc import rpc_pb2 as pb

KEYS = [b"\0", b"/", b"/a", b"/a\0", b"/a/b", b"/a/c", b"/a0", b"/b", b"a", b"a\xff", b"b", "é".encode(), b"\xff", b"\xff\xff"]
VALUES = [b"", b"\0", b"1", b"10", b"2", b"value", b"\xfb\xff\xfe", b"x" * 70]
LEASES = [1, 1 << 40, (1 << 61) - 1, 1 << 62, (1 << 63) - 1, -2, -(1 << 63)]
# The sort of etcd is stable for up to six keys. With more, the order of ties is arbitrary.
STABLE_SORT = 6
MAX_OPERATIONS = 128
MAX_REQUEST_BYTES = 3 << 19


class Generator(random.Random):
    def __init__(self, seed):
        super().__init__(seed)
        self.keys = self.sample(KEYS, self.choice([3, STABLE_SORT, STABLE_SORT, len(KEYS)]))
        self.leases = self.sample(LEASES, 3)
        # The state of the stores, which the caller keeps current.
        self.revision = self.compacted = 0

    def chance(self, probability):
        return self.random() < probability

    def flags(self, **probabilities):
        return {name: self.chance(probability) for name, probability in probabilities.items()}

    def key(self):
        return b"" if self.chance(0.01) else self.choice(self.keys)

    def span(self):
        key = self.key()
        if self.chance(0.15):
            return {"key": min(self.keys), "range_end": self.choice([b"\0", b"\xff" * 3])}
        stem = key.rstrip(b"\xff")
        prefix_end = stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"
        ends = [b"", b"", b"", b"\0", prefix_end, key + b"\0", self.choice(KEYS), self.choice(KEYS)]
        return {"key": key, "range_end": self.choice(ends)}

    def some_revision(self):
        recent = self.revision - self.randrange(8)
        edges = [self.revision + self.randint(0, 2), self.compacted + self.randint(-1, 1)]
        return self.choice([recent] * 5 + edges * 2 + [0, -1])

    def lease(self):
        return self.choice([0, -1, 99]) if self.chance(0.1) else self.choice(self.leases)

    def range(self):
        request = pb.RangeRequest(**self.span(), **self.flags(serializable=0.2, keys_only=0.2, count_only=0.1))
        request.limit = self.choice([0, 0, 0, -1, 1, 1, 2, 3, 100])
        if self.chance(0.25):
            request.revision = self.some_revision()
        if self.chance(0.5):
            request.sort_order = self.randrange(3)
            request.sort_target = self.randrange(5) if len(self.keys) <= STABLE_SORT else 0
        for bound in ["min_mod", "max_mod", "min_create", "max_create"]:
            if self.chance(0.1):
                setattr(request, f"{bound}_revision", self.some_revision())
        return request

    def put(self):
        request = pb.PutRequest(key=self.key(), **self.flags(prev_kv=0.5, ignore_value=0.05, ignore_lease=0.05))
        if not request.ignore_value or self.chance(0.2):
            request.value = self.choice(VALUES)
        if self.chance(0.25):
            request.lease = self.lease()
        return request

    def delete_range(self):
        return pb.DeleteRangeRequest(**self.span(), prev_kv=self.chance(0.5))

    def compare(self):
        operands = [
            {"version": self.randint(-1, 3)},
            {"create_revision": self.some_revision()},
            {"mod_revision": self.some_revision()},
            {"value": self.choice(VALUES)},
            {"lease": self.lease()},
        ]
        target = self.randrange(len(operands))
        operand = self.choice([operands[target]] * 8 + [{}, self.choice(operands)])
        return pb.Compare(**self.span(), result=self.randrange(4), target=target, **operand)

    def operation(self, depth):
        if self.chance(0.005):
            return pb.RequestOp()
        if depth < 2 and self.chance(0.15):
            return pb.RequestOp(request_txn=self.txn(depth + 1))
        make = self.choice([self.range] * 3 + [self.put] * 3 + [self.delete_range])
        return pb.RequestOp(**{f"request_{make.__name__}": make()})

    def txn(self, depth=0):
        def branch():
            return [self.operation(depth) for _ in range(self.choice([0, 1, 1, 2, 2, 4]))]

        compares = [self.compare() for _ in range(self.choice([0, 1, 1, 1, 2]))]
        return pb.TxnRequest(compare=compares, success=branch(), failure=branch())

    def near_limit(self):
        key, count = self.key(), MAX_OPERATIONS + self.randint(-1, 1)
        reads = pb.TxnRequest(success=[{"request_range": {"key": key}}] * count)
        compares = pb.TxnRequest(compare=[{"key": key}] * count)
        nested = pb.TxnRequest(success=[{"request_txn": reads}])
        return self.choice([reads, compares, nested, pb.PutRequest(key=key, value=bytes(MAX_REQUEST_BYTES + 1))])

    def grant(self):
        # No lease expires during a seed. The Go client tests expiry, and ids that the server chooses.
        return pb.LeaseGrantRequest(ID=self.choice(self.leases), TTL=self.choice([900, 3600, 86400, 9_000_000_001]))

    def other_lease_call(self):
        lease = self.lease()
        time_to_live = pb.LeaseTimeToLiveRequest(ID=lease, keys=self.chance(0.7))
        return self.choice(
            [time_to_live, pb.LeaseKeepAliveRequest(ID=lease), pb.LeaseRevokeRequest(ID=lease), pb.LeaseLeasesRequest()]
        )

    def compact(self):
        return pb.CompactionRequest(revision=self.some_revision(), physical=self.chance(0.5))

    def administration(self):
        return self.choice([pb.AlarmRequest(), pb.AuthenticateRequest(name="name", password="password")])

    def watch(self):
        request = pb.WatchCreateRequest(**self.span(), **self.flags(prev_kv=0.5, fragment=0.1))
        request.start_revision = self.choice([0, self.some_revision(), self.some_revision()])
        request.filters.extend(self.choice([[], [], [], [], [0], [1], [0, 1]]))
        request.watch_id = self.choice([0, 0, 0, self.randrange(8)])
        return request

    def cancel(self):
        return pb.WatchCancelRequest(watch_id=self.randrange(8))

    def request(self):
        weights = {
            self.range: 22, self.put: 22, self.delete_range: 3, self.txn: 30, self.near_limit: 0.5,
            self.grant: 5, self.other_lease_call: 7, self.compact: 2, self.administration: 0.5,
            self.watch: 5, self.cancel: 2, pb.WatchProgressRequest: 1,
        }
        return self.choices(list(weights), weights.values())[0]()
