#!/usr/bin/env bash
# Runs a secured cluster for two hours under load and faults, checks its answers, and plots its resources.
# Usage: [RAFTKV_BIN_DIR=DIR] bench/long-run.sh [--minutes N] [--ssh HOST,...] [--help]
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-target}
if [ -z "${RAFTKV_BIN_DIR:-}" ]; then
    packaging/compile server kvctl kvbench
    RAFTKV_BIN_DIR=$target/packaged
fi
exec cargo run --quiet --package raftkv-tests --bin long-run -- \
    --programs "$RAFTKV_BIN_DIR" --directory "$target/long-run-$(date +%Y%m%d-%H%M%S)" "$@"
