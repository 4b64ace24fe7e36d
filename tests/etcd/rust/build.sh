# shellcheck shell=bash disable=SC2154
# Builds the programs that use the crate etcd-client into $cache/rust/debug. Must be sourced after lib/common.sh.
cached protoc from_debian protobuf-compiler libprotoc32 libprotobuf32 libprotobuf-dev
LD_LIBRARY_PATH=$(echo "$cache"/protoc/usr/lib/*-linux-gnu) PROTOC=$cache/protoc/usr/bin/protoc \
    cargo build --quiet --manifest-path "$here/rust/Cargo.toml" --target-dir "$cache/rust"
