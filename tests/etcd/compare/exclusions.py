"""All cases in which the answers may differ. docs/etcd.md describes the intended differences."""

from aetcd.rpc import rpc_pb2 as pb

UNIMPLEMENTED, OUT_OF_RANGE = 12, 11
DUPLICATE = "etcdserver: duplicate key given in txn request"
WRITES = (pb.PutRequest, pb.DeleteRangeRequest)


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
    pairs = in_sequence(request, WRITES, pb.TxnRequest)
    return any(
        contains(write, compare.key) or contains(compare, write.key) for write, txn in pairs for compare in txn.compare
    )


def ignore_value_or_lease_in_a_transaction(request):
    puts = parts(request, pb.PutRequest)
    return isinstance(request, pb.TxnRequest) and any(put.ignore_value or put.ignore_lease for put in puts)


def put_within_an_open_ended_delete(request):
    """etcd misses this duplicate, because its check takes the range end 0x00 literally."""
    pairs = [*in_sequence(request, *WRITES), *map(reversed, in_sequence(request, *reversed(WRITES)))]
    return any(delete.range_end == b"\0" and contains(delete, put.key) for put, delete in pairs)


def put_and_later_delete_in_separate_nested_transactions(request):
    """etcd misses this duplicate, because it checks a nested put only against the deletes that it has seen."""
    return any(
        contains(delete, put.key)
        for first, second in in_sequence(request, pb.TxnRequest, pb.TxnRequest)
        for put in parts(first, pb.PutRequest)
        for delete in parts(second, pb.DeleteRangeRequest)
    )


def faults(request, etcd):
    """Returns the errors that parts of a request deserve in the current state of etcd."""
    found = {etcd.call(read).get("error") for read in parts(request, pb.RangeRequest)} - {None}
    for put in parts(request, pb.PutRequest):
        if put.lease and etcd.call(pb.LeaseTimeToLiveRequest(ID=put.lease))["TTL"] == "-1":
            found.add("etcdserver: requested lease not found")
        if (put.ignore_value or put.ignore_lease) and "kvs" not in etcd.call(pb.RangeRequest(key=put.key)):
            found.add("etcdserver: key not found")
    return found


def refusal(request, answer, etcd):
    """Names the reason for which raftkv alone may refuse a request. The refusal must still change nothing."""
    rules = []
    if answer.get("code") == UNIMPLEMENTED:
        rules = [nested_compare_of_a_written_key, ignore_value_or_lease_in_a_transaction]
    elif answer.get("error") == DUPLICATE:
        rules = [put_within_an_open_ended_delete, put_and_later_delete_in_separate_nested_transactions]
    elif answer.get("code") == OUT_OF_RANGE and any(parts(request, WRITES)) and answer["error"] in faults(request, etcd):
        return "unreadable_revision_in_a_transaction_that_can_write"
    return next((rule.__name__ for rule in rules if rule(request)), None)


def choice_among_several_faults(request, answers, etcd):
    """Both stores refuse the request, for different reasons that both hold."""
    errors = {answer.get("error") for answer in answers}
    return len(errors) == 2 and errors <= faults(request, etcd)


def negative_revision_in_a_transaction(request):
    """etcd reports a compacted revision, although it reads the current state outside a transaction."""
    return isinstance(request, pb.TxnRequest) and any(read.revision < 0 for read in parts(request, pb.RangeRequest))


def limit_and_sort_target_without_order(request):
    """etcd applies the limit before it sorts."""
    return any(read.limit > 0 and read.sort_target and not read.sort_order for read in parts(request, pb.RangeRequest))


def watch_from_a_negative_revision(request):
    """etcd 3.5.30 refuses it at creation, as raftkv does. Older references differ."""
    return isinstance(request, pb.WatchCreateRequest) and request.start_revision < 0


def defect_of_etcd(request):
    """Names the reason for which a request is not sent."""
    rules = [negative_revision_in_a_transaction, limit_and_sort_target_without_order, watch_from_a_negative_revision]
    return next((rule.__name__ for rule in rules if rule(request)), None)


def free_id_of_compacted_watch(etcd_stream, watch):
    """etcd reserves the id until the client cancels the watch. raftkv frees it at once."""
    etcd_stream.transport.send(pb.WatchRequest(cancel_request={"watch_id": watch}))
    etcd_stream.next_notice()


def comparable(answer):
    """Removes the parts of an answer that differ between two clusters of etcd too, and two revisions that etcd omits."""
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
    if "response_txn" in answer:
        answer["response_txn"]["header"].pop("revision", None)
    if "compact_revision" in answer:
        answer["header"].pop("revision", None)
    return answer
