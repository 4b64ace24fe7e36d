#!/usr/bin/env bash
# Fills a small disk with small values, deletes nearly all of them, and measures until the space is free again: the duration of
# listings and puts in the meantime, and the free space. The only further writes are one put and one delete per measurement.
# Needs root to mount the disk, a separate file system in memory.
# Usage: bench/deleted-keys.sh         (settings below and RAFTKV_BIN_DIR can be set in the environment)
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
profile=packaged

disk_mib=${DISK_MIB:-1024}
reserve_mib=${RESERVE_MIB:-128}
value_bytes=${VALUE_BYTES:-100}
keep=${KEEP:-1000}         # number of keys to keep, the last ones
patience=${PATIENCE:-900}  # maximum time until the space is free, in seconds
history=${HISTORY_SECONDS:-60} # deleted values stay on the disk for this time, unless it is nearly full
read -ra flags <<<"${FLAGS:-}" # additional flags of the server

before_exit() {
    [ -z "${pid[node1]:-}" ] || stop node1
    umount "$work/node1"
}

mkdir "$work/node1"
mount -t tmpfs -o "size=${disk_mib}m,mode=700" tmpfs "$work/node1"
server_flags=(--disk-reserve-mib "$reserve_mib" --overlay-mib 32 --log-tail-mib 16 --log-segment-mib 16
    --history-seconds "$history" "${flags[@]}")
start_cluster raftkv 1

now_ms() { echo $(($(date +%s%N) / 1000000)); }
free_mib() { df --output=avail -m "$work/node1" | tail -n 1 | tr -d ' '; }
kvctl() { "$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" --timeout 60s "$@"; }
first_key() { curl -sS --max-time 60 "${address[node1]}/v1/kv?prefix=&limit=1&keys_only=true" >/dev/null; }
# Duration of a command in milliseconds.
took() {
    local since
    since=$(now_ms)
    # Status 1 of kvctl means that there was no key.
    "$@" >/dev/null || [ $? -eq 1 ] || return 1
    echo $(($(now_ms) - since))
}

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
        tail -n 20 "$work/node1.log" >&2
        exit 1
    fi
    sleep 5
done
echo "free: $empty MiB at the beginning, $full on the full disk, $free now"
