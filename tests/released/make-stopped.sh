#!/usr/bin/env bash
# Makes 9ef964f-stopped.tar.gz: the directory of a node that release 0.6 has stopped because it met another cluster. It has the
# files `stopped` and `rival`, and the key `kept`.
#
#   make-stopped.sh BIN_DIR     BIN_DIR holds `server` and `kvctl` of 9ef964f
set -euo pipefail
bin="$(realpath "$1")"
archive="$(realpath "$(dirname "$0")")/9ef964f-stopped.tar.gz"
work="$(mktemp -d)"
trap 'kill -9 ${first:-} ${second:-} 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"

ctl() { "$bin/kvctl" --endpoints 127.0.0.1:17001 --timeout 60s "$@" >/dev/null; }
start_first() {
    "$bin/server" --id n1 --listen 127.0.0.1:17001 --data-dir "$1" --log-segment-mib 1 2>>server.log &
    first=$!
    ctl status --wait 60s
}

start_first lost
"$bin/server" --id n2 --listen 127.0.0.1:17002 --data-dir second --join 127.0.0.1:17001 2>>server.log &
second=$!
ctl member add n2
ctl status --wait 60s

# The founder loses its disk, and founds another cluster before the second node can call it.
kill -STOP "$second"
kill -9 "$first"
wait "$first" 2>/dev/null || true
start_first node
ctl set kept yes
kill -CONT "$second"
until [ -f node/rival ]; do sleep 0.1; done
kill "$first"
wait "$first"

tar --create --gzip --sparse --file "$archive" --owner=0 --group=0 node
