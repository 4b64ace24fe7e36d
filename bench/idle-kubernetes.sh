#!/usr/bin/env bash
# Measures what raftkv and etcd use, on one node and on three, under a Kubernetes control plane in which nothing happens:
# kube-apiserver, kube-controller-manager and kube-scheduler with their default timers. Prints a Markdown table.
# Usage: bench/idle-kubernetes.sh        (tests/etcd/README.md and tests/etcd/kubernetes/common.sh have further variables)
#   LOAD_SECONDS   length of each of the four measurements (300, the interval between Kubernetes' compactions)
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
source tests/etcd/kubernetes/common.sh
source bench/usage.sh
profile=packaged

seconds=${LOAD_SECONDS:-300}
[[ $seconds =~ ^[1-9][0-9]*$ ]] || fail "LOAD_SECONDS must be a positive whole number"
need_raftkv
need_etcd

revision() { gateway "${nodes[0]}" maintenance/status '{}' | grep -oP '"revision":"\K\d+'; }

start_control_plane() {
    local program
    start_apiserver
    for program in kube-controller-manager kube-scheduler; do
        start "$program" "$kubernetes_bin/$program" --kubeconfig "$work/kubeconfig" --secure-port 0
        eventually kubectl get lease --namespace kube-system "$program"
    done
    eventually kubectl get serviceaccount --namespace default default
    # The controllers create their objects, and the store finishes the work of its start.
    sleep 20
}

measure() {
    local before after first name="$size node${1:-}"
    first=$(revision)
    read -ra before <<<"$(usage)"
    sleep "$seconds"
    read -ra after <<<"$(usage)"
    kill -0 "${pid[kube-controller-manager]}" "${pid[kube-scheduler]}" || fail "the control plane has ended"
    record "$name: writes of Kubernetes per second" "$store" $(($(revision) - first)) "$seconds"
    record "$name: CPU, ms per second" "$store" $((after[0] - before[0])) "${seconds}000"
    record "$name: memory, MB" "$store" "$(memory)" 1e6
    record "$name: written, GB per day" "$store" $(((after[2] - before[2]) * 86400)) "${seconds}e9"
}

echo "etcd $etcd_version, $(nproc) cores, load average $(cut -d' ' -f1 /proc/loadavg)"
for size in 1 3; do
    for store in raftkv etcd; do
        start_cluster "$store" "$size"
        start_control_plane
        if [ "$size" -eq 1 ]; then measure; else measure s; fi
        for program in kube-scheduler kube-controller-manager apiserver; do stop "$program"; done
        stop_nodes
    done
done
print_table raftkv etcd
