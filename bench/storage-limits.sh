#!/usr/bin/env bash
# Measures the memory and the restart time of one node, and prints a Markdown table: resident memory after a load and after
# kill -9, time from the start of the process until it is ready, and the same for a process limited to 1 GiB.
# bench/deleted-keys.sh measures how long deleted data occupies the disk.
# Usage: bench/storage-limits.sh         (settings below and RAFTKV_BIN_DIR can be set in the environment)
#
# The limit is set by a control group of the kernel (version 2 or 1), if the script can create one. It covers the process's own
# memory and the page cache of its files, and the kernel kills a process that exceeds it. Otherwise the script uses
# `prlimit --data`, which covers only private memory. It also counts memory that is mapped but unused, and ignores the page cache.
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
source bench/figures.sh
profile=packaged

sizes=${SIZES-"1000000 10000000"} # numbers of keys, one table row each
limited=${LIMITED:-10000000}       # number of keys in the limited process; 0: no limited run
limit_mib=${LIMIT_MIB:-1024}
value_bytes=${VALUE_BYTES:-256}
read -ra server_flags <<<"${FLAGS:-}" # additional flags of the server

prepare_cluster raftkv 1
group=

before_exit() {
    [ -z "${pid[node1]:-}" ] || stop node1
    [ -z "$group" ] || rmdir "$group"
}

# Creates a control group with the limit, and prints its directory, or nothing on failure.
make_group() {
    local directory
    directory=/sys/fs/cgroup/raftkv-limits.$$
    if [ -f /sys/fs/cgroup/cgroup.controllers ] && mkdir "$directory" 2>/dev/null; then
        if echo $((limit_mib << 20)) 2>/dev/null >"$directory/memory.max"; then echo "$directory"; return; fi
        rmdir "$directory"
    fi
    directory=/sys/fs/cgroup/memory/raftkv-limits.$$
    if mkdir "$directory" 2>/dev/null; then
        echo $((limit_mib << 20)) >"$directory/memory.limit_in_bytes"
        echo "$directory"
    fi
}

is_ready() {
    local line
    exec 3<>"/dev/tcp/${address[node1]/://}" || return 1
    printf 'GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3
    read -r -t 2 line <&3 || line=
    exec 3<&-
    [[ $line == *" 200 "* ]]
}

now_ms() { echo $(($(date +%s%N) / 1000000)); }

# Waits until the node is ready, and prints the time since `$1` in ms.
wait_until_ready() {
    local since=$1 deadline=$((SECONDS + 300))
    until (is_ready) 2>/dev/null; do
        if ! kill -0 "${pid[node1]}" 2>/dev/null || [ "$SECONDS" -ge "$deadline" ]; then
            echo "the node did not become ready; end of its log:" >&2
            tail -n 20 "$work/node1.log" >&2
            exit 1
        fi
        sleep 0.01
    done
    echo $(($(now_ms) - since))
}

# Prints the memory of the process in MiB: resident, the private part of it (the rest is mapped files), and peak resident.
memory() { awk '/^VmRSS/ {r=$2} /^RssAnon/ {a=$2} /^VmHWM/ {h=$2} END {printf "%d (own %d, peak %d)", r/1024, a/1024, h/1024}' "/proc/${pid[node1]}/status"; }
disk_mib() { du -sm "$1" | cut -f1; }

load() {
    "$RAFTKV_BIN_DIR/kvbench" put --preload always --operations 1 --warmup 0s --keys "$1" --value-bytes "$value_bytes" \
        --endpoints "${peer_address[node1]}" --timeout 60s >/dev/null
}

# Prints one row of the table.
measure() {
    local keys=$1 how=${2:-free} data=$work/node1 since loaded first again after restarted
    since=$(now_ms)
    start_node node1
    first=$(wait_until_ready "$since")
    since=$(now_ms)
    load "$keys"
    loaded=$((($(now_ms) - since) / 1000))
    after=$(memory)
    stop node1
    since=$(now_ms)
    start_node node1
    again=$(wait_until_ready "$since")
    restarted=$(memory)
    # The node serves reads of random keys for a moment.
    reads=$("$RAFTKV_BIN_DIR/kvbench" get --preload never --duration 3s --warmup 0s --keys "$keys" --value-bytes "$value_bytes" \
        --clients 16 --endpoints "${peer_address[node1]}" --output json)
    reads=$(number "$reads" operations_per_second)
    local served
    served=$(memory)
    printf '| %s | %s | %s | %s | %s | %s | %s | %.0f | %s | %s |\n' "$keys" "$how" "$loaded" "$after" "$first" "$again" \
        "$restarted" "${reads:-0}" "$served" "$(disk_mib "$data")"
    stop node1
    rm -rf "$data"
}

echo "load average before: $(cut -d' ' -f1-3 /proc/loadavg), $(nproc) cores" >&2
echo "| keys | memory | load s | MiB after load | first start ms | ready after kill -9, ms | MiB then | gets/s, 16 clients | MiB then | disk MiB |"
echo "|---|---|---|---|---|---|---|---|---|---|"
for keys in $sizes; do measure "$keys"; done
if [ "$limited" -gt 0 ]; then
    group=$(make_group)
    server_wrapper=(prlimit "--data=$((limit_mib << 20))")
    # shellcheck disable=SC2016
    [ -z "$group" ] || server_wrapper=(sh -c 'echo $$ >"$0/cgroup.procs" && exec "$@"' "$group")
    measure "$limited" limited
    if [ -f "$group/memory.max_usage_in_bytes" ]; then
        echo "limit of $limit_mib MiB by a control group: $(($(cat "$group/memory.max_usage_in_bytes") >> 20)) MiB used at most," \
            "page cache included; $(sed -n 's/^oom_kill //p' "$group/memory.oom_control") processes killed by the kernel"
    elif [ -f "$group/memory.peak" ]; then
        echo "limit of $limit_mib MiB by a control group: $(($(cat "$group/memory.peak") >> 20)) MiB used at most, page cache" \
            "included; $(sed -n 's/^oom_kill //p' "$group/memory.events") processes killed by the kernel"
    else
        echo "limit of $limit_mib MiB by prlimit --data"
    fi
fi
echo "load average after: $(cut -d' ' -f1-3 /proc/loadavg)" >&2
