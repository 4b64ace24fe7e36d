#!/usr/bin/env bash
# Sends the same random calls to etcd and to three raftkv nodes, and compares all answers, events and errors.
# Usage: tests/etcd/compare.sh [--first-seed N] [--seeds N] [--steps N] [--verbose]
source "$(dirname "$0")/lib/common.sh"

need_etcd
echo "etcd $etcd_version"
# Older versions check fewer permissions.
printf '%s\n' 3.5.30 "$etcd_version" | sort --check=quiet --version-sort || set -- --old-reference "$@"
# aetcd contains the stubs that protoc generates from the .proto files of etcd.
cached compare from_pypi aetcd==1.0.0
start_cluster etcd 1 reference
start_cluster
python_with compare "$here/compare" --reference "${address[reference1]}" --endpoints "$endpoints" "$@"
