# shellcheck shell=bash
# Shared parts of the deployment tests. BINARIES is the directory with server, kvctl and kvbench
# (default: target/release).
set -euo pipefail
repository="$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")"
binaries="$(realpath -m "${BINARIES:-${CARGO_TARGET_DIR:-$repository/target}/release}")"
RAFTKV_BIN_DIR=$binaries
PATH="$PATH:/usr/sbin"
source "$repository/tests/lib/processes.sh"

# need PROGRAM...
need() {
    local program
    for program; do
        command -v "$program" >/dev/null || { echo "$program is missing; see the top of $0" >&2; exit 2; }
    done
}

need_root() { ((EUID == 0)) || { echo "$0 creates namespaces: run it as root" >&2; exit 2; }; }

# Creates $work, which is deleted at the end, after the background jobs have stopped.
make_work_directory() {
    work="$(mktemp -d)"
    chmod 755 "$work"
    trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf --one-file-system "$work"' EXIT
}

# check DESCRIPTION COMMAND...: ends the test if the command fails.
check() {
    if "${@:2}"; then echo "ok      $1"; return; fi
    tail -n 15 "$work"/*.log 2>/dev/null || true
    echo "FAILED  $1"
    exit 1
}

# prints TEXT COMMAND...: the output of the command contains the text.
prints() {
    local output
    output="$("${@:2}" 2>&1)" || true
    [[ "$output" == *"$1"* ]] || { echo "expected '$1' in: $output" >&2; return 1; }
}

# Retries a command for up to 90 seconds.
eventually() {
    local deadline=$((SECONDS + 90))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < deadline)) || { "$@"; return; }
        sleep 0.2
    done
}

# Restarts the script in a network of its own with the addresses of the examples, so that they run unchanged.
enter_private_network() {
    need_root
    need unshare ip
    [[ -n "${IN_PRIVATE_NETWORK:-}" ]] || IN_PRIVATE_NETWORK=1 exec unshare --net "$0"
    export no_proxy='*' NO_PROXY='*'
    ip link set lo up
    for k in 1 2 3; do ip address add "10.0.0.$k/32" dev lo; done
}

# settings_of K: prints the configuration file of the package, edited for machine K of three.
settings_of() {
    sed -e "/^id/s/node1/node$1/; s/127.0.0.1/10.0.0.$1/; s/^#\(peers\|trusted-network\)/\1/" \
        "$repository/packaging/raftkv.toml"
}

# start_node K: starts the process nodeK.
start_node() {
    settings_of "$1" >"$work/node$1.toml"
    start_server "node$1" --config "$work/node$1.toml"
}

all_nodes_are_ready() { curl -sf --fail-early 10.0.0.{1,2,3}:8080/readyz; }
