#!/usr/bin/env bash
# Tests a `kvctl migrate` that keeps revisions, from etcd under writes. etcdctl compares the data independently.
#   KEYS, LEASES     size of the store (2500, 50)
#   SWITCH_SECONDS   limit for the duration of `--finish`; none by default
source "$(dirname "$0")/lib/common.sh"

keys=${KEYS:-2500}
leases=${LEASES:-50}
patience=${PATIENCE:-300}
export RAFTKV_LOG_SEGMENT_MIB=1

ctl() { "$etcd_bin/etcdctl" --dial-timeout 60s --command-timeout 60s ${user:+--user "$user"} --endpoints "$@"; }
old() { ctl "${address[$from]}" "$@"; }
new() { ctl "$endpoints" "$@"; }
quietly() { "$@" >/dev/null; }
revision() { "$1" get any -w fields | sed -n 's/^"Revision" : //p'; }
has_revision() { [ "$(revision new)" -ge "$1" ]; }
catches_up() { eventually has_revision "$(revision old)"; }

# Sets `command` to the migration from `from` to the cluster that was started last.
choose() {
    local natives
    from=$1
    natives=$(for node in "${nodes[@]}"; do echo "${peer_address[$node]}"; done | paste -sd,)
    command=("$RAFTKV_BIN_DIR/kvctl" --endpoints "$natives" --timeout 60s migrate --from-etcd "${address[$from]}")
}
start_migration() { rm -f "$work/migrate.log" && start migrate "${command[@]}" "$@"; }
logs() { eventually grep -F "$1" "$work/migrate.log"; }

# Both stores must answer alike, apart from the fields that name the cluster.
fields() { "$@" -w fields | grep -vE '^"(ClusterID|MemberID|RaftTerm|TTL)"'; }
same() {
    fields old "$@" >"$work/expected"
    fields new "$@" | cmp "$work/expected" || fail "the stores differ in: $*"
}

# events ENDPOINTS FIRST: prints a checksum of the changes from FIRST on, up to the value `the-end`.
events() {
    start watch "$etcd_bin/etcdctl" --endpoints "$1" watch '' --prefix --prev-kv --rev "$2"
    eventually grep -a the-end "$work/watch.log"
    stop watch
    cksum <"$work/watch.log" && rm "$work/watch.log"
}

# post PATH CONCURRENCY: sends each line of the input to the gateway of etcd. That gives up a request after 7 s, including
# its time in the queue, so large requests must be sent one by one.
post() {
    mkdir "$work/requests" && split --lines 1 --suffix-length 5 - "$work/requests/"
    find "$work/requests" -type f -printf "next\nurl http://${address[$from]}/v3/$1\nfail\ndata @%p\n" | tail -n +2 |
        quietly curl --no-progress-meter --fail-early --parallel --parallel-max "$2" --config -
    rm -r "$work/requests"
}

# fill PREFIX COUNT [FIRST_LEASE LAST_LEASE]: PREFIX is in base64, and eight digits complete each key. The first keys
# get one of these leases each; with only FIRST_LEASE, all keys get it.
fill() {
    seq "$2" | awk -v prefix="$1" -v first="${3:-0}" -v last="${4:-0}" '{
        lease = last == 0 ? first : first + NR - 1 <= last ? first + NR - 1 : 0
        printf "%s{\"request_put\":{\"key\":\"%s%08d\",\"value\":\"%0128d\",\"lease\":\"%d\"}}%s",
            NR % 100 == 1 ? "{\"success\":[" : ",", prefix, NR, NR, lease, NR % 100 == 0 ? "]}\n" : ""
    } END { if (NR % 100) print "]}" }' | post kv/txn 1
}
grant() { seq -f '{"ID":"%g","TTL":3000}' "$@" | post lease/grant 16; }
long=$(printf long/%03994d 0 | base64 -w 0)

# Updates, deletes and creates keys until the file `enough` exists. Calls fail while etcd restarts.
write_continuously() {
    local round=0
    until [ -e "$work/enough" ]; do
        round=$((round + 1))
        old txn <<<$'\n'"put round $round"$'\n'"del new/$((round - 2))"$'\n'"put new/$round x"$'\n\n\n' || true
        sleep 0.05
    done
}
keeps_following() { eventually has_revision $(($(revision old) + 2)); }

copies_history_under_writes_and_refuses_other_writes() {
    grant 1000 $((999 + leases))
    fill "$(printf many// | base64)" "$keys" 1000 $((999 + leases))
    for value in 1 2 3; do prints OK old put early "$value"; done
    prints OK old put gone 1
    prints 1 old del gone
    compacted=$(revision old)
    prints 'compacted*' old compaction "$compacted"
    prints OK old put early 4
    fill "$long" 300
    prints 300 old del --prefix long/
    grant 16 16 32
    quietly gateway old1 lease/grant '{"ID":"-5","TTL":700}'
    prints OK old put lock/z holder --lease 20
    prints OK old put lock/a waiter --lease 10
    start writer write_continuously
    start_migration
    logs 'keys with their revisions'
    keeps_following
    refuses compacted new get early --rev $((compacted - 1))
    for at in "$compacted" $((compacted + 1)); do
        prints "$(old get early --rev "$at" | xargs)" new get early --rev "$at"
    done
    refuses 503 gateway node1 kv/put '{"key":"AA=="}'
    eventually prints '*follows etcd*' "$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" status
}

resumes_after_a_kill_without_a_second_snapshot() {
    stop migrate
    prints OK old put while-stopped 1
    start_migration
    keeps_following
    ! grep snapshot "$work/migrate.log" || fail "the run has taken a snapshot"
}

survives_the_loss_of_its_leader_and_a_restart_of_etcd() {
    local lost
    eventually leader
    lost=$(cat "$work/attempt")
    stop "$lost"
    keeps_following
    start_node "$lost"
    stop old1
    start_node old1
    eventually serves old1
    keeps_following
    touch "$work/enough"
    finish writer
}

a_revision_that_exceeds_a_request_stays_one() {
    grant 48 48
    fill "$long" 2200 48
    prints '*revoked' old lease revoke 30
    prints OK old put last the-end
    catches_up
    same get '' --prefix
    same get long/ --prefix --keys-only --limit 1 --rev $(($(revision old) - 2))
    prints "$(events "${address[old1]}" $((compacted + 1)))" events "$endpoints" $((compacted + 1))
}

a_new_snapshot_bridges_a_compaction() {
    stop migrate
    prints 1 old del while-stopped
    prints OK old put early 5
    prints 1 old del round
    prints OK old put round again
    prints 'compacted*' old compaction "$(revision old)" --physical
    prints OK old put early 6
    start_migration
    logs 'has compacted changes'
    logs following
    same get '' --prefix
    refuses compacted new get early --rev $(($(revision old) - 2))
    stop migrate
}

has_passed() { [ "$(revision old)" -gt "$1" ]; }

a_client_that_still_writes_fails_the_finish() {
    rm "$work/enough"
    start writer write_continuously
    eventually has_passed "$(revision old)"
    refuses 'was written in etcd' "${command[@]}" --finish
    touch "$work/enough"
    finish writer
}

a_watch_resumes_after_the_switch_at_its_revision() {
    local seen began took
    seen=$(revision old)
    prints OK old put watched/1 missed
    began=${EPOCHREALTIME/./}
    prints "kvctl: verified all keys*created $((leases + 3)) leases*" "${command[@]}" --finish
    took=$(((${EPOCHREALTIME/./} - began) / 1000))
    echo "        the switch took $took ms, with $keys keys and $leases leases"
    [ "$took" -lt $((${SWITCH_SECONDS:-$patience} * 1000)) ] || fail "the switch is too slow"
    same get '' --prefix
    cmp <(old lease list | sort) <(new lease list | sort) || fail "the leases differ"
    for lease in 20 10 3e8 -5; do same_lease "$lease"; done
    prints OK new put watched/2 own
    prints $((seen + 2)) revision new
    start watch "$etcd_bin/etcdctl" --endpoints "$endpoints" watch watched/ --prefix --rev $((seen + 1))
    eventually prints 'PUT watched/1 missed PUT watched/2 own' cat "$work/watch.log"
    refuses 'already has keys' "${command[@]}" --finish
    for node in "${nodes[@]}" old1 watch; do stop "$node"; done
}
same_lease() { cmp <(lease_of old "$1") <(lease_of new "$1") || fail "lease $1 differs"; }
lease_of() { "$1" lease timetolive --keys -- "$2" | sed 's/remaining([0-9]*s)//'; }

users_are_copied_as_they_are_at_the_switch() {
    local step
    start_cluster etcd 1 secured
    start_cluster raftkv 1 guarded
    choose secured1
    prints OK old put app/key 1
    for step in 'user add root:secret' 'user grant-role root root' 'user add app:word' 'user add former:word' \
        'role add app' 'role grant-permission app --prefix readwrite app/' 'role add reader' \
        'user grant-role app app' 'user grant-role app reader' 'auth enable'; do
        # shellcheck disable=SC2086
        prints '*' old $step
    done
    user=root:secret prints '*updated' old role grant-permission reader --from-key read ''
    refuses 'needs the role root' "${command[@]}" --etcd-user app:word --keep-revisions
    start_migration --etcd-user root:secret
    logs following
    refuses 'user name is empty' new get app/key
    stop migrate
    for step in 'user delete former' 'user revoke-role app reader' 'role delete reader' 'user add late:word'; do
        # shellcheck disable=SC2086
        user=root:secret prints '*' old $step
    done
    prints '*users or roles of etcd have changed*verified all keys*' \
        "${command[@]}" --etcd-user root:secret --finish --quiet-for 0s
    user=root:secret prints 'app late root' new user list
    user=root:secret prints app new role list
    user=app:word prints OK new put app/key 2
    user=app:word refuses 'permission denied' new get other
    refuses 'user name is empty' new get app/key
}

a_key_that_is_too_large_is_named_before_the_hold() {
    start_cluster etcd 1 wide
    start_cluster raftkv 1 narrow
    choose wide1
    prints OK old put "$(printf wide%05000d 0)" 1
    prints OK old put kept 1
    refuses 'cannot copy "wide000' "${command[@]}"
    prints 1 old del --prefix wide
    refuses 'at revision 4 in the history of etcd is too large' "${command[@]}" --keep-revisions
    prints '*cannot be kept*new revisions*verified 1 key*' "${command[@]}" --finish --quiet-for 0s
}

start_cluster etcd 1 old
start_cluster raftkv
choose old1
check copies_history_under_writes_and_refuses_other_writes resumes_after_a_kill_without_a_second_snapshot \
    survives_the_loss_of_its_leader_and_a_restart_of_etcd a_revision_that_exceeds_a_request_stays_one \
    a_new_snapshot_bridges_a_compaction a_client_that_still_writes_fails_the_finish \
    a_watch_resumes_after_the_switch_at_its_revision users_are_copied_as_they_are_at_the_switch \
    a_key_that_is_too_large_is_named_before_the_hold
