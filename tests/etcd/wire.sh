#!/usr/bin/env bash
# Compares the bytes around the messages of etcd and raftkv: header fields and their spelling, framing, chunks, trailers.
source "$(dirname "$0")/lib/common.sh"

cached h2 from_pypi h2==4.3.0
start_cluster etcd 1 reference
start_cluster raftkv 1
python_with h2 "$here/python/wire.py" "${address[reference1]}" "${address[node1]}"
