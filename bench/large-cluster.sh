#!/usr/bin/env bash
# Runs the loads of a large Kubernetes cluster on raftkv and on etcd, and prints medians as a Markdown table.
# Usage: bench/large-cluster.sh [FLAG...] [LOAD...]        (-help lists both; tests/etcd/README.md has the variables)
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
profile=packaged

need_raftkv
need_etcd
need_go
CGO_ENABLED=0 go build -o "$work/loads" ./bench/loads
ulimit -n "$(ulimit -Hn)"
echo "etcd $etcd_version, $(nproc) cores, load average $(cut -d' ' -f1 /proc/loadavg)"
mode=()
if [ "${1:-}" = floods ]; then mode=(floods) && shift; fi
"$work/loads" "${mode[@]}" -raftkv "$RAFTKV_BIN_DIR" -etcd "$etcd_bin" -work "$work" "$@"
