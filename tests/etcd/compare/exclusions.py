"""All cases in which the answers may differ. A run prints how often each applied.

A request in NOT_SENT meets a defect of etcd 3.5.1. A request in UNIMPLEMENTED goes to raftkv first: either raftkv
refuses it with code 12 and changes nothing, or the answers must be equal. docs/etcd.md describes those differences.
"""

from aetcd.rpc import rpc_pb2 as pb


def operations(branch):
    return [getattr(operation, name) for operation in branch if (name := operation.WhichOneof("request"))]


def parts(request, kind):
    """Yields the requests of a kind within a request, itself included."""
    if isinstance(request, kind):
        yield request
    if isinstance(request, pb.TxnRequest):
        for operation in operations([*request.success, *request.failure]):
            yield from parts(operation, kind)


def contains(span, key):
    end = getattr(span, "range_end", b"")
    return key == span.key if not end else key >= span.key and (end == b"\0" or key < end)


def in_sequence(request, first_kind, second_kind):
    """Yields the pairs of operations of a transaction of which the second can run after the first."""
    for txn in parts(request, pb.TxnRequest):
        for branch in map(operations, [txn.success, txn.failure]):
            earlier = []
            for operation in branch:
                yield from ((first, second) for first in earlier for second in parts(operation, second_kind))
                earlier += parts(operation, first_kind)


def nested_compare_of_a_written_key(request):
    pairs = in_sequence(request, (pb.PutRequest, pb.DeleteRangeRequest), pb.TxnRequest)
    return any(
        contains(write, compare.key) or contains(compare, write.key) for write, txn in pairs for compare in txn.compare
    )


def ignore_value_or_lease_in_a_transaction(request):
    puts = parts(request, pb.PutRequest)
    return isinstance(request, pb.TxnRequest) and any(put.ignore_value or put.ignore_lease for put in puts)


def watch_from_a_negative_revision(request):
    """Later versions of etcd refuse it at creation, as raftkv does."""
    return isinstance(request, pb.WatchCreateRequest) and request.start_revision < 0


UNIMPLEMENTED = [nested_compare_of_a_written_key, ignore_value_or_lease_in_a_transaction]
NOT_SENT = [watch_from_a_negative_revision]


def comparable(answer):
    """Removes the parts of an answer that differ between two clusters of etcd, too."""
    if isinstance(answer, list):
        return [comparable(item) for item in answer]
    if not isinstance(answer, dict):
        return answer
    answer = {name: comparable(value) for name, value in answer.items()}
    for identity in answer.keys() & {"cluster_id", "member_id", "raft_term"}:
        answer[identity] = "present"
    for unordered in answer.keys() & {"keys", "leases"}:
        answer[unordered].sort(key=str)
    if "grantedTTL" in answer and 0 <= int(answer["grantedTTL"]) - int(answer.get("TTL", 0)) < 300:
        answer["TTL"] = "nearly all"
    return answer
