#!/usr/bin/env bash
# Upgrades a cluster of 0.8.0 to this source tree, one node at a time and under load, goes back, and upgrades again. Then checks
# that nodes of 0.7 are refused, and are upgraded with a full stop. The tests are in tests/tests/system/upgrade.
#
#   RELEASED_BINARIES   directory with `server` and `kvctl` of 0.8.0 (default: built once by build.sh)
#   OLDER_BINARIES      the same for 0.7
set -euo pipefail
released=b0553e4 older=373b7b6
build="$(dirname "$0")/build.sh"
RELEASED_BINARIES="${RELEASED_BINARIES:-$("$build" "$released")}"
OLDER_BINARIES="${OLDER_BINARIES:-$("$build" "$older")}"
RELEASED_BINARIES="$(realpath "$RELEASED_BINARIES")"
OLDER_BINARIES="$(realpath "$OLDER_BINARIES")"
export RELEASED_BINARIES OLDER_BINARIES
cd "$(dirname "$0")/../.."

# The tests of the protocol compare all messages with this file, so it must contain the released bytes.
golden=protocol/tests/wire/golden_v1.txt
if git show "$released:$golden" | grep -vxFf "$golden"; then
    echo "$golden has lost the lines above" >&2
    exit 1
fi
cargo test --workspace --test system upgrade:: -- --ignored --nocapture --test-threads=1
