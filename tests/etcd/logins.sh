#!/usr/bin/env bash
# Tests the Go client with old tokens, against etcd and raftkv. It runs in a network namespace of its own, so that
# the clients connect to an address beyond loopback.
source "$(dirname "$0")/lib/common.sh"

need_etcd
need_raftkv
need_go
CGO_ENABLED=0 go test -vet=off -c -o "$work/tests" ./tests/etcd/go/logins
isolate=(unshare --net)
[ "$EUID" -eq 0 ] || isolate+=(--map-root-user)
"${isolate[@]}" ip link set lo up || skip "this user cannot create a network namespace, or ip is missing"
export HOST=192.0.2.7 REFERENCE_BIN_DIR=$etcd_bin TMPDIR=$work
# shellcheck disable=SC2016
no_proxy=$HOST NO_PROXY=$HOST "${isolate[@]}" bash -c 'ip link set lo up && ip address add "$HOST" dev lo && exec "$@"' - \
    "$work/tests" -test.v -test.timeout 5m -test.parallel 8 "$@" 2>&1 | grep -vE '^===|retrying of unary invoker'
