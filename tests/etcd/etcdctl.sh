#!/usr/bin/env bash
# Tests the commands of etcdctl 3.4 and of the etcdctl that comes with the reference.
#   CHECK_PERF=0   leaves out `check perf`, which takes a minute for each version
source "$(dirname "$0")/lib/common.sh"

ctl() { timeout 120 "${etcdctl[@]}" "$@"; }
field() { ctl "${@:2}" -w fields | sed -n "s/^\"$1\" : //p"; }
revision() { field Revision get any; }
output() { cat "$work/$1.log"; }

put_get_del() {
    prints OK ctl put k/a 3
    local before
    before=$(revision)
    prints OK ctl put k/b 1
    prints 'OK k/a 3' ctl put k/a 2 --prev-kv
    prints 'k/a 2 k/b 1' ctl get k/ --prefix
    prints 'k/a 3' ctl get k/ --prefix --rev "$before"
    prints 'k/b k/a' ctl get k/a k/c --sort-by VALUE --keys-only
    prints 'k/b 1' ctl get k/ --from-key --order DESCEND --limit 1
    eventually prints 2 ctl get k/a --consistency s --print-value-only
    prints '2 k/a 2 k/b 1' ctl del k/ --prefix --prev-kv
    prints 0 ctl del k/a
    refuses 'key is not provided' ctl put '' value
}

txn() {
    local script=$'create("t") = "0"\n\nput t first\n\nget t\n\n'
    prints 'SUCCESS OK' ctl txn <<<"$script"
    prints 'FAILURE t first' ctl txn <<<"$script"
}

watch() {
    prints OK ctl put w/a 1
    start watch "${etcdctl[@]}" watch w/ --prefix --prev-kv --rev "$(revision)"
    eventually prints 'PUT w/a 1' output watch
    prints 1 ctl del w/a
    eventually prints 'PUT w/a 1 DELETE w/a 1 w/a' output watch
    stop watch
}

lease() {
    local id
    id=$(ctl lease grant 600 | cut -d' ' -f2)
    prints OK ctl put leased 1 --lease "$id"
    prints OK ctl put leased 2 --ignore-lease
    prints "*TTL(600s), remaining(???s), attached keys(?leased?)" ctl lease timetolive "$id" --keys
    prints "lease $id keepalived with TTL(600)" ctl lease keep-alive --once "$id"
    prints "found 1 leases $id" ctl lease list
    prints "lease $id revoked" ctl lease revoke "$id"
    prints '' ctl get leased
    refuses 'requested lease not found' ctl lease revoke "$id"
}

# hands_over COMMAND NAME [VALUE]: the second process waits until the first one ends.
hands_over() {
    start "first-$1" "${etcdctl[@]}" "$@"
    eventually prints "$2/*" output "first-$1"
    start "second-$1" "${etcdctl[@]}" "$@"
    eventually prints 2 field Count get "$2/" --prefix
    prints '' output "second-$1"
    stop "first-$1" TERM
    eventually prints "$2/*" output "second-$1"
}

lock() {
    hands_over lock mutex
    stop second-lock TERM
    prints inside ctl lock mutex echo inside
}

elect() {
    hands_over elect office candidate
    start observer "${etcdctl[@]}" elect --listen office
    eventually cmp "$work/observer.log" "$work/second-elect.log"
    stop observer
    stop second-elect TERM
}

members_and_endpoints() {
    local node
    for node in "${nodes[@]}"; do
        eventually prints "*started, $node, *http://${address[$node]}, false*" ctl member list
    done
    prints '*is healthy*is healthy*is healthy*' ctl endpoint health --cluster
    ctl endpoint status --cluster >"$work/status"
    prints "http://${address[$(leader)]},*" grep 'B, true,' "$work/status"
    prints '' ctl alarm list
}

member_changes() {
    local first second id
    free_port first
    free_port second
    ctl member add new --learner --peer-urls "http://127.0.0.1:$first" >"$work/added"
    prints "*new=http://127.0.0.1:$first*" grep ETCD_INITIAL_CLUSTER= "$work/added"
    id=$(awk '$1 == "Member" { print $2 }' "$work/added")
    refuses 'Peer URLs already exists' ctl member add other --peer-urls "http://127.0.0.1:$first,http://127.0.0.1:$second"
    refuses 'in sync with leader' ctl member promote "$id"
    prints "Member *$id updated in cluster *" ctl member update "$id" --peer-urls "http://127.0.0.1:$second"
    eventually prints "*$id, unstarted, , http://127.0.0.1:$second, , *" ctl member list
    prints "Member *$id removed from cluster *" ctl member remove "$id"
    refuses 'member not found' ctl member remove "$id"
}

# mirror FROM TO PREFIX: existing keys and later changes arrive.
mirror() {
    local from=("${etcdctl[0]}" --endpoints "$1") to=("${etcdctl[0]}" --endpoints "$2")
    prints OK "${from[@]}" put "$3/old" 1
    start mirror "${from[@]}" make-mirror --prefix "$3/" --dest-prefix "$3/" "$2"
    eventually prints "$3/old 1" "${to[@]}" get "$3/" --prefix
    prints OK "${from[@]}" put "$3/new" 2
    prints 1 "${from[@]}" del "$3/old"
    eventually prints "$3/new 2" "${to[@]}" get "$3/" --prefix
    stop mirror
}
make_mirror_to_etcd() { mirror "$endpoints" "${address[other1]}" out; }
make_mirror_from_etcd() { mirror "${address[other1]}" "${address[node1]}" in; }

compaction_and_defrag() {
    local now
    now=$(revision)
    prints "compacted revision $now" ctl compaction --physical "$now"
    prints 't first' ctl get t --rev "$now"
    refuses 'has been compacted' ctl get t --rev $((now - 1))
    refuses 'has been compacted' ctl watch t --rev 2
    refuses 'is a future revision' ctl compaction $((now + 100))
    prints 'Finished*Finished*Finished*' ctl defrag
}

check_perf() {
    ctl check perf >"$work/perf.log" 2>&1 || fail "$(grep -aE 'PASS|FAIL|Error|too' "$work/perf.log")"
    grep -a PASS: "$work/perf.log"
    prints 0 field Count get /etcdctl-check-perf/ --prefix
}

need_etcd
cached etcdctl-3.4 from_debian etcd-client
for program in "$cache/etcdctl-3.4/usr/bin/etcdctl" "$etcd_bin/etcdctl"; do
    "$program" version | sed -n 1p
    start_cluster etcd 1 other
    start_cluster
    etcdctl=("$program" --endpoints "$endpoints" --dial-timeout 30s --command-timeout 30s)
    check put_get_del txn watch lease lock elect members_and_endpoints make_mirror_{to,from}_etcd compaction_and_defrag
    check member_changes
    if [ "${CHECK_PERF:-1}" != 0 ]; then check check_perf; fi
    for name in "${!pid[@]}"; do stop "$name"; done
    rm -rf "${work:?}"/*
done
