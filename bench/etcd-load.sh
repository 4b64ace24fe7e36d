#!/usr/bin/env bash
# Measures puts and linearizable gets with the same gRPC client on three nodes of raftkv and of etcd, and prints
# medians as a Markdown table. The stores take turns. CPU time is the sum over the nodes.
# Usage: bench/etcd-load.sh        (settings below and RAFTKV_BIN_DIR can be set in the environment)
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
source bench/figures.sh
profile=dist

rounds=${ROUNDS:-3}
duration=${DURATION:-5s}
clients=${CLIENTS:-256}

[ -n "${RAFTKV_BIN_DIR:-}" ] || cargo build --profile "$profile" --quiet --package raftkv-client --bin kvbench --features etcd
need_raftkv
for round in $(seq "$rounds"); do
    for program in etcd raftkv; do
        echo "round $round of $rounds: $program" >&2
        start_cluster "$program"
        # The gets come first, because they write all keys beforehand.
        for load in get put; do
            report=$("$RAFTKV_BIN_DIR/kvbench" "$load" --target etcd --endpoints "$endpoints" --clients "$clients" \
                --duration "$duration" --warmup 1s --server-pids "$(node_pids)" --output json)
            [[ $report == *'"errors":{}'* ]] || fail "$program, $load: $report"
            number "$report" operations_per_second >>"$work/$program.$load.rate"
            number "$report" server_cpu_us_per_operation >>"$work/$program.$load.cpu"
        done
        for node in "${nodes[@]}"; do stop "$node" && rm -r "${work:?}/$node"; done
    done
done

row() {
    awk -v name="$2" -v ours="$(median "$work/raftkv.$1")" -v etcd="$(median "$work/etcd.$1")" \
        'BEGIN { printf "| %s | %.0f | %.0f | %.2f |\n", name, ours, etcd, ours / etcd }'
}
echo "| median of $rounds, $clients clients | raftkv | etcd $etcd_version | ratio |"
echo "|---|---|---|---|"
for load in put get; do
    row "$load.rate" "${load}s per second"
    row "$load.cpu" "server CPU per $load, µs"
done
