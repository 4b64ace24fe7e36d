#!/usr/bin/env bash
# Floods raftkv and etcd from one client, and prints as a Markdown table what a quiet client notices.
# Usage: bench/floods.sh [FLAG...] [FLOOD...]        (-help lists both; tests/etcd/README.md has the variables)
exec "$(dirname "$0")/large-cluster.sh" floods "$@"
