#!/usr/bin/env bash
# Tests a `kvctl migrate` that gives new revisions, from etcd under writes. etcdctl compares the data independently.
source "$(dirname "$0")/lib/common.sh"

ctl() { "$etcd_bin/etcdctl" --dial-timeout 30s --command-timeout 30s --endpoints "$@"; }
old() { ctl "${address[old1]}" "$@"; }
new() { ctl "${address[node1]}" "$@"; }
secured() { ctl "https://${address[secured1]}" "${as_admin[@]}" "$@"; }
migrate() { timeout 120 "${kvctl[@]}" --from-etcd "${address[old1]}" "$@"; }
start_migration() { start migrate "${kvctl[@]}" --from-etcd "${address[old1]}"; }

revision() { "$1" get any -w fields | sed -n 's/^"Revision" : //p'; }

# same_data STORE STORE PREFIX
same_data() { "$1" get --prefix "$3" >"$work/expected" && "$2" get --prefix "$3" | cmp "$work/expected"; }

# Updates, deletes and creates keys until the file `enough` exists. Calls fail while etcd restarts.
write_continuously() {
    local round=0
    until [ -e "$work/enough" ]; do
        round=$((round + 1))
        old txn <<<$'\n'"put data/round $round"$'\n'"del data/1/$round"$'\n'"put data/new/$round x"$'\n\n\n' || true
    done
}

has_passed() { [ "$("$1" get data/round --print-value-only)" -gt "$2" ]; }
receives_new_writes() { eventually has_passed "$1" "$(old get data/round --print-value-only)"; }

copies_and_follows_under_writes() {
    local batch
    # More keys than one page of the copy has.
    for batch in {1..20}; do
        prints 'SUCCESS*' old txn < <(echo && seq -f "put data/$batch/%g value-$batch" 125 && printf '\n\n')
    done
    prints OK old put $'data/\xff' < <(head -c 1000000 /dev/urandom)
    # raftkv accepts the first id, and must replace the second one. They differ only in bit 62.
    gateway old1 lease/grant '{"ID":"16","TTL":900}' >/dev/null
    gateway old1 lease/grant "{\"ID\":\"$((0x4000000000000010))\",\"TTL\":800}" >/dev/null
    prints OK old put data/same-lease 1 --lease 10
    prints OK old put data/new-lease 1 --lease 4000000000000010
    gateway old1 lease/grant '{"ID":"32","TTL":700}' >/dev/null
    prints OK old put lock/z holder --lease 20
    prints OK old put lock/a waiter --lease 10
    prints OK old put data/round 0
    start writer write_continuously
    start_migration
    eventually grep following "$work/migrate.log"
    receives_new_writes new
}

resumes_after_a_kill_without_a_second_copy() {
    stop migrate
    receives_new_writes old
    start_migration
    receives_new_writes new
    prints 1 grep -c 'copied [0-9]* keys' "$work/migrate.log"
}

survives_a_restart_of_etcd() {
    stop old1
    start_node old1
    eventually serves old1
    receives_new_writes new
    touch "$work/enough"
    finish writer
    eventually same_data old new data/
    stop migrate
}

needs_a_new_copy_after_a_compaction() {
    prints 125 old del --prefix data/2/
    prints 'compacted*' old compaction "$(revision old)"
    refuses 'run again with --overwrite' migrate --finish
    start overwrite "${kvctl[@]}" --from-etcd "${address[old1]}" --overwrite
    eventually grep following "$work/overwrite.log"
    stop overwrite
    same_data old new data/
}

verification_finds_a_foreign_write() {
    prints OK new put data/3/1 foreign
    refuses 'the first is "data/3/1"' migrate --finish
}

finishes_with_the_last_changes_and_the_leases() {
    local lease
    prints OK old put data/3/1 last
    prints '*verified*created 3 leases*' migrate --finish
    [ "$(revision new)" -gt "$(revision old)" ] || fail "the revision has fallen"
    refuses 'has been compacted' new get data/round --rev "$(revision old)"
    prints 'lock/z lock/a' new get --prefix lock/ --sort-by CREATE --keys-only
    prints '*TTL(700s)*lock/z*' new lease timetolive --keys 20
    same_data old new ''
    prints '*TTL(900s)*data/same-lease*' new lease timetolive --keys 10
    lease=$(new get data/new-lease -w fields | sed -n 's/^"Lease" : //p')
    prints '*TTL(800s)*data/new-lease*' new lease timetolive --keys "$(printf %x "$lease")"
    refuses 'already has keys' migrate
}

reads_with_tls_and_a_password() {
    local command=("${kvctl[@]}" --from-etcd "https://${address[secured1]}" --prefix secured/ --finish --quiet-for 0s
        --etcd-ca "$certificates/ca.pem" --etcd-cert "$certificates/admin.pem" --etcd-key "$certificates/admin.key")
    refuses 'not signed by the authority' "${kvctl[@]}" --from-etcd "https://${address[secured1]}" \
        --etcd-ca "$certificates/admin.pem"
    prints OK secured put secured/key 1
    prints OK secured put unrelated 1
    prints '*created' secured user add root:password
    prints '*Enabled' secured auth enable
    refuses 'authentication failed' "${command[@]}" --etcd-user root:wrong
    refuses --allow-public "${command[@]}" --etcd-user root:password
    prints '*verified 1 key*' "${command[@]}" --etcd-user root:password --allow-public
    prints 'secured/key 1' new get secured/ --from-key
}

tells_etcd_from_a_node() {
    refuses 'got HTTP' "$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[old1]}" get any
}

names_all_large_keys_before_the_copy() {
    local long command=(migrate --prefix wide/ --finish --quiet-for 0s)
    long=$(printf %05000d 0)
    prints OK old put wide/a 1
    prints OK old put "wide/b$long" 1
    prints OK old put "wide/c$long" 1
    refuses 'cannot copy "wide/b000' "${command[@]}"
    refuses 'cannot copy "wide/c000' "${command[@]}"
    prints '' new get --prefix wide/
    prints 1 old del --prefix wide/b
    prints 1 old del --prefix wide/c
    start wide "${kvctl[@]}" --from-etcd "${address[old1]}" --prefix wide/
    eventually grep following "$work/wide.log"
    prints OK old put "wide/d$long" 1
    eventually grep 'cannot copy "wide/d000' "$work/wide.log"
    finish wide && fail "the migration has skipped a key"
    prints 1 old del --prefix wide/d
    prints '*verified 1 key*' "${command[@]}"
}

need_certificates
start_cluster etcd 1 old
start_cluster etcd 1 secured https
start_cluster raftkv
kvctl=("$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" migrate --new-revisions)
check tells_etcd_from_a_node
check copies_and_follows_under_writes resumes_after_a_kill_without_a_second_copy survives_a_restart_of_etcd \
    needs_a_new_copy_after_a_compaction verification_finds_a_foreign_write \
    finishes_with_the_last_changes_and_the_leases reads_with_tls_and_a_password names_all_large_keys_before_the_copy
