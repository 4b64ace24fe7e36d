#!/usr/bin/env bash
# Measures three nodes of raftkv and of etcd at the rates that most clusters have, beside the least work that a replicated
# put needs (src/bin/floor.rs), and prints medians as a Markdown table. All calls go to the leader through the etcd API.
# Usage: bench/everyday.sh [LOAD...]        (tests/etcd/README.md has further variables)
#   LOAD             `idle`, `put:RATE` or `get:RATE`. Rate 0 is one client that calls again after each answer.
#   ROUNDS           number of rounds, each with new nodes (3)
#   LOAD_SECONDS     length of each load (4)
#   FORMER_BIN_DIR   directory with the program `server` of another build, for a further column
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
source bench/usage.sh
profile=packaged

loads=("$@")
[ $# -gt 0 ] || loads=(idle put:10 put:300 put:2000 put:0 get:300)
for load in "${loads[@]}"; do
    [[ $load =~ ^(idle|(put|get):(0|[1-9][0-9]*))$ ]] || fail "'$load' is no load: give idle, put:RATE or get:RATE"
done
rounds=${ROUNDS:-3} seconds=${LOAD_SECONDS:-4}
[[ "$rounds $seconds" =~ ^[1-9][0-9]*\ [1-9][0-9]*$ ]] || fail "ROUNDS and LOAD_SECONDS must be positive whole numbers"
stores=(raftkv etcd floor ${FORMER_BIN_DIR:+former})

need_raftkv
need_etcd
rustc -O --edition 2024 bench/src/bin/floor.rs -o "$work/floor"

# The followers come first, because the leader connects to them when it starts.
start_floor() {
    local node port followers=()
    nodes=(follower1 follower2 leader)
    for node in "${nodes[@]}"; do
        free_port port
        address[$node]=127.0.0.1:$port
        [ "$node" != leader ] || followers=("${address[follower1]}" "${address[follower2]}")
        start "$node" "$work/floor" node "${address[$node]}" "$work/$node" "${followers[@]}"
        eventually grep -q listening "$work/$node.log"
    done
}

# apply LOAD SECONDS: prints the number of calls, or of idle seconds, and the median latency in microseconds.
apply() {
    local rate=${1#*:} pace=(--clients 1 --connections 1)
    if [ "$1" = idle ]; then
        sleep "$2"
        echo "$2 0"
    elif [ "$store" = floor ]; then
        "$work/floor" client "$endpoint" "$rate" "$2"
    else
        [ "$rate" -eq 0 ] || pace=(--rate "$rate" --clients 64 --connections 4)
        env -u RAFTKV_BIN_DIR "$RAFTKV_BIN_DIR/kvbench" "${1%:*}" --target etcd --route endpoints --endpoints "$endpoint" \
            --keys 1000 "${pace[@]}" --duration "$2s" --warmup 0s --preload never --output json 2>>"$work/kvbench.log" |
            python3 -c 'import json, sys; run = json.load(sys.stdin); print(run["operations"], run["latency_us"]["all"]["p50"])'
    fi
}

measure() {
    local before after result name
    read -ra before <<<"$(usage)"
    result=$(apply "$1" "$seconds")
    read -ra after <<<"$(usage)"
    case $1 in
    idle) name='an idle second' ;;
    *:0) name="a ${1%:*} of one client" ;;
    *) name="a ${1%:*} at ${1#*:} per second" ;;
    esac
    record "$name: CPU, µs" "$store" $((after[0] - before[0])) "${result% *}"
    record "$name: wake-ups" "$store" $((after[1] - before[1])) "${result% *}"
    [[ $1 != put:* ]] || record "$name: written, KB" "$store" $((after[2] - before[2])) "${result% *}000"
    [ "$1" = idle ] || record "$name: median time, µs" "$store" "${result#* }" 1
}

one_round() {
    local load
    case $store in
    floor) start_floor ;;
    former) RAFTKV_BIN_DIR=$FORMER_BIN_DIR start_cluster raftkv ;;
    *) start_cluster "$store" ;;
    esac
    if [ "$store" = floor ]; then endpoint=${address[leader]}; else endpoint=${address[$(leader)]}; fi
    # This creates the keys, and lets the work of the start end.
    apply put:2000 3 >/dev/null
    apply idle 2 >/dev/null
    for load in "${loads[@]}"; do
        if [[ $store != floor || $load == put:* ]]; then measure "$load"; fi
    done
    stop_nodes
}

echo "etcd $etcd_version, $(nproc) cores, load average $(cut -d' ' -f1 /proc/loadavg)"
for _ in $(seq "$rounds"); do
    for store in "${stores[@]}"; do one_round; done
done
print_table "${stores[@]}"
