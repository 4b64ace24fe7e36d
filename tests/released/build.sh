#!/usr/bin/env bash
# Builds the programs of a release unless they exist, and prints their directory. Needs the git history.
#
#   build.sh [COMMIT]   default: 57e2480, the first release
set -euo pipefail
cd "$(dirname "$0")/../.."
commit="${1:-57e2480}"
directory="$(realpath -m "${CARGO_TARGET_DIR:-target}/released/$commit")"

if [[ ! -e "$directory/complete" ]]; then
    mkdir -p "$directory"
    git archive "$commit" | tar -C "$directory" -xm
    (cd "$directory" && cargo build --locked --target-dir target -p raftkv-server -p raftkv-client --bins) >&2
    touch "$directory/complete"
fi
echo "$directory/target/debug"
