#!/usr/bin/env bash
# Runs the scripts of this folder that are quick enough for CI, and fails if one of them fails.
# With --list it prints their paths and its own instead.
source "$(dirname "$0")/lib/common.sh"

scripts=(compare wire etcdctl security users logins migrate migrate-revisions data past runbooks settings python-etcd3gw python-grpc node go)
[ "${1:-}" != --list ] || { printf 'tests/etcd/%s.sh\n' quick "${scripts[@]}" && exit; }

need_raftkv
# The scripts wait much of the time, so they run concurrently, each in its own range of ports.
for script in "${scripts[@]}"; do
    last_port=$((last_port + 100))
    start "$script" env CHECK_PERF=0 FIRST_PORT="$last_port" timeout 600 "$here/$script.sh"
done
before_exit() { for script in "${!pid[@]}"; do stop "$script" TERM; done; }

failed=()
for script in "${scripts[@]}"; do
    finish "$script" || failed+=("$script.sh")
    echo "--- $script.sh"
    cat "$work/$script.log"
done
[ "${#failed[@]}" -eq 0 ] || fail "${failed[*]}"
