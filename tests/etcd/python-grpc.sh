#!/usr/bin/env bash
# Calls three nodes with gRPC's C library, which C++, Python, Ruby and PHP use.
source "$(dirname "$0")/lib/common.sh"

# The packages of compare.sh: grpcio, and the stubs of etcd.
cached compare from_pypi aetcd==1.0.0
start_cluster
python_with compare "$here/python/authority.py" "$endpoints"
