#!/usr/bin/env bash
# Tests the Go programs of docs/applications/go-and-java.md with the etcd client 3.5.
# KILLS is the number of leaders that are killed under the counter; default: 50.
source "$(dirname "$0")/lib/common.sh"
source tests/etcd/go/client-3.5.sh

go_vet_and_gofmt_find_nothing() {
    prints '' gofmt -l client/examples/go
    go vet raftkv
}

the_page_shows_the_go_programs() { page_shows docs/applications/go-and-java.md go client/examples/go/*.go; }

the_wrapper_and_the_recipes_work() {
    start_cluster etcd 1 reference
    local -x ETCD=$endpoints
    server_flags=(--login-lifetime-seconds 2)
    start_cluster raftkv
    local follower=node1
    eventually leader
    [ "$(<"$work/attempt")" != node1 ] || follower=node2
    ENDPOINTS=$endpoints FOLLOWER_PID=${pid[$follower]} \
        "$work/tests" -test.v -test.timeout 10m -test.parallel 8 -test.skip Counter | grep -v '^==='
}

kvctl() { "$RAFTKV_BIN_DIR/kvctl" --endpoints "http://${endpoints//,/,http://}" "$@"; }
root() { KVCTL_USER=root KVCTL_PASSWORD=secret kvctl "$@"; }
counter_exceeds() { [ "$(root get counter)" -gt "$1" ]; }
find_leader() { root status | awk '$2 == "leader" { print $1 }' | grep . >"$work/leader"; }
counter() { ENDPOINTS=$endpoints exec "$work/tests" -test.v -test.timeout 25m -test.run Counter <"$work/kills"; }

a_counter_is_exact_across_killed_leaders_and_expiring_tokens() {
    local node value
    prints '*' gateway node1 auth/user/add '{"name":"root","password":"secret"}'
    prints '*' gateway node1 auth/user/grant '{"user":"root","role":"root"}'
    prints '*' gateway node1 auth/enable '{}'
    mkfifo "$work/kills"
    start counter counter
    exec 8>"$work/kills"
    eventually grep -q 'the clients are running' "$work/counter.log"
    for _ in $(seq "${KILLS:-50}"); do
        eventually root get counter && value=$(<"$work/attempt")
        kill -0 "${pid[counter]}" || fail "$(cat "$work/counter.log")"
        eventually counter_exceeds $((value + 10))
        eventually find_leader && node=$(<"$work/leader")
        stop "$node"
        start_node "$node" 8>&-
        eventually curl -sf "http://${address[$node]}/readyz"
    done
    exec 8>&-
    finish counter || fail "$(cat "$work/counter.log")"
    grep increments "$work/counter.log"
}

# Go finds an import path with a version only for a package that lies in GOPATH and has a go.mod.
mkdir -p "$work/go/src"
cp -R client/examples/go "$work/go/src/raftkv"
echo 'module raftkv' >"$work/go/src/raftkv/go.mod"
GOPATH+=:$work/go
go test -vet=off -c -o "$work/tests" raftkv
check go_vet_and_gofmt_find_nothing the_page_shows_the_go_programs the_wrapper_and_the_recipes_work \
    a_counter_is_exact_across_killed_leaders_and_expiring_tokens
