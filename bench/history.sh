#!/usr/bin/env bash
# Measures the server's CPU time for reads of history, each beside the job that it should resemble, and prints medians in
# microseconds as a Markdown table. Each read is measured before a flush, and after a flush and a restart.
# Usage: bench/history.sh [CHANGES...]        (tests/etcd/README.md has further variables)
#   CHANGES   number of changes in the history, a multiple of 1,000 (10000 400000)
#   ROUNDS    number of times that each read is measured; only the first one finds the caches empty (3)
#   SEED      selects the keys that are written (1)
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
source bench/usage.sh
profile=packaged

sizes=("$@")
[ $# -gt 0 ] || sizes=(10000 400000)
for changes in "${sizes[@]}"; do
    [[ $changes =~ ^[1-9][0-9]*000$ ]] || fail "'$changes' is no number of changes: give a multiple of 1000"
done
rounds=${ROUNDS:-3} seed=${SEED:-1}
[[ "$rounds $seed" =~ ^[1-9][0-9]*\ [1-9][0-9]*$ ]] || fail "ROUNDS and SEED must be positive whole numbers"

need_raftkv
need_etcd

kvctl() { env -u RAFTKV_BIN_DIR "$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" --timeout 120s "$@"; }
revision() { gateway node1 kv/range '{"key":"AA=="}' | sed -E 's/.*"revision":"([0-9]+)".*/\1/'; }

# measure ROW job|baseline COMMAND...
measure() {
    local before after
    for _ in $(seq "$rounds"); do
        read -ra before <<<"$(usage)"
        "${@:3}" >/dev/null 2>"$work/errors" || fail "${*:3}: $(cat "$work/errors")"
        read -ra after <<<"$(usage)"
        record "$1" "$2" $((after[0] - before[0])) 1
    done
}

# Repeats the figures of a baseline in another row.
share_baseline() {
    local figures
    figures=$(awk -F '\t' -v OFS='\t' -v row="$1" -v other="$2" '$1 == row && $2 == "baseline" { $1 = other; print }' "$work/figures")
    echo "$figures" >>"$work/figures"
}

# A backup makes the node flush, and the restart empties its memory.
flush() {
    kvctl backup "$work/backup" >/dev/null 2>&1
    rm "$work/backup"
    [ -n "$(find "$work/node1" -name '*.images')" ] || fail "the backup has caused no flush"
    stop node1 TERM
    start_node node1
    eventually serves node1
}

# put COUNT SEED: single puts of random keys, five for each key in all.
put() {
    env -u RAFTKV_BIN_DIR "$RAFTKV_BIN_DIR/kvbench" put --endpoints "${peer_address[node1]}" --keys $((changes / 5)) \
        --operations "$1" --seed "$2" --warmup 0s --preload never >>"$work/kvbench.log" 2>&1
}

histories_of_quiet_keys() {
    local key
    for key in {0..9}; do kvctl history "quiet/$key"; done
}

two_listings() { kvctl export && kvctl export; }

measure_scattered() {
    measure "$1: history of a quiet prefix, and of its 10 keys" job kvctl history --prefix quiet/
    measure "$1: history of a quiet prefix, and of its 10 keys" baseline histories_of_quiet_keys
    measure "$1: latest 50 changes of all keys, and history of one key" job kvctl history --prefix '' --limit 50
    measure "$1: latest 50 changes of all keys, and history of one key" baseline kvctl history quiet/0
    measure "$1: past and present listing" job kvctl export --at-revision "$past"
    measure "$1: past and present listing" baseline kvctl export
    measure "$1: diff, and two listings" job kvctl diff --prefix '' --from "$past" --keys-only
    measure "$1: diff, and two listings" baseline two_listings
    measure "$1: plan of an undo, and two listings" job kvctl undo --prefix '' --to "$past" --keys-only
    share_baseline "$1: diff, and two listings" "$1: plan of an undo, and two listings"
}

# Ten quiet keys, followed by the changes of other keys.
scattered_changes() {
    local key
    start_cluster raftkv 1
    for key in {0..9} 0 1; do kvctl set "quiet/$key" "$key" >/dev/null; done
    put $((changes * 2 / 5)) "$seed"
    past=$(revision)
    put $((changes * 3 / 5)) $((seed + 1))
    # The first listing sorts the keys in memory, for all later reads.
    kvctl export >/dev/null 2>&1
    measure_scattered "$changes changes"
    flush
    measure_scattered "$changes changes, flushed"
    stop_nodes
}

# Writes 500 keys again and again, in transactions of 100 puts.
write_versions() {
    python3 - "${address[node1]}" "$changes" "$seed" <<'END'
import base64, http.client, json, random, sys

connection, values = http.client.HTTPConnection(sys.argv[1]), random.Random(int(sys.argv[3]))
text = lambda data: base64.b64encode(data).decode()
for first in range(0, int(sys.argv[2]), 100):
    keys = (b"busy/%03d" % (number % 500) for number in range(first, first + 100))
    puts = [{"requestPut": {"key": text(key), "value": text(values.randbytes(100))}} for key in keys]
    connection.request("POST", "/v3/kv/txn", json.dumps({"success": puts}))
    response = connection.getresponse()
    body = response.read()
    if response.status != 200:
        sys.exit(body.decode())
END
}

# list_busy_keys REVISION: ten listings through the etcd API; 0 is the present.
list_busy_keys() {
    for _ in {1..10}; do "$etcd_bin/etcdctl" --endpoints "${address[node1]}" get --prefix busy/ --rev "$1"; done
}

many_versions() {
    local row="$changes changes of 500 keys" state
    start_cluster raftkv 1
    write_versions
    past=$(($(revision) / 2))
    for state in "$row" "$row, flushed"; do
        [ "$state" = "$row" ] || flush
        measure "$state: 10 past and present listings" job list_busy_keys "$past"
        measure "$state: 10 past and present listings" baseline list_busy_keys 0
        measure "$state: 10 past listings, and those of etcd" job list_busy_keys "$past"
    done
    stop_nodes
    start_cluster etcd 1
    write_versions
    measure "$row: 10 past listings, and those of etcd" baseline list_busy_keys "$past"
    share_baseline "$row: 10 past listings, and those of etcd" "$row, flushed: 10 past listings, and those of etcd"
    stop_nodes
}

echo "etcd $etcd_version, $(nproc) cores, load average $(cut -d' ' -f1 /proc/loadavg)"
for changes in "${sizes[@]}"; do
    scattered_changes
    many_versions
done
print_table job baseline
