#!/usr/bin/env bash
# Replaces three members of etcd by raftkv below a running control plane, changes the members, and returns to etcd from
# a snapshot. kubeadm makes the certificates and command lines. No process of Kubernetes is restarted.
# kubernetes/common.sh lists the settings.
source "$(dirname "$0")/lib/common.sh"
OBJECTS=${OBJECTS:-5000}
source tests/etcd/kubernetes/common.sh
source tests/etcd/kubernetes/go.sh

need_etcd
need_raftkv
pki=$work/pki
tls=(--cacert "$pki/m1/etcd/ca.crt" --cert "$pki/m1/apiserver-etcd-client.crt" --key "$pki/m1/apiserver-etcd-client.key")
ctl() { "$etcd_bin/etcdctl" "${tls[@]}" --endpoints "$urls" "$@"; }
answers() { "$etcd_bin/etcdctl" "${tls[@]}" --endpoints "https://${address[$1]}" get a; }
member_id() { ctl member list | awk -F ', ' -v name="$1" '$3 == name { print $1 }'; }
has_voters() { [ "$(ctl member list | grep -c ', started, .*false$')" -eq "$1" ]; }

# initial_cluster NODE...
initial_cluster() { for node; do echo "$node=https://${peer_address[$node]}"; done | paste -sd,; }

# configure NODE STATE MEMBER...: lets kubeadm write the certificates and the command line. Only the URLs differ from
# its defaults.
configure() {
    local node=$1 probes phase
    free_port probes
    cat >"$work/$node.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {name: $node, criSocket: "unix://$work/none"}
# kubeadm refuses a loopback address. This one only appears in certificates.
localAPIEndpoint: {advertiseAddress: 192.0.2.1}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $("$kubernetes_bin/kubeadm" version -o short | grep -oP '^v\d+\.\d+\.\d+')
certificatesDir: $pki/$node
etcd:
  local:
    imageTag: $etcd_version-0
    dataDir: $work/$node
    extraArgs:
    - {name: listen-client-urls, value: "https://${address[$node]}"}
    - {name: advertise-client-urls, value: "https://${address[$node]}"}
    - {name: listen-peer-urls, value: "https://${peer_address[$node]}"}
    - {name: initial-advertise-peer-urls, value: "https://${peer_address[$node]}"}
    - {name: listen-metrics-urls, value: "http://127.0.0.1:$probes"}
    - {name: initial-cluster, value: "$(initial_cluster "${@:3}")"}
    - {name: initial-cluster-state, value: $2}
END
    mkdir -p "$pki/$node/etcd" "$work/$node.manifests"
    [ "$node" = m1 ] || cp "$pki"/m1/etcd/ca.{crt,key} "$pki/$node/etcd"
    for phase in etcd-ca etcd-server etcd-peer apiserver-etcd-client; do
        prints '*' "$kubernetes_bin/kubeadm" init phase certs "$phase" --config "$work/$node.yaml"
    done
    prints '*' env KUBEADM_INIT_DRYRUN_DIR="$work/$node.manifests" \
        "$kubernetes_bin/kubeadm" init phase etcd local --config "$work/$node.yaml" --dry-run
    sed -n 's/^ *- \(--.*\)/\1/p' "$work/$node.manifests/etcd.yaml" >"$work/$node.flags"
}

# run etcd|raftkv NODE...
run() {
    local program=("$etcd_bin/etcd") node flags
    [ "$1" = etcd ] || program=("$RAFTKV_BIN_DIR/server" etcd)
    for node in "${@:2}"; do
        mapfile -t flags <"$work/$node.flags"
        start "$node" "${program[@]}" "${flags[@]}"
    done
    for node in "${@:2}"; do eventually answers "$node"; done
}

# continues REPLICAS: no object has changed, the lock has its holder, and the running clients see new changes.
continues() {
    eventually prints '*created' kubectl create configmap "step-$1" --from-literal value=1
    state | grep -v "^step-$1 " | diff "$work/state" - || fail "objects or resource versions have changed"
    state >"$work/state"
    eventually informer_is_exact
    scales_to "$1"
    prints "$(cat "$work/queue")" queue
    ! grep '^job/' "$work/waiter.log" || fail "the lock has two holders"
}
queue() { ctl get job/ --prefix --keys-only --sort-by CREATE | xargs; }

the_control_plane_runs_on_etcd() {
    local node port
    for node in m1 m2 m3 m4; do
        free_port port && address[$node]=127.0.0.1:$port
        free_port port && peer_address[$node]=127.0.0.1:$port
    done
    nodes=(m1 m2 m3)
    urls=https://${address[m1]},https://${address[m2]},https://${address[m3]}
    for node in "${nodes[@]}"; do configure "$node" new "${nodes[@]}"; done
    run etcd "${nodes[@]}"
    etcd_urls=$urls start_apiserver --etcd-cafile "${tls[1]}" --etcd-certfile "${tls[3]}" --etcd-keyfile "${tls[5]}"
    start_clients
    write create 1
    start holder "$etcd_bin/etcdctl" "${tls[@]}" --endpoints "$urls" lock --ttl 300 job
    eventually grep job/ "$work/holder.log"
    start waiter "$etcd_bin/etcdctl" "${tls[@]}" --endpoints "$urls" lock --ttl 300 job
    eventually prints 'job/* job/*' queue
    queue >"$work/queue"
    state >"$work/state"
    continues 2
}

raftkv_takes_over_with_the_same_command_lines() {
    ctl member list | sort >"$work/members"
    for node in "${nodes[@]}"; do stop "$node" TERM; done
    local began=$SECONDS
    run raftkv "${nodes[@]}"
    echo "        all members serve after $((SECONDS - began)) s"
    eventually has_voters 3
    ctl member list | sort | diff "$work/members" - || fail "the members have changed"
    continues 3
}

a_member_is_added_and_removed() {
    prints '*added*' ctl member add m4 --learner --peer-urls "https://${peer_address[m4]}"
    configure m4 existing "${nodes[@]}" m4
    run raftkv m4
    eventually ctl member promote "$(member_id m4)"
    eventually has_voters 4
    continues 4
    prints '*removed*' ctl member remove "$(member_id m4)"
    stop m4
    eventually has_voters 3
    continues 5
}

etcd_takes_over_from_a_snapshot() {
    # A snapshot has no history, so the watch of a waiter would end.
    stop waiter INT
    eventually prints "$(cut -d ' ' -f 1 "$work/queue")" queue
    queue >"$work/queue"
    # Nothing may write after the snapshot.
    kill -STOP "${pid[apiserver]}"
    urls=https://${address[m1]} prints '*saved*' ctl snapshot save "$work/back.db"
    for node in "${nodes[@]}"; do
        stop "$node" TERM
        rm -r "${work:?}/$node"
        prints '*' "$etcd_bin/etcdutl" snapshot restore "$work/back.db" --data-dir "$work/$node" --name "$node" \
            --initial-cluster "$(initial_cluster "${nodes[@]}")" --initial-advertise-peer-urls "https://${peer_address[$node]}"
    done
    run etcd "${nodes[@]}"
    kill -CONT "${pid[apiserver]}"
    continues 6
    echo "        the informer has $(wc -l <"$work/informed") objects"
}

build_informer
check the_control_plane_runs_on_etcd raftkv_takes_over_with_the_same_command_lines a_member_is_added_and_removed \
    etcd_takes_over_from_a_snapshot
