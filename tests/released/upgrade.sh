#!/usr/bin/env bash
# Upgrades a cluster of commit 57e2480 to this source tree, one node at a time and under load, and goes back again.
# The checks are in server/tests/server/upgrade.rs.
#
#   RELEASED_BINARIES   directory with the programs of 57e2480 (default: built once by build.sh)
set -euo pipefail
released="${RELEASED_BINARIES:-$("$(dirname "$0")/build.sh")}"
RELEASED_BINARIES="$(realpath "$released")"
export RELEASED_BINARIES
cd "$(dirname "$0")/../.."

# The tests of the protocol compare all messages with this file, so it must contain the released bytes.
golden=protocol/tests/wire/golden_v1.txt
if git show "57e2480:$golden" | grep -vxFf "$golden"; then
    echo "$golden has lost the lines above" >&2
    exit 1
fi
cargo build -p raftkv-server -p raftkv-client --bins
cargo test --test server upgrade:: -- --ignored --nocapture --test-threads=1
