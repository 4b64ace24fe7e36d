#!/usr/bin/env bash
# Measures the cost of `kvctl archive` with a directory: the CPU time of three nodes under updates with and without an
# archiver, and the peak memory of `run` and `extract`. The second part needs free space of six times MIB.
# Usage: bench/archive.sh [cpu] [memory]      (settings below and RAFTKV_BIN_DIR can be set in the environment)
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
source bench/figures.sh
profile=packaged
patience=900

rounds=${ROUNDS:-3}
duration=${DURATION:-10s}
rate=${RATE:-5000}
keys=${KEYS:-10000}
mib=${MIB:-2048}
archive=$work/archive

kvctl() { "$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" "$@"; }
put() {
    "$RAFTKV_BIN_DIR/kvbench" put --endpoints "${peer_address[node1]}" --value-bytes 4096 --timeout 60s --output json "$@"
}
start_archiver() {
    start archiver "$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" archive run "$archive"
    eventually kvctl archive status "$archive"
}
# Succeeds if the archive has every revision since its start.
is_complete() {
    local revision status
    revision=$(gateway node1 kv/range '{"key":"AA=="}' | grep -oP '"revision":"\K\d+')
    status=$(kvctl archive status "$archive")
    [[ $status == *"to "*"(revision $revision)"* && $status != *gap* ]]
}
remove_all() {
    for name in "${!pid[@]}"; do stop "$name"; done
    rm -rf "$archive" "$work"/node? "$work/state"
}
# peak_mib COMMAND...: prints the peak memory of the command.
peak_mib() {
    python3 -c 'import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss // 1024)' "$@"
}

cpu() {
    local round mode report
    for round in $(seq "$rounds"); do
        for mode in without with; do
            echo "round $round of $rounds: $mode an archiver" >&2
            start_cluster raftkv
            [ "$mode" = without ] || start_archiver
            report=$(put --keys "$keys" --preload always --rate "$rate" --duration "$duration" --server-pids "$(node_pids)")
            [[ $report == *'"errors":{}'* ]] || fail "$report"
            number "$report" server_cpu_us_per_operation >>"$work/$mode"
            [ "$mode" = without ] || eventually is_complete
            remove_all
        done
    done
    awk -v without="$(median "$work/without")" -v with="$(median "$work/with")" -v rate="$rate" 'BEGIN {
        printf "server CPU per update of 4 KiB at %d/s: %.1f µs without an archiver, %.1f µs with one (%+.1f %%)\n",
            rate, without, with, 100 * (with / without - 1) }'
}

# The full backup has all keys, and the changes after it overwrite a quarter of them.
memory() {
    local count=$((mib * 256)) began extract_mib
    server_flags=(--history-mib 1024)
    start_cluster raftkv 1
    put --keys "$count" --preload always --operations 1 --warmup 0s >/dev/null
    start_archiver
    put --keys "$count" --operations $((count / 4)) --rate "$rate" --warmup 0s >/dev/null
    eventually is_complete
    awk -v mib="$mib" '/VmHWM/ { printf "archive run, %d MiB: %d MiB of memory\n", mib, $2 / 1024 }' "/proc/${pid[archiver]}/status"
    began=$SECONDS
    extract_mib=$(peak_mib "$RAFTKV_BIN_DIR/kvctl" archive extract "$archive" "$work/state")
    echo "archive extract, $mib MiB: $extract_mib MiB of memory, $((SECONDS - began)) s"
    prints "intact: $count keys*" kvctl archive verify "$work/state"
    remove_all
}

[ $# -gt 0 ] || set -- cpu memory
for part; do
    case $part in
    cpu) cpu ;;
    memory) memory ;;
    *) fail "unknown part $part: use cpu or memory" ;;
    esac
done
