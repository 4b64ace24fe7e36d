#!/usr/bin/env bash
# Measures watches and paged lists with the Go client of etcd, on three nodes of raftkv and of etcd, and prints
# medians as a Markdown table. Each measurement has a new cluster. CPU time and memory are sums over its nodes.
# Usage: bench/etcd-watch-list.sh        (settings below and RAFTKV_BIN_DIR can be set in the environment)
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
source bench/figures.sh
profile=dist

rounds=${ROUNDS:-3}
watches=${WATCHES:-1000}           # each has an equal range of the keys
fan_out=${FAN_OUT:-1}              # watches that see each key; with the value of WATCHES, all see all keys
watch_keys=${WATCH_KEYS:-10000}    # each is updated once
writers=${WRITERS:-64}
list_keys=${LIST_KEYS:-100000}
page=${PAGE:-500}                  # the page size of kubectl; the watch cache of kube-apiserver uses 10000
value_bytes=${VALUE_BYTES:-256}

# measure STORE ARGUMENT...
measure() {
    local name value node
    start_cluster "$1"
    "$work/watchlist" -endpoints "$endpoints" -pids "$(node_pids)" -value-bytes "$value_bytes" "${@:2}" |
        while read -r name value; do echo "$value" >>"$work/$1.$name"; done
    for node in "${nodes[@]}"; do stop "$node" && rm -r "${work:?}/$node"; done
}

need_go
CGO_ENABLED=0 go build -o "$work/watchlist" ./tests/etcd/go/watchlist
for round in $(seq "$rounds"); do
    for program in etcd raftkv; do
        echo "round $round of $rounds: $program" >&2
        measure "$program" -keys "$watch_keys" -watches "$watches" -fan-out "$fan_out" -writers "$writers" watch
        measure "$program" -keys "$list_keys" -page "$page" list
    done
done

row() { echo "| $2 | $(median "$work/raftkv.$1") | $(median "$work/etcd.$1") |"; }
echo "| median of $rounds | raftkv | etcd $etcd_version |"
echo "|---|---|---|"
row create_ms "create $watches watches, ms"
row events_ms "update $watch_keys keys and deliver $((watch_keys * fan_out)) events, ms"
row events_cpu_ms "server CPU for updates and events, ms"
row before_mib "resident memory before the watches, MiB"
row after_mib "resident memory after the events, MiB"
row list_ms "list $list_keys keys in pages of $page, ms"
row list_cpu_ms "server CPU for the list, ms"
