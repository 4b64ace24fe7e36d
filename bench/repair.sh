#!/usr/bin/env bash
# Compares the repair of a damaged state with the addition of a member, and prints a Markdown table: the time from the start
# of the process until it serves and its peak memory. Fails if the repair takes more than 1.5 times as long.
# Usage: bench/repair.sh         (settings below and RAFTKV_BIN_DIR can be set in the environment)
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
profile=packaged
patience=1800

mib=${MIB:-2048} # size of the data; the disk needs about six times as much
value_bytes=${VALUE_BYTES:-65536}
read -ra server_flags <<<"${FLAGS:-}" # additional flags of the servers

start_cluster raftkv 3
kvctl() { "$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" "$@"; }
now_ms() { echo $(($(date +%s%N) / 1000000)); }

# Waits until the node `$2` serves, and prints a row of the table. Sets `took` to the time since `since`.
report() {
    eventually serves "$2"
    took=$(($(now_ms) - since))
    printf '| %s | %d | %d |\n' "$1" "$took" "$(awk '/^VmHWM/ {print int($2 / 1024)}' "/proc/${pid[$2]}/status")"
}

"$RAFTKV_BIN_DIR/kvbench" put --preload always --operations 1 --warmup 0s --keys $(((mib << 20) / value_bytes)) \
    --value-bytes "$value_bytes" --clients 8 --endpoints "${peer_address[node1]}" --timeout 60s >/dev/null
eventually serves node3

echo "| $mib MiB | ms until the node serves | peak MiB |"
echo "|---|---|---|"

stop node3
rm "$work"/node3/base-*/current
since=$(now_ms)
start_node node3
report "repair" node3
grep -q 'the state is damaged' "$work/node3.log" || fail "node3 has not repaired itself: raise MIB"
repaired=$took

free_port port && address[node4]=127.0.0.1:$port
free_port port && peer_address[node4]=127.0.0.1:$port
scheme[node4]=http
since=$(now_ms)
start_server node4 --id node4 "${server_flags[@]}" --listen "${peer_address[node4]}" --http "${address[node4]}" \
    --join "${peer_address[node1]}"
eventually kvctl member add node4 --timeout 30m
report "new member" node4

[ $((2 * repaired)) -le $((3 * took)) ] || fail "the repair took more than 1.5 times as long"
