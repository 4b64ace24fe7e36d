#!/usr/bin/env bash
# Lets real servers live through a year or a month, and fails if the old nodes cost much more than the young ones. Needs root.
# Usage: [RAFTKV_BIN_DIR=DIR] bench/ageing.sh [HABIT,...] [--nodes N] [--restarts] [--help]
set -euo pipefail
cd "$(dirname "$0")/.."

if [ -z "${RAFTKV_BIN_DIR:-}" ]; then
    packaging/compile server kvctl kvbench
    export RAFTKV_BIN_DIR=${CARGO_TARGET_DIR:-$PWD/target}/packaged
fi
exec cargo run --quiet --package raftkv-tests --bin ageing -- "$@"
