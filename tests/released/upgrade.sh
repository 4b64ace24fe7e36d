#!/usr/bin/env bash
# Upgrades a cluster of a release to this source tree, one node at a time and under load. Then goes back, upgrades again,
# and raises the cluster version. The checks are in tests/tests/system/upgrade.
#
#   upgrade.sh [COMMIT]   b0553e4 for version 0.8 (default), 373b7b6 for 0.7, 9ef964f for 0.6, 45f4f0d for 0.5, 9ee599e for 0.4,
#                         1c00d3f for 0.3, 5f48e0e for 0.2, or 57e2480 for 0.1
#   RELEASED_BINARIES     directory with the programs of that commit (default: built once by build.sh)
set -euo pipefail
commit="${1:-b0553e4}"
released="${RELEASED_BINARIES:-$("$(dirname "$0")/build.sh" "$commit")}"
RELEASED_BINARIES="$(realpath "$released")"
export RELEASED_BINARIES
cd "$(dirname "$0")/../.."

# The tests of the protocol compare all messages with this file, so it must contain the released bytes.
golden=protocol/tests/wire/golden_v1.txt
if git show "$commit:$golden" | grep -vxFf "$golden"; then
    echo "$golden has lost the lines above" >&2
    exit 1
fi
# The test of the limits needs a release of cluster version 1.
skipped=()
[[ "$("$RELEASED_BINARIES/server" --version)" == *" 0.1.0" ]] || skipped=(--skip upgrade::limits)
cargo test --workspace --test system upgrade:: -- --ignored --nocapture --test-threads=1 "${skipped[@]}"
