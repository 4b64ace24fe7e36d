#!/usr/bin/env bash
# Tests the crate etcd-client. Its locks and elections call the services v3lock and v3election.
source "$(dirname "$0")/lib/common.sh"

cached protoc from_debian protobuf-compiler libprotoc32 libprotobuf32 libprotobuf-dev
LD_LIBRARY_PATH=$(echo "$cache"/protoc/usr/lib/*-linux-gnu) PROTOC=$cache/protoc/usr/bin/protoc \
    cargo build --quiet --manifest-path "$here/rust/Cargo.toml" --target-dir "$cache/rust"
start_cluster
timeout 120 "$cache/rust/debug/etcd-client-test" "$endpoints"
