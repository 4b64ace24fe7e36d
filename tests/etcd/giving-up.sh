#!/usr/bin/env bash
# Clients give up their calls at a sick node of raftkv and of etcd, and continue at another one (../sick-node/README.md).
source "$(dirname "$0")/lib/common.sh"

need_etcd
need_raftkv
echo "etcd $etcd_version"
ETCD=$etcd_bin/etcd cargo test --quiet --workspace --test system giving_up::beside_etcd -- --ignored --nocapture
