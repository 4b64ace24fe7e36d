#!/usr/bin/env bash
# Follows docs/etcd/kubernetes-events.md: the Events of a running control plane move to one node of raftkv, that node fails,
# and the Events return to etcd. kubeadm makes the certificates and the manifest of kube-apiserver, and the blocks of the
# page change the manifests. In place of a kubelet, this script starts the programs and calls the probes that they name.
# kubernetes/common.sh lists the settings.
source "$(dirname "$0")/lib/common.sh"
source tests/etcd/kubernetes/common.sh

need_etcd
need_raftkv
mkdir "$work/bin" && ln -s "$(realpath "$RAFTKV_BIN_DIR/server")" "$work/bin/etcd"
pki=$work/kubernetes/pki
manifests=$work/kubernetes/manifests
declare etcd_port etcd_peer_port raftkv_port
for name in etcd_port etcd_peer_port raftkv_port; do free_port "$name"; done
etcd_urls=https://127.0.0.1:$etcd_port

etcdctl() { "$etcd_bin/etcdctl" "$@"; }

# follow HEADING NUMBER: runs a block of the page, with the directories and the address of this test.
follow() {
    local block
    block=$(from_page docs/etcd/kubernetes-events.md "$1" "$2" |
        sed "s|/etc/kubernetes|$work/kubernetes|g; s|/var/lib|$work|g; s|10\.0\.0\.1:2479|127.0.0.1:$raftkv_port|g
            s|localhost:6443|127.0.0.1:$api_port|g")
    [[ $block != *10.0.0.* && $block != *localhost* ]] || fail "the block has an address that this test does not replace: $block"
    eval "$block"
}

configure() {
    local phase
    cat >"$work/kubeadm.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {name: control, criSocket: "unix://$work/none"}
# kubeadm refuses a loopback address. Nothing connects to this one.
localAPIEndpoint: {advertiseAddress: 192.0.2.1}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $("$kubernetes_bin/kubeadm" version -o short | grep -oP '^v\d+\.\d+\.\d+')
certificatesDir: $pki
END
    for phase in etcd-ca etcd-server apiserver-etcd-client; do
        prints '*' "$kubernetes_bin/kubeadm" init phase certs "$phase" --config "$work/kubeadm.yaml"
    done
    mkdir "$manifests"
    prints '*' env KUBEADM_INIT_DRYRUN_DIR="$manifests" \
        "$kubernetes_bin/kubeadm" init phase control-plane apiserver --config "$work/kubeadm.yaml" --dry-run
    cp "$manifests/kube-apiserver.yaml" "$work/original.yaml"
}

start_etcd() {
    start etcd "$etcd_bin/etcd" --data-dir "$work/etcd" --log-level warn --{listen,advertise}-client-urls="$etcd_urls" \
        --listen-peer-urls "http://127.0.0.1:$etcd_peer_port" --client-cert-auth \
        --cert-file "$pki/etcd/server.crt" --key-file "$pki/etcd/server.key" --trusted-ca-file "$pki/etcd/ca.crt"
}

start_raftkv() {
    local command
    mapfile -t command < <(sed -n '/^    command:/,/^    [a-z]/s/^    - //p' "$manifests/raftkv-events.yaml")
    start raftkv env PATH="$work/bin" "${command[@]}"
    eventually prints '*is healthy*' follow 'Start raftkv' 2
}

# Starts kube-apiserver with the flags for its stores that its manifest has, except for the address of etcd.
restart_apiserver() {
    local flags
    [ -z "${pid[apiserver]:-}" ] || stop apiserver
    mapfile -t flags < <(sed -n '/--etcd-servers=/d; s/^    - \(--etcd-\)/\1/p' "$manifests/kube-apiserver.yaml")
    start_apiserver "${flags[@]}"
}

# probes MANIFEST: calls the liveness, readiness and startup probes without credentials, and prints their status codes.
probes() {
    local probe
    sed -n '/Probe:$/,/ path: /s/^ *path: //p' "$1" | while read -r probe; do
        curl -sS --max-time 15 --cacert "$work/certificates/apiserver.crt" -o /dev/null -w '%{http_code}\n' \
            "https://127.0.0.1:$api_port$probe"
    done
}

keys_in() { etcdctl --endpoints "https://127.0.0.1:$1" get /registry/ --prefix --keys-only | grep .; }

# create_event NAME: creates NAME-core and NAME-new, through the two API groups that have Events.
create_event() {
    kubectl apply --request-timeout "${timeout:-30s}" --validate=false -f - <<END
{"apiVersion":"v1","kind":"Event","metadata":{"name":"$1-core"},"involvedObject":{"namespace":"test"}}
{"apiVersion":"events.k8s.io/v1","kind":"Event","metadata":{"name":"$1-new"},"regarding":{"namespace":"test"},"type":"Normal",
 "eventTime":"2027-01-01T00:00:00.000000Z","reportingController":"test","reportingInstance":"test","action":"a","reason":"r"}
END
}

the_control_plane_runs_on_etcd() {
    configure
    start_etcd
    restart_apiserver
    start controllers "$kubernetes_bin/kube-controller-manager" --kubeconfig "$work/kubeconfig" --secure-port 0 \
        --controllers deployment,namespace,serviceaccount --leader-elect=false
    prints 'namespace/test created' kubectl create namespace test
    prints 'namespace/doomed created' kubectl create namespace doomed
    prints '*created*created' create_event before
    prints '200 200 200' probes "$manifests/kube-apiserver.yaml"
}

raftkv_starts_and_admits_only_the_clients_of_etcd() {
    follow 'Start raftkv' 1
    eventually prints 'pod/raftkv-events created*' kubectl create --dry-run=server --validate=strict -f "$manifests/raftkv-events.yaml"
    start_raftkv
    # This also exports the credentials for etcdctl.
    follow 'Start raftkv' 2 >/dev/null 2>&1
    local metrics=(curl -sSf --cacert "$ETCDCTL_CACERT" "https://127.0.0.1:$raftkv_port/metrics")
    prints '*raftkv_*' "${metrics[@]}" --cert "$ETCDCTL_CERT" --key "$ETCDCTL_KEY"
    refuses 'curl: (' "${metrics[@]}"
}

events_are_in_raftkv_and_other_objects_are_not() {
    follow 'Send the Events to raftkv' 1
    restart_apiserver
    prints '*]etcd-override-0 ok*readyz check passed' follow 'Send the Events to raftkv' 2
    prints '200 200 200' probes "$manifests/kube-apiserver.yaml"
    prints 'No resources found*' kubectl get events
    prints '*created*created' create_event moved
    prints '*created' kubectl create deployment web --image web
    eventually prints '*ScalingReplicaSet*/registry/events/test/web.*' follow 'Check the result' 1
    prints '*/events/test/moved-core /registry/events/test/moved-new *' keys_in "$raftkv_port"
    ! keys_in "$raftkv_port" | grep -v ^/registry/events/ || fail "raftkv has other objects than Events"
    prints '*/registry/deployments/test/web *' keys_in "$etcd_port"
    prints '/registry/events/test/before-core /registry/events/test/before-new' grep /events/ <(keys_in "$etcd_port")
}

the_probes_still_notice_a_failure_of_etcd() {
    kill -STOP "${pid[etcd]}"
    eventually prints '500 500 500' probes "$manifests/kube-apiserver.yaml"
    kill -CONT "${pid[etcd]}"
    eventually prints '200 200 200' probes "$manifests/kube-apiserver.yaml"
}

# only_events_fail NAME: the probes of kubeadm fail, those of the page pass, and other objects can be written.
only_events_fail() {
    eventually prints '500 500 500' probes "$work/original.yaml"
    prints '200 200 200' probes "$manifests/kube-apiserver.yaml"
    prints '*created' kubectl create configmap "$1"
    prints '*labeled' kubectl label configmap "$1" changed=yes
    prints '*deleted*' kubectl delete configmap "$1"
    ! timeout=2s create_event "$1" >/dev/null 2>&1 || fail "an Event was stored without raftkv"
}

the_probes_pass_while_raftkv_hangs() {
    kill -STOP "${pid[raftkv]}"
    only_events_fail hanging
    kill -CONT "${pid[raftkv]}"
    eventually prints '200 200 200' probes "$work/original.yaml"
}

the_probes_pass_while_raftkv_is_down() {
    stop raftkv
    only_events_fail down
}

a_namespace_is_deleted_only_when_raftkv_is_back() {
    prints '*deleted' kubectl delete namespace doomed --wait=false
    eventually prints '*NamespaceDeletionContentFailure=True*' \
        kubectl get namespace doomed -o 'jsonpath={range .status.conditions[*]}{.type}={.status} {end}'
    start_raftkv
    eventually create_event returned
    prints '*moved-core*returned-core*' kubectl get events -o name
    eventually refuses NotFound kubectl get namespace doomed
}

an_api_server_does_not_start_without_raftkv() {
    local command status=0
    mapfile -d '' command <"/proc/${pid[apiserver]}/cmdline"
    stop raftkv
    stop apiserver
    start apiserver timeout "$patience" "${command[@]}"
    finish apiserver || status=$?
    [[ $status != 0 && $status != 124 ]] || fail "kube-apiserver has not failed by itself: status $status"
    prints '*context deadline exceeded*' tail -n 1 "$work/apiserver.log"
}

the_way_back_needs_no_raftkv() {
    follow 'Go back to etcd' 1
    diff "$work/original.yaml" "$manifests/kube-apiserver.yaml" || fail "the manifest is not the original one"
    restart_apiserver
    follow 'Go back to etcd' 2
    prints kube-apiserver.yaml ls "$manifests"
    prints '200 200 200' probes "$manifests/kube-apiserver.yaml"
    prints '*created*created' create_event back
    prints '*/events/test/back-core /registry/events/test/back-new *' keys_in "$etcd_port"
    ! kubectl get events -o name | grep moved || fail "the Events of raftkv are still shown"
    prints deployment.apps/web kubectl get deployments -o name
}

check the_control_plane_runs_on_etcd raftkv_starts_and_admits_only_the_clients_of_etcd \
    events_are_in_raftkv_and_other_objects_are_not the_probes_still_notice_a_failure_of_etcd \
    the_probes_pass_while_raftkv_hangs the_probes_pass_while_raftkv_is_down a_namespace_is_deleted_only_when_raftkv_is_back \
    an_api_server_does_not_start_without_raftkv the_way_back_needs_no_raftkv
