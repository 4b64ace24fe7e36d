#!/usr/bin/env bash
# Measures the time without writes of raftkv and etcd in a series of kills, pauses, partitions and power cuts.
# Usage: [ETCD=PROGRAM] [SERVER=PROGRAM] bench/outages.sh [--rounds N]
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-target}
etcd=$(command -v "${ETCD:-etcd}") || {
    echo "etcd was not found; put it on PATH, or set ETCD" >&2
    exit 2
}
if [ -z "${SERVER:-}" ]; then
    packaging/compile server
    SERVER=$target/packaged/server
fi
exec cargo run --quiet --package raftkv-tests --bin outages -- --server "$SERVER" --etcd "$etcd" --directory "$target" "$@"
