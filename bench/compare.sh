#!/usr/bin/env bash
# Compares raftkv with etcd and Redis on this machine: builds the programs, then runs `kvbench compare`.
# Usage: bench/compare.sh [flags of kvbench compare]
set -euo pipefail
cd "$(dirname "$0")/.."

cargo build --profile dist --quiet --package raftkv-server --bin server
cargo build --profile dist --quiet --package raftkv-client --bin kvbench --features redis
# kvbench stores the data next to its own binary, which is on a disk. /tmp may be in memory.
exec "${CARGO_TARGET_DIR:-target}/dist/kvbench" compare "$@"
