# shellcheck shell=bash
# Functions that the scripts in tests/etcd share: processes, clusters and checks. Must be sourced.
# README.md in that folder lists the settings.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."

here=$PWD/tests/etcd
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
cache=$target/etcd-clients
store=${STORE:-raftkv}
mkdir -p "$cache"
work=$(mktemp -d "${WORK_PARENT:-$cache}/run.XXXXXX")
export PYTHONDONTWRITEBYTECODE=1 no_proxy="127.0.0.1,localhost${no_proxy:+,$no_proxy}"
# These variables could direct a client to a real cluster.
unset "${!ETCD_@}" "${!ETCDCTL_@}" "${!KVCTL_@}" "${!PATRONI_@}" KUBECONFIG
source tests/lib/processes.sh
source tests/etcd/lib/install.sh

fail() { echo "FAILED  $*" >&2; exit 1; }

# skip REASON: ends a script that cannot run on this machine. In CI this is a failure.
skip() {
    [ -z "${CI:-}" ] || fail "$(basename "$0") cannot run, and CI is set: $*"
    echo "skipped $(basename "$0"): $*"
    exit 0
}

# A script redefines this function if its processes have children.
before_exit() { :; }

clean_up() {
    local status=$? name
    before_exit || true
    for name in "${!pid[@]}"; do stop "$name"; done
    if [ "$status" -eq 0 ]; then rm -rf "$work"; else echo "The logs are in $work" >&2; fi
}
trap clean_up EXIT
trap 'exit 130' INT TERM

# free_port VARIABLE: assigns a port without a listener, below the range of outgoing connections.
last_port=${FIRST_PORT:-$((12000 + RANDOM % 18000))}
free_port() {
    until last_port=$((last_port + 1)) && ! (: <"/dev/tcp/127.0.0.1/$last_port") 2>/dev/null; do :; done
    printf -v "$1" %d "$last_port"
}

# eventually COMMAND...: retries the command for $patience seconds, then fails the script.
patience=60
eventually() {
    local deadline=$((SECONDS + patience))
    until ("$@") >"$work/attempt" 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "no success in $patience s: $*: $(tail -n 5 "$work/attempt")"
        sleep 0.2
    done
}

# prints PATTERN COMMAND...: the command must succeed, and its lines, joined by spaces, must match the glob.
prints() {
    local pattern=$1 output
    shift
    output=$("$@" 2>&1) || fail "$*: $output"
    output=$(tr -s '\n' ' ' <<<"$output")
    # shellcheck disable=SC2053
    [[ ${output% } == $pattern ]] || fail "$*: expected '$pattern', got '${output% }'"
}

# refuses TEXT COMMAND...: the command must fail with a message that contains the text.
refuses() {
    local text=$1 output
    shift
    if output=$("$@" 2>&1); then fail "$*: succeeded: $output"; fi
    [[ $output == *"$text"* ]] || fail "$*: expected '$text', got '$output'"
}

# check FUNCTION...: runs the tests. The first failure ends the script.
check() {
    local name
    for name; do
        "$name"
        echo "ok      ${name//_/ }"
    done
}

# from_page FILE HEADING NUMBER: prints a block of code from a section of the manual, counted from 1.
from_page() {
    awk -v heading="$2" -v wanted="$3" '
        /^```/ { in_block = !in_block; number += in_block && in_section; next }
        !in_block && /^#+ / { in_section = substr($0, index($0, " ") + 1) == heading }
        in_section && in_block && number == wanted' "$1" | grep . || fail "$1 has no block $3 under $2"
}

# page_shows PAGE LANGUAGE FILE...: each block of the language in the page must be a part of one of the files.
page_shows() {
    python3 - "$@" <<'EOF' || fail "$1 differs from its programs"
import pathlib, re, sys
page, *programs = [pathlib.Path(name).read_text() for name in [sys.argv[1], *sys.argv[3:]]]
blocks = re.findall(f"```{sys.argv[2]}\n(.*?)```", page, re.DOTALL)
outdated = [block for block in blocks if not any(block in program for program in programs)]
sys.exit("\n".join(outdated) or (None if blocks else "no blocks"))
EOF
}

# Benchmarks set the profile `packaged`.
profile=debug
need_raftkv() {
    if [ -z "${RAFTKV_BIN_DIR:-}" ]; then
        case $profile in
        packaged) packaging/compile ;;
        *) tests/build ;;
        esac
        export RAFTKV_BIN_DIR=$target/$profile
    fi
    [ -x "$RAFTKV_BIN_DIR/server" ] || fail "RAFTKV_BIN_DIR has no program 'server': $RAFTKV_BIN_DIR"
}

# Creates the certificates `node` and `admin`. `as_admin` has the flags for curl and etcdctl.
certificates=$work/certificates
as_admin=(--cacert "$certificates/ca.pem" --cert "$certificates/admin.pem" --key "$certificates/admin.key")
need_certificates() {
    need_raftkv
    prints '*' "$RAFTKV_BIN_DIR/kvctl" certificate node node --host 127.0.0.1 --directory "$certificates"
    prints '*' "$RAFTKV_BIN_DIR/kvctl" certificate client admin --directory "$certificates"
}

# start_cluster [raftkv|etcd [SIZE [NAME [http|https]]]]: starts the nodes NAME1, NAME2, ... and waits until they serve.
# Sets `nodes` to their names and `endpoints` to their client addresses, separated by commas.
# Nodes of raftkv also get `server_flags`.
declare -A address peer_address kind members scheme
server_flags=()
start_cluster() {
    local node
    prepare_cluster "$@"
    for node in "${nodes[@]}"; do start_node "$node"; done
    for node in "${nodes[@]}"; do eventually serves "$node"; done
}

# Like start_cluster, without starting the nodes.
prepare_cluster() {
    local program=${1:-$store} size=${2:-3} name=${3:-node} node port
    "need_$program"
    mapfile -t nodes < <(seq -f "$name%g" "$size")
    endpoints=
    for node in "${nodes[@]}"; do
        free_port port && address[$node]=127.0.0.1:$port
        free_port port && peer_address[$node]=127.0.0.1:$port
        kind[$node]=$program
        scheme[$node]=${4:-http}
        members[$node]=${nodes[*]}
        endpoints+=${endpoints:+,}${address[$node]}
    done
}

# start_node NAME: starts a node, or restarts it with its data.
start_node() {
    local node=$1 peers='' other tls=() ca=$certificates/ca.pem own=$certificates/node
    for other in ${members[$node]}; do
        if [ "$other" != "$node" ]; then peers+=${peers:+,}$other=${peer_address[$other]}; fi
    done
    if [ "${kind[$node]}" = raftkv ]; then
        [ "${scheme[$node]}" = http ] || tls=(--tls-ca "$ca" --tls-cert "$own.pem" --tls-key "$own.key")
        start_server "$node" --id "$node" "${tls[@]}" "${server_flags[@]}" \
            --listen "${peer_address[$node]}" --http "${address[$node]}" ${peers:+--peers "$peers"}
    else
        peers+=${peers:+,}$node=${peer_address[$node]}
        [ "${scheme[$node]}" = http ] || tls=(--trusted-ca-file "$ca" --cert-file "$own.pem" --key-file "$own.key")
        start "$node" "$etcd_bin/etcd" --name "$node" --data-dir "$work/$node" --log-level warn "${tls[@]}" \
            --bcrypt-cost 4 \
            --{listen,initial-advertise}-peer-urls="http://${peer_address[$node]}" \
            --{listen,advertise}-client-urls="${scheme[$node]}://${address[$node]}" --initial-cluster "${peers//=/=http://}"
    fi
}

# back_to_etcd NODE: puts the files that raftkv has imported back, with the commands of the manual.
back_to_etcd() {
    local commands
    commands=$(from_page docs/etcd/moving.md 'The way back' 1)
    (cd "$work/$1" && eval "${commands//member\/wal/${ETCD_WAL_DIR:-member/wal}}")
}

# gateway NODE PATH JSON: calls the JSON gateway.
gateway() { curl -sSf --max-time 10 "${as_admin[@]}" "${scheme[$1]}://${address[$1]}/v3/$2" -d "$3"; }
serves() { gateway "$1" kv/range '{"key":"AA=="}'; }

# Prints the name of the leader among `nodes`.
leader() {
    local node status
    for node in "${nodes[@]}"; do
        status=$(gateway "$node" maintenance/status '{}' 2>/dev/null) || continue
        if [[ $status =~ \"leader\":(\"[0-9]+\") && $status == *"\"member_id\":${BASH_REMATCH[1]}"* ]]; then
            echo "$node"
            return
        fi
    done
    return 1
}

# Prints the process ids of `nodes`, separated by commas.
node_pids() {
    local node
    for node in "${nodes[@]}"; do echo "${pid[$node]}"; done | paste -sd,
}
