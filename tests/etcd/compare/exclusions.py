"""All cases in which the answers may differ. docs/etcd/api.md describes the intended differences."""

from copy import deepcopy

from aetcd.rpc import rpc_pb2 as pb

from transport import as_json

DUPLICATE = "etcdserver: duplicate key given in txn request"
DENIED, INVALID_TOKEN = "etcdserver: permission denied", "etcdserver: invalid auth token"
USER_EMPTY = "etcdserver: user name is empty"
COMPACTED = "etcdserver: mvcc: required revision has been compacted"
INVALID_ARGUMENT = 3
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


def refusal(request, answer, ask_etcd):
    """Names the reason for which raftkv alone may refuse a request. The refusal must still change nothing."""
    if answer.get("error") != DUPLICATE:
        return None
    # etcd also checks a branch that does not run.
    if ask_etcd(pb.TxnRequest(failure=[{"request_txn": request}])).get("error") == DUPLICATE:
        return None
    rules = [put_within_an_open_ended_delete, put_and_later_delete_in_separate_nested_transactions]
    return next((rule.__name__ for rule in rules if rule(request)), None)


def negative_revision_in_a_transaction(request, error):
    """etcd takes it for a compacted revision, although it means the present, as outside a transaction."""
    if isinstance(request, pb.TxnRequest) and error == COMPACTED:
        for read in parts(request, pb.RangeRequest):
            read.revision = max(read.revision, 0)


def permission_for_a_reversed_range(request, error):
    """An empty range needs the permission of its key. If its end is lower, etcd's interval tree can miss that."""
    compares = [compare for txn in parts(request, pb.TxnRequest) for compare in txn.compare]
    for span in [*parts(request, (pb.RangeRequest, pb.DeleteRangeRequest, pb.WatchCreateRequest)), *compares]:
        if DENIED in error and b"\0" < span.range_end < span.key:
            span.range_end = span.key


def equivalent(request, answer_of_etcd):
    """If a defect of etcd may have refused a request, returns its name and an equivalent request that avoids it."""
    for rule in [negative_revision_in_a_transaction, permission_for_a_reversed_range]:
        rewritten = deepcopy(request)
        rule(rewritten, answer_of_etcd.get("error") or answer_of_etcd.get("cancel_reason", ""))
        if rewritten != request:
            return rule.__name__, rewritten
    return None, request


def drop_keys_limited_before_sorting(request, answer):
    """With a sort target but no order, etcd sorts only the first `limit` + 1 keys, and so misses the lowest ones."""
    if isinstance(request, pb.TxnRequest):
        branch = request.success if answer.get("succeeded") else request.failure
        for operation, response in zip(operations(branch), answer.get("responses", [])):
            drop_keys_limited_before_sorting(operation, *response.values())
    elif isinstance(request, pb.RangeRequest) and request.sort_target and not request.sort_order:
        if 0 < request.limit < int(answer.get("count", 0)) - 1 and "kvs" in answer:
            answer["kvs"] = len(answer["kvs"])


def drop_hidden_leases(request, etcd, raftkv, ask_etcd):
    """raftkv does not list the leases of other users that have no keys. Returns whether etcd's answer had one."""
    if not isinstance(request, pb.LeaseLeasesRequest) or "error" in raftkv:
        return False
    missing = [lease for lease in etcd.get("leases", []) if lease not in raftkv.get("leases", [])]
    hidden = [one for one in missing if "keys" not in ask_etcd(pb.LeaseTimeToLiveRequest(ID=int(one["ID"]), keys=True))]
    for lease in hidden:
        etcd["leases"].remove(lease)
    if hidden and not etcd["leases"]:
        del etcd["leases"]
    return bool(hidden)


def grant_that_etcd_would_store_twice(request, ask_etcd):
    """etcd replaces a permission only if it is the first with its key. Otherwise the old rights stay in force."""
    if not isinstance(request, pb.AuthRoleGrantPermissionRequest):
        return False
    wanted = as_json(request.perm)
    stored = ask_etcd(pb.AuthRoleGetRequest(role=request.name)).get("perm", [])
    ends = [permission.get("range_end") for permission in stored if permission.get("key") == wanted.get("key")]
    return wanted.get("range_end") in ends[1:]


def refused_watch(request, ask_etcd):
    """Names the reason for which only raftkv gets this watch, and the error with which it must refuse it."""
    reads = [pb.RangeRequest(key=request.key or b"\0", range_end=end) for end in (b"", request.range_end)]
    errors = [ask_etcd(read).get("error") for read in reads]
    if request.range_end == b"\0" and errors == [None, DENIED] and request.start_revision >= 0:
        # etcd 3.5.30 checks only the first key of such a watch. etcd 3.6.14 refuses it too.
        return "open_ended_watch_without_permission", DENIED
    return None, None


def invalid_request_with_an_invalid_token(answers, ask_etcd):
    """Both stores refuse it. raftkv checks the token first, because it reads no request of an unknown client."""
    of_etcd, of_raftkv = answers
    if of_etcd.get("code") != INVALID_ARGUMENT or of_raftkv.get("error") != INVALID_TOKEN:
        return False
    return ask_etcd(pb.RangeRequest(key=b"key")).get("error") == INVALID_TOKEN


def status_reserved_for_root(request, answer_of_etcd):
    """Before 3.7, etcd answers only root. raftkv must give everybody the answer that root gets."""
    return isinstance(request, pb.AuthStatusRequest) and answer_of_etcd.get("error") in (DENIED, USER_EMPTY)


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
    for identity in answer.keys() & {"cluster_id", "member_id", "raft_term", "token"}:
        answer[identity] = "present"
    for unordered in answer.keys() & {"keys", "leases"}:
        answer[unordered].sort(key=str)
    if "perm" in answer:
        answer["perm"].sort(key=lambda permission: sorted(permission.items()))
    if "grantedTTL" in answer and 0 <= int(answer["grantedTTL"]) - int(answer.get("TTL", 0)) < 300:
        answer["TTL"] = "nearly all"
    if "response_txn" in answer:
        answer["response_txn"]["header"].pop("revision", None)
    if "compact_revision" in answer:
        answer["header"].pop("revision", None)
    return answer
