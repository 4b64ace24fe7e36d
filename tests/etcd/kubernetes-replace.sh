#!/usr/bin/env bash
# Replaces three members of etcd by raftkv below a running control plane, changes the members, and returns to etcd from
# a snapshot. kubeadm makes the certificates and command lines. No process of Kubernetes is restarted.
# kubernetes/common.sh lists the settings. The test runs in a network namespace of its own, because kubeadm joins only with
# fixed ports and an address outside of 127.0.0.0/8.
source "$(dirname "$0")/lib/common.sh"
OBJECTS=${OBJECTS:-5000}
source tests/etcd/kubernetes/common.sh
source tests/etcd/kubernetes/go.sh

need_etcd
need_raftkv
if [ "${1:-}" != isolated ]; then
    isolate=(unshare --net --uts)
    [ "$EUID" -eq 0 ] || isolate+=(--map-root-user)
    "${isolate[@]}" true || skip "this user cannot create a network namespace"
    "${isolate[@]}" "$here/kubernetes-replace.sh" isolated
    exit
fi
# `kubeadm upgrade node` takes the host name for the name of its node.
hostname m4
ip link set lo up
ip route add local 192.0.2.0/24 dev lo src 127.0.0.1
# kubeadm needs an interface with a global address. Both ends of this one are in the namespace.
ip link add unused up type veth peer name unused-peer
ip address add 198.51.100.1/32 dev unused

pki=$work/pki
tls=(--cacert "$pki/m1/etcd/ca.crt" --cert "$pki/m1/apiserver-etcd-client.crt" --key "$pki/m1/apiserver-etcd-client.key")
ctl() { "$etcd_bin/etcdctl" "${tls[@]}" --endpoints "$urls" "$@"; }
answers() { "$etcd_bin/etcdctl" "${tls[@]}" --endpoints "https://${address[$1]}" get a; }
member_id() { ctl member list | awk -F ', ' -v name="$1" '$3 == name { print $1 }'; }
has_voters() { [ "$(ctl member list | grep -c ', started, .*false$')" -eq "$1" ]; }

# initial_cluster NODE...
initial_cluster() { for node; do echo "$node=https://${peer_address[$node]}"; done | paste -sd,; }

# configure NODE MEMBER...: lets kubeadm write the certificates and the command line. Only the URLs differ from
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
    - {name: initial-cluster, value: "$(initial_cluster "${@:2}")"}
END
    mkdir -p "$pki/$node/etcd" "$work/$node.manifests"
    [ "$node" = m1 ] || cp "$pki"/m1/etcd/ca.{crt,key} "$pki/$node/etcd"
    for phase in etcd-ca etcd-server etcd-peer apiserver-etcd-client; do
        prints '*' "$kubernetes_bin/kubeadm" init phase certs "$phase" --config "$work/$node.yaml"
    done
    prints '*' env KUBEADM_INIT_DRYRUN_DIR="$work/$node.manifests" \
        "$kubernetes_bin/kubeadm" init phase etcd local --config "$work/$node.yaml" --dry-run
    cp "$work/$node.manifests/etcd.yaml" "$work/$node.original"
}

image_settings=$(from_page docs/etcd/moving.md kubeadm 2)
raftkv_image=$(sed -n 's/^imageRepository: //p' <<<"$image_settings")/etcd:$(sed -n 's/^imageTag: //p' <<<"$image_settings")
mkdir "$work/bin" && ln -s "$(realpath "$RAFTKV_BIN_DIR/server")" "$work/bin/etcd"

# start_pod NODE MANIFEST [ROOT]: stands in for the kubelet. The image selects the program, and paths are below ROOT.
start_pod() {
    local programs=$etcd_bin command
    if grep -qxF "    image: $raftkv_image" "$2"; then programs=$work/bin; fi
    mapfile -t command < <(sed -n '/^  - command:/,/^    [a-z]/s/^    - //p' "$2" | sed "s|=/|=${3:-}/|")
    start "$1" env PATH="$programs" "${command[@]}"
}

# runs etcd|raftkv NODE...: waits until the members serve, and checks their program.
runs() {
    local node program=$etcd_bin/etcd
    [ "$1" = etcd ] || program=$work/bin/etcd
    for node in "${@:2}"; do
        eventually answers "$node"
        [ "/proc/${pid[$node]}/exe" -ef "$program" ] || fail "$node does not run $1"
    done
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
    for node in m1 m2 m3; do
        free_port port && address[$node]=127.0.0.1:$port
        free_port port && peer_address[$node]=127.0.0.1:$port
    done
    nodes=(m1 m2 m3)
    urls=https://${address[m1]},https://${address[m2]},https://${address[m3]}
    for node in "${nodes[@]}"; do configure "$node" "${nodes[@]}"; done
    for node in "${nodes[@]}"; do start_pod "$node" "$work/$node.original"; done
    runs etcd "${nodes[@]}"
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
    local began=$SECONDS edit
    edit=$(from_page docs/etcd/moving.md kubeadm 1)
    [[ $edit == *' /etc/kubernetes/manifests/etcd.yaml' ]] || fail "the command names another file: $edit"
    for node in "${nodes[@]}"; do
        eval "${edit% *} ${work@Q}/$node.manifests/etcd.yaml"
        stop "$node" TERM
        start_pod "$node" "$work/$node.manifests/etcd.yaml"
    done
    runs raftkv "${nodes[@]}"
    echo "        all members serve after $((SECONDS - began)) s"
    eventually has_voters 3
    ctl member list | sort | diff "$work/members" - || fail "the members have changed"
    continues 3
}

# kubeadm of the fourth node. It changes its root directory first, so it sees no file of this machine.
root=$work/m4
kubelet_token=$(openssl rand -hex 16)
echo "$kubelet_token,system:node:m4,m4,system:nodes" >>"$work/tokens.csv"
kubeadm_at_m4() { "$kubernetes_bin/kubeadm" --rootfs "$root" "$@"; }

# mirror_pod COMPONENT NODE ANNOTATION: creates the object from which kubeadm learns an address.
mirror_pod() {
    prints '*created' kubectl -n kube-system run "$1-$2" --image none --labels "component=$1,tier=control-plane" \
        --annotations "kubeadm.kubernetes.io/$1.$3" --overrides "{\"spec\":{\"nodeName\":\"$2\"}}"
}

# Creates the files and objects that `kubeadm init`, the kubelets and the earlier phases of `kubeadm join` leave.
prepare_m4() {
    local phase
    address[m4]=192.0.2.4:2379
    mkdir -p "$root"/{etc/kubernetes/{pki/etcd,manifests},tmp}
    touch "$root/etc/kubernetes/manifests/kube-apiserver.yaml"
    cp "$pki"/m1/etcd/ca.{crt,key} "$root/etc/kubernetes/pki/etcd"
    kubectl config view --raw --flatten >"$root/etc/kubernetes/admin.conf"
    sed "s/$token/$kubelet_token/" "$root/etc/kubernetes/admin.conf" >"$root/etc/kubernetes/kubelet.conf"
    cat >"$root/init.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {name: m4, criSocket: "unix:///none"}
localAPIEndpoint: {advertiseAddress: 192.0.2.4}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
$(grep kubernetesVersion "$work/m1.yaml")
controlPlaneEndpoint: 127.0.0.1:$api_port
etcd: {local: {$(paste -sd, <<<"$image_settings")}}
END
    cat >"$root/join.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
nodeRegistration: {name: m4, criSocket: "unix:///none"}
controlPlane: {localAPIEndpoint: {advertiseAddress: 192.0.2.4}}
discovery: {file: {kubeConfigPath: /etc/kubernetes/admin.conf}}
END
    prints '*created' kubectl create -f - <<<'{"apiVersion":"v1","kind":"Node","metadata":{"name":"m4",
        "annotations":{"kubeadm.alpha.kubernetes.io/cri-socket":"unix:///none"}}}'
    for phase in certs\ etcd-{server,peer,healthcheck-client} 'upload-config kubeadm'; do
        # shellcheck disable=SC2086
        prints '*' kubeadm_at_m4 init phase $phase --config /init.yaml
    done
    prints '*created' kubectl -n kube-system create configmap kubelet-config \
        --from-literal 'kubelet={"apiVersion":"kubelet.config.k8s.io/v1beta1","kind":"KubeletConfiguration"}'
    prints '*created' kubectl -n kube-public create configmap cluster-info --from-file "kubeconfig=$root/etc/kubernetes/admin.conf"
    mirror_pod etcd m1 "advertise-client-urls=https://${address[m1]}"
    mirror_pod kube-apiserver m4 advertise-address.endpoint=192.0.2.4:6443
}

# Stands in for the kubelet of m4: the mirror pod of the scheduler gets the hash of its manifest.
mirror_scheduler() {
    local hash
    hash=$(sha256sum "$root/etc/kubernetes/manifests/kube-scheduler.yaml") &&
        kubectl -n kube-system annotate --overwrite pod kube-scheduler-m4 "kubernetes.io/config.hash=${hash%% *}"
}
keep_mirroring() { while sleep 1; do mirror_scheduler || true; done; }

# Runs the commands of the manual without the phases that need a kubelet or images. They replace an outdated manifest, and
# leave the member alone.
upgrade_m4() {
    local manifests=$root/etc/kubernetes/manifests component number words
    for component in kube-{controller-manager,scheduler}; do mirror_pod "$component" m4 unused=1; done
    prints '*' kubeadm_at_m4 init phase control-plane all --config /init.yaml
    cp "$manifests/etcd.yaml" "$work/before-upgrade.yaml"
    prints '*patched*' kubectl -n kube-system patch pod kube-scheduler-m4 --subresource status -p '{"status":{"phase":"Running"}}'
    for number in 1 2; do
        read -ra words < <(from_page docs/etcd/moving.md kubeadm 3 |
            sed -n "s/VERSION/$(sed -n 's/^kubernetesVersion: //p' "$root/init.yaml")/; ${number}s/ *#.*//p")
        sed -i 's|image: .*|image: outdated|' "$manifests/kube-scheduler.yaml"
        prints '*annotated' mirror_scheduler
        start kubelet keep_mirroring
        prints '*"kube-scheduler" upgraded successfully*' \
            kubeadm_at_m4 "${words[@]:1}" --certificate-renewal=false --skip-phases preflight,kubelet-config,addon
        stop kubelet
    done
    cmp "$manifests/etcd.yaml" "$work/before-upgrade.yaml" || fail "kubeadm has changed the manifest of the member"
    prints '' find "$root/etc/kubernetes/tmp" -name raftkv
    runs raftkv m4
}

kubeadm_adds_upgrades_and_removes_a_member() {
    local manifest=$root/etc/kubernetes/manifests/etcd.yaml
    prepare_m4
    start join "$kubernetes_bin/kubeadm" --rootfs "$root" join phase etcd-join --config /join.yaml
    eventually grep -q ^status "$manifest"
    start_pod m4 "$manifest" "$root"
    finish join || fail "$(cat "$work/join.log")"
    runs raftkv m4
    has_voters 4 || fail "kubeadm has not promoted the member"
    upgrade_m4
    continues 4
    prints '*' kubeadm_at_m4 reset phase remove-etcd-member
    # A failed removal is only a warning of kubeadm.
    prints '' member_id m4
    eventually test ! -e "/proc/${pid[m4]}/exe"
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
    for node in "${nodes[@]}"; do start_pod "$node" "$work/$node.original"; done
    runs etcd "${nodes[@]}"
    kill -CONT "${pid[apiserver]}"
    continues 6
    echo "        the informer has $(wc -l <"$work/informed") objects"
}

build_informer
check the_control_plane_runs_on_etcd raftkv_takes_over_with_the_same_command_lines \
    kubeadm_adds_upgrades_and_removes_a_member etcd_takes_over_from_a_snapshot
