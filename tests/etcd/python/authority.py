"""gRPC's C library sends its target as :authority, although that is often no valid host. etcd accepts it."""

import sys
import time

import grpc
from aetcd.rpc import rpc_pb2 as pb
from aetcd.rpc.rpc_pb2_grpc import KVStub

ENDPOINTS = sys.argv[1].split(",")
PATIENCE = 60


def connect(endpoints, *options):
    return KVStub(grpc.insecure_channel("ipv4:" + ",".join(endpoints), [("grpc.enable_http_proxy", 0), *options]))


def read(kv, **arguments):
    return kv.Range(pb.RangeRequest(key=b"key"), timeout=PATIENCE, wait_for_ready=True, **arguments)


def each_of_several_endpoints_answers():
    kv = connect(ENDPOINTS, ("grpc.lb_policy_name", "round_robin"))
    kv.Put(pb.PutRequest(key=b"key", value=b"value"), timeout=PATIENCE, wait_for_ready=True)
    members, deadline = set(), time.monotonic() + PATIENCE
    while len(members) < len(ENDPOINTS):
        assert time.monotonic() < deadline, members
        members.add(read(kv).header.member_id)


def any_authority_is_accepted():
    for authority in ["localhost:1", "a:1,b:2", "http://host:2379", "#initially=[a;b]", "/run/etcd.sock", "a b", "%" * 5000]:
        kv = connect(ENDPOINTS[:1], ("grpc.default_authority", authority))
        # Later calls use the table of HPACK. The long field continues in a second frame.
        for metadata in [[], [], [("note", "x" * 20_000)], []]:
            assert read(kv, metadata=metadata).kvs[0].value == b"value", authority


for test in [each_of_several_endpoints_answers, any_authority_is_accepted]:
    test()
    print("ok     ", test.__name__.replace("_", " "))
