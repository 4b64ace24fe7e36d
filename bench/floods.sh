#!/usr/bin/env bash
# Floods raftkv and etcd from one client, and prints as a Markdown table what a quiet client notices.
# Usage: bench/floods.sh [FLAG...] [FLOOD...]        (-help lists both; tests/etcd/README.md has the variables)
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
profile=dist

need_raftkv
need_etcd
need_go
CGO_ENABLED=0 go build -o "$work/loads" ./bench/loads
ulimit -n "$(ulimit -Hn)"
echo "etcd $etcd_version, $(nproc) cores, load average $(cut -d' ' -f1 /proc/loadavg)"
"$work/loads" floods -raftkv "$RAFTKV_BIN_DIR" -etcd "$etcd_bin" -work "$work" "$@"
