#!/usr/bin/env bash
# Fills a small disk with small values, deletes nearly all of them, and measures until the space is free again: the duration of
# listings and puts in the meantime, and the free space. The only further writes are one put and one delete per measurement.
# Needs root to mount the disk, a separate file system in memory.
# Usage: bench/deleted-keys.sh         (settings below can be set in the environment)
set -euo pipefail
cd "$(dirname "$0")/.."

disk_mib=${DISK_MIB:-1024}
reserve_mib=${RESERVE_MIB:-128}
value_bytes=${VALUE_BYTES:-100}
keep=${KEEP:-1000}         # number of keys to keep, the last ones
patience=${PATIENCE:-900}  # maximum time until the space is free, in seconds
history=${HISTORY_SECONDS:-60} # deleted values stay on the disk for this time, unless it is nearly full
port=${PORT:-7581}         # native port; HTTP uses the next one
flags=${FLAGS:-}           # additional flags of the server

if [ -z "${BIN_DIR:-}" ]; then
    cargo build --profile dist --quiet --package raftkv-server --bin server --package raftkv-client --bins
    BIN_DIR=${CARGO_TARGET_DIR:-target}/dist
fi
BIN_DIR=$(cd "$BIN_DIR" && pwd)
work=$(mktemp -d)
pid=

stop() {
    if [ -n "$pid" ]; then kill -9 "$pid" 2>/dev/null || true; wait "$pid" 2>/dev/null || true; fi
    umount "$work/disk" 2>/dev/null || true
    rm -rf "$work"
}
trap stop EXIT
trap 'exit 130' INT TERM

mkdir "$work/disk"
mount -t tmpfs -o "size=${disk_mib}m" tmpfs "$work/disk"

# shellcheck disable=SC2086 # flags are several words
"$BIN_DIR/server" --id n1 --listen "127.0.0.1:$port" --http "127.0.0.1:$((port + 1))" --data-dir "$work/disk/data" \
    --disk-reserve-mib "$reserve_mib" --overlay-mib 32 --log-tail-mib 16 --log-segment-mib 16 \
    --history-seconds "$history" $flags 2>"$work/log" &
pid=$!

now_ms() { echo $(($(date +%s%N) / 1000000)); }
free_mib() { df --output=avail -m "$work/disk" | tail -n 1 | tr -d ' '; }
kvctl() { "$BIN_DIR/kvctl" --endpoints "127.0.0.1:$port" --timeout 60s "$@"; }
first_key() { curl -sS --max-time 60 "localhost:$((port + 1))/v1/kv?prefix=&limit=1&keys_only=true" >/dev/null; }
# Duration of a command in milliseconds.
took() {
    local since
    since=$(now_ms)
    # Status 1 of kvctl means that there was no key.
    "$@" >/dev/null || [ $? -eq 1 ] || return 1
    echo $(($(now_ms) - since))
}

until curl -sf "localhost:$((port + 1))/readyz" >/dev/null; do
    if ! kill -0 "$pid" 2>/dev/null; then cat "$work/log" >&2; exit 1; fi
    sleep 0.1
done
empty=$(free_mib)

# Imports keys in portions, until a put is refused.
number=0
while [ "$number" -lt 100000000 ]; do
    awk -v from="$number" -v bytes="$value_bytes" 'BEGIN {
        value = sprintf("%" bytes "s", ""); gsub(/ /, "x", value)
        for (n = from; n < from + 50000; n++) printf "{\"key\":\"k%09d\",\"value\":\"%s\"}\n", n, value
    }' >"$work/portion"
    if ! kvctl import "$work/portion" >"$work/refused" 2>&1; then break; fi
    number=$((number + 50000))
done
echo "$number keys of $value_bytes bytes; then: $(tail -n 1 "$work/refused")"
full=$(free_mib)

since=$(now_ms)
worst=0
for ((from = 0; from < number - keep; from += 10000)); do
    to=$((from + 10000 < number - keep ? from + 10000 : number - keep))
    delete=$(took kvctl delete --from "$(printf 'k%09d' "$from")" --to "$(printf 'k%09d' "$to")")
    if [ "$delete" -gt "$worst" ]; then worst=$delete; fi
done
echo "deleted all but $keep in $((($(now_ms) - since) / 1000)) s, the slowest 10,000 in $worst ms"

since=$SECONDS
enough=$((full + (empty - full) * 3 / 4))
echo "| s | free MiB | first key, ms | put, ms | delete of the emptied range, ms |"
echo "|---|---|---|---|---|"
while :; do
    free=$(free_mib)
    put=$(took kvctl set probe "$SECONDS") || put=refused
    emptied=$(took kvctl delete --from k --to "$(printf 'k%09d' "$((number - keep))")")
    echo "| $((SECONDS - since)) | $free | $(took first_key) | $put | $emptied |"
    if [ "$free" -ge "$enough" ]; then break; fi
    if [ $((SECONDS - since)) -ge "$patience" ]; then
        echo "only $free of $empty MiB are free again; end of the server's log:" >&2
        tail -n 20 "$work/log" >&2
        exit 1
    fi
    sleep 5
done
echo "free: $empty MiB at the beginning, $full on the full disk, $free now"
