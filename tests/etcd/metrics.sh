#!/usr/bin/env bash
# Puts the same load on etcd and on `server etcd`, and compares the metrics that etcd's alerts and Zabbix's template read.
source "$(dirname "$0")/lib/common.sh"

need_raftkv
start_cluster etcd 3 reference
reference=$endpoints
mkdir "$work/bin" && ln -s "$(realpath "$RAFTKV_BIN_DIR/server")" "$work/bin/etcd"
prepare_cluster etcd
for node in "${nodes[@]}"; do RAFTKV_LOG_SEGMENT_MIB=1 etcd_bin=$work/bin start_node "$node"; done
for node in "${nodes[@]}"; do eventually serves "$node"; done
python3 "$here/python/metrics.py" "$reference" "$endpoints"
