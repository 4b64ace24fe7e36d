#!/usr/bin/env bash
# Tests the crate etcd-client. Its locks and elections call the services v3lock and v3election.
source "$(dirname "$0")/lib/common.sh"

source tests/etcd/rust/build.sh
start_cluster
timeout 120 "$cache/rust/debug/etcd-client-test" "$endpoints"
