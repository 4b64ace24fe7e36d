#!/usr/bin/env bash
# Counts with callgrind the instructions of a real server for a put, a get and a renewal in each protocol, and compares them with
# bench/instructions.baseline. Wall time is noisy on a shared machine, while these counts hardly vary. Fails if a count grew by
# more than the tolerance.
#
# Usage: bench/instructions.sh             compare
#        bench/instructions.sh --update    write the baseline; a commit that raises it gives the reason
#   TOLERANCE   accepted growth in percent (default 3)
set -euo pipefail
cd "$(dirname "$0")/.."

baseline=bench/instructions.baseline
tolerance=${TOLERANCE:-3}
calls=200
windows=7

command -v valgrind >/dev/null || { echo "valgrind is not installed" >&2; exit 2; }
cargo build --release --quiet --bin server --bin instructions
programs=${CARGO_TARGET_DIR:-target}/release
work=$(mktemp -d)
port=$((20000 + $$ % 5000 * 2))
native=127.0.0.1:$port http=127.0.0.1:$((port + 1))
valgrind --tool=callgrind --callgrind-out-file="$work/out" --vgdb-prefix="$work/vgdb" "$programs/server" \
    --id node1 --listen "$native" --http "$http" --data-dir "$work/data" --threads 1 2>"$work/messages" &
server=$!
trap 'kill -9 $server; wait $server 2>/dev/null || true; rm -rf "$work"' EXIT
curl -fs --retry 120 --retry-all-errors --retry-delay 1 -o /dev/null "http://$http/readyz" || { cat "$work/messages" >&2; exit 1; }

# Returns the instructions since the last count, after $3 further calls.
total() {
    "$programs/instructions" "$@" "$native" "$http"
    vgdb --vgdb-prefix="$work/vgdb" --pid=$server dump >/dev/null 2>&1
    sed -n 's/^\(summary\|totals\): //p' "$work"/out.* | head -n 1
    rm "$work"/out.*
}

# Returns the least of several counts. Periodic work, such as a flush, can raise one of them by 50 %.
least() {
    local window
    for ((window = 0; window < windows; window++)); do total "$@"; done | sort -n | sed -n 1p
}

for protocol in native http etcd; do
    for call in put get renewal; do
        total $protocol $call 100 >/dev/null
        # The difference excludes the cost of the preparation.
        once=$(least $protocol $call 1)
        often=$(least $protocol $call $((calls + 1)))
        echo "${protocol}_$call $(((often - once) / calls))" | tee -a "$work/counted"
    done
done

if [ "${1:-}" = --update ]; then
    { echo "# Instructions per call, from bench/instructions.sh --update; $(rustc --version)"; cat "$work/counted"; } >"$baseline"
    exit 0
fi
awk -v tolerance="$tolerance" '
    /^#/ { next }
    NR == FNR { known[$1] = $2; next }
    !($1 in known) { printf "%s has no baseline: run with --update\n", $1; failed = 1; next }
    { change = ($2 / known[$1] - 1) * 100 }
    change > tolerance { printf "%s grew by %.1f %%: %d, was %d\n", $1, change, $2, known[$1]; failed = 1 }
    change < -tolerance { printf "%s shrank by %.1f %%: run with --update to lower the baseline\n", $1, -change }
    END { exit failed }
' "$baseline" "$work/counted"
