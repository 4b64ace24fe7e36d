#!/usr/bin/env bash
# Follows the runbooks of etcd under `server etcd`, with the tools of etcd and the files that it writes.
source "$(dirname "$0")/lib/common.sh"

need_etcd
need_raftkv
real_bin=$etcd_bin
mkdir "$work/bin" && ln -s "$(realpath "$RAFTKV_BIN_DIR/server")" "$work/bin/etcd"
export RAFTKV_LOG_SEGMENT_MIB=1

swap() { for node; do etcd_bin=$work/bin start_node "$node"; done; }
ctl() { "$real_bin/etcdctl" --command-timeout 30s --endpoints "${address[$1]}" "${@:2}"; }
has() { eventually prints "$2" ctl "$1" --command-timeout 2s get a --print-value-only; }

# etcd_is_kept_out NODE: neither etcd nor a job that copies its database succeeds.
etcd_is_kept_out() {
    refuses 'omitting directory' cp "$work/$1/member/snap/db" "$work/copy.db"
    : >"$work/$1.log"
    start_node "$1"
    eventually grep -F 'failed to open database' "$work/$1.log"
    ! finish "$1" || fail "etcd has ended without an error"
}

# place_snapshot FILE NODE: replaces `member`, and the log of `ETCD_WAL_DIR`.
place_snapshot() {
    rm -rf "$work/$2/member" "$work/restored" ${ETCD_WAL_DIR:+"$ETCD_WAL_DIR"}
    prints '*' "$real_bin/etcdutl" snapshot restore "$1" --data-dir "$work/restored" --name "$2" \
        ${ETCD_WAL_DIR:+--wal-dir "$ETCD_WAL_DIR"} \
        --initial-cluster "$2=http://${peer_address[$2]}" --initial-advertise-peer-urls "http://${peer_address[$2]}"
    mv "$work/restored/member" "$work/$2"
}

# life_of NAME: the way back, two restores with equal ids, a wipe, and the node that has begun empty.
life_of() {
    local node=${1}1 value
    start_cluster etcd 1 "$1"
    prints OK ctl "$node" put a etcd
    stop "$node" TERM
    swap "$node" && has "$node" etcd && stop "$node"
    etcd_is_kept_out "$node"
    back_to_etcd "$node"
    start_node "$node" && has "$node" etcd
    prints OK ctl "$node" put a back
    stop "$node" TERM
    swap "$node" && has "$node" back
    for value in first second; do
        prints OK ctl "$node" put a "$value"
        prints '*saved*' ctl "$node" snapshot save "$work/saved.db"
        prints 1 ctl "$node" del a
        stop "$node"
        place_snapshot "$work/saved.db" "$node"
        swap "$node" && has "$node" "$value"
    done
    prints OK ctl "$node" put a wiped
    for _ in imported began-empty; do
        stop "$node"
        etcd_is_kept_out "$node"
        rm -r "$work/$node/member"
        swap "$node" && has "$node" ''
        prints OK ctl "$node" put a 1
    done
    stop "$node"
    rm -r "$work/$node/raftkv" && mv "$work/$node/raftkv.old.4" "$work/$node/raftkv"
    swap "$node" && has "$node" wiped && stop "$node"
}

the_data_follows_the_directory_member() { life_of plain; }
it_does_so_with_a_separate_log() { ETCD_WAL_DIR=$work/wal life_of separate; }

# survives NODE: the node serves alone with --force-new-cluster.
survives() {
    ETCD_FORCE_NEW_CLUSTER=true swap "$1"
    has "$1" 1
    eventually prints "*, started, $1, *false" ctl "$1" member list
    prints 1 grep -c . <(ctl "$1" member list)
    prints OK ctl "$1" put b 1
    stop "$1"
}

a_member_of_etcd_survives_alone() {
    start_cluster etcd 3 lost
    prints OK ctl lost2 put a 1
    for node in "${nodes[@]}"; do stop "$node"; done
    survives lost2
}

a_survivor_gives_a_snapshot_and_continues_alone() {
    start_cluster etcd 3 left
    for node in "${nodes[@]}"; do stop "$node" TERM; done
    swap "${nodes[@]}"
    eventually ctl left1 put a 1
    for node in "${nodes[@]}"; do has "$node" 1; done
    for node in left1 left3; do stop "$node" && etcd_is_kept_out "$node"; done
    prints '*saved*' ctl left2 snapshot save "$work/survivor.db"
    eventually grep -F 'may be old' "$work/left2.log"
    stop left2
    survives left2
    place_snapshot "$work/survivor.db" left1
    start_node left1 && has left1 1
}

check the_data_follows_the_directory_member it_does_so_with_a_separate_log a_member_of_etcd_survives_alone \
    a_survivor_gives_a_snapshot_and_continues_alone
