#!/usr/bin/env bash
# Tests the Go client 3.4 and its concurrency package. The last test kills the leader.
source "$(dirname "$0")/lib/common.sh"

need_go
CGO_ENABLED=0 go test -vet=off -c -o "$work/tests" ./tests/etcd/go
start_cluster
ENDPOINTS=$endpoints NODE_PIDS=$(node_pids) "$work/tests" -test.v -test.timeout 5m "$@" 2>&1 |
    grep -vE '^===|retrying of unary invoker'
