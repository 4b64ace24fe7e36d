#!/usr/bin/env bash
# Builds the programs of a release unless they exist, and prints their directory. Needs the git history.
#
#   build.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")/../.."
commit="$1"
directory="$(realpath -m "${CARGO_TARGET_DIR:-target}/released/$commit-programs")"

# Only the programs are kept, which are small enough for the cache of CI.
if [[ ! -d "$directory" ]]; then
    sources="$directory.sources"
    mkdir -p "$sources/programs"
    git archive "$commit" | tar -C "$sources" -xm
    (cd "$sources" && CARGO_PROFILE_DEV_DEBUG=false cargo build --locked --target-dir target -p raftkv-server -p raftkv-client --bins) >&2
    cp "$sources"/target/debug/{server,kvctl,kvbench} "$sources/programs"
    mv "$sources/programs" "$directory"
    rm -rf "$sources"
fi
echo "$directory"
