# shellcheck shell=bash disable=SC2154
# A Kubernetes cluster of one node, with a real kubelet and containerd, and raftkv as its store. Must be sourced after
# tests/etcd/lib/common.sh. It needs root and no registry, and ends with its namespaces.
#
# It has no kube-proxy and enforces no network policies. Resource limits have no effect, because the control groups of
# the machine are read-only.
#   KUBERNETES_BIN_DIR   directory with the programs of Kubernetes 1.34. By default micromamba installs them.
#   KUBERNETES_GATES     feature gates of the API server and the controllers
node_address=10.0.0.1
image_repository=localhost/raftkv

install_kubernetes() {
    kubernetes_bin=${KUBERNETES_BIN_DIR:-$cache/kubernetes/env/bin}
    [ -n "${KUBERNETES_BIN_DIR:-}" ] || cached kubernetes from_conda_forge kubernetes-{server,client}=1.34 ||
        skip "Kubernetes is missing: install micromamba, or set KUBERNETES_BIN_DIR"
    cached cluster-dns from_conda_forge coredns || skip "CoreDNS is missing: install micromamba"
    cached containerd from_debian containerd runc containernetworking-plugins catatonit
    PATH=$work/bin:$kubernetes_bin:$cache/cluster-dns/env/bin:$cache/containerd/usr/bin:$PATH:/usr/sbin
}

# Runs the script again as the first process of new namespaces. The outer script deletes the files of both.
enter_namespaces() {
    if [ $$ != 1 ]; then
        ((EUID == 0)) || skip "a kubelet needs root"
        WORK_PARENT=$work unshare --mount --net --uts --ipc --pid --mount-proc --kill-child "$@"
        exit
    fi
    trap - EXIT
    unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY "${!AWS_@}" "${!HELM_@}"
    # The list of licences in an image needs Rust and the sources of the crates, which are in the real home directory.
    export CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}
    export HOME=$work KUBECONFIG=$work/kubeconfig
}

# Keeps the kubelet and containerd from changing the machine.
protect_machine() {
    local path setting
    findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET | xargs -n 1 mount -o remount,bind,ro
    # The settings below `net` belong to the namespace, and stay writable.
    for path in /proc/sys/net /proc/sys; do mount --rbind "$path" "$path"; done
    mount -o remount,bind,ro /proc/sys
    # The kubelet starts only if it reads these values.
    for setting in kernel/panic:10 kernel/panic_on_oops:1 vm/overcommit_memory:1; do
        path=${setting%:*}
        echo "${setting#*:}" >"$work/${path#*/}"
        mount --bind "$work/${path#*/}" "/proc/sys/$path"
    done
    for path in /var/lib /var/log; do mkdir -p "$work$path" && mount --bind "$work$path" "$path"; done
    mount -t tmpfs tmpfs /run
    mount --make-rshared /
}

# The node and its pods share one bridge, which leads nowhere else. The script resolves names like a pod.
make_network() {
    hostname node
    ip link set lo up
    ip link add pods address 02:00:00:00:00:01 up type bridge
    ip address add "$node_address/24" dev pods
    printf 'nameserver %s\nsearch cluster.local\noptions ndots:5\n' "$node_address" >"$work/resolv.conf"
    mount --bind "$work/resolv.conf" /etc/resolv.conf
    mkdir "$work/cni"
    cat >"$work/cni/pods.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods",
  "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.0.0.0/24", "gateway": "$node_address"}]]}}]}
END
}

# import_image NAME ROOT CONFIG: makes an image of a directory. CONFIG is the JSON of its user, variables and entry point.
import_image() {
    local parts digest
    parts=$(mktemp -d "$work/image.XXXXXX")
    digest=$(tar --numeric-owner -cC "$2" . | tee "$parts/layer" | sha256sum)
    cat >"$parts/config" <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)", "config": $3,
 "rootfs": {"type": "layers", "diff_ids": ["sha256:${digest%% *}"]}}
END
    echo '[{"RepoTags": ["'"$1"'"], "Config": "config", "Layers": ["layer"]}]' >"$parts/manifest.json"
    tar -cC "$parts" config layer manifest.json | prints '*' ctr --namespace k8s.io images import -
    rm -r "$parts"
}

# import_programs TAG DIRECTORY: makes the image $image_repository:TAG, with the settings of the Dockerfile.
import_programs() {
    packaging/image/root "$2" "$work/root-$1"
    import_image "$image_repository:$1" "$work/root-$1" \
        '{"User": "10001:10001", "Entrypoint": ["raftkv"], "Env": ["PATH=/usr/bin", "RAFTKV_CONFIG=/etc/raftkv/raftkv.toml"]}'
}

start_containerd() {
    mkdir "$work/bin"
    # In this mode runc accepts that it cannot create control groups.
    cat >"$work/bin/runc" <<END
#!/bin/sh
exec "$cache/containerd/usr/sbin/runc" --rootless true "\$@"
END
    chmod +x "$work/bin/runc"
    cat >"$work/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
cni = {bin_dir = "$cache/containerd/usr/lib/cni", conf_dir = "$work/cni"}
disable_apparmor = true
disable_cgroup = true
restrict_oom_score_adj = true
sandbox_image = "localhost/sandbox:test"
END
    start containerd containerd --config "$work/containerd.toml"
    eventually ctr version
    install -D -t "$work/sandbox" "$cache/containerd/usr/bin/catatonit"
    import_image localhost/sandbox:test "$work/sandbox" '{"Entrypoint": ["/catatonit", "-P"]}'
    import_programs test "$RAFTKV_BIN_DIR"
}

# All programs use one certificate, as servers and as administrators.
start_control_plane() {
    local pem=$work/kubernetes.pem key=$work/kubernetes.key
    prints '*' openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$key" -out "$pem" \
        -subj /O=system:masters/CN=admin -addext "subjectAltName=IP:$node_address"
    install -m 600 /dev/stdin "$KUBECONFIG" <<END
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: admin}}]
clusters: [{name: test, cluster: {server: "https://$node_address:6443", certificate-authority: "$pem"}}]
users: [{name: admin, user: {client-certificate: "$pem", client-key: "$key"}}]
END
    start_server store --id store --listen 127.0.0.1:2380 --http 127.0.0.1:2379
    start apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --{bind,advertise}-address="$node_address" \
        --{tls-cert-file,client-ca-file,kubelet-client-certificate,service-account-key-file}="$pem" \
        --{tls-private-key-file,kubelet-client-key,service-account-signing-key-file}="$key" \
        --service-account-issuer https://kubernetes --service-cluster-ip-range 10.1.0.0/24 \
        --kubelet-preferred-address-types InternalIP --feature-gates="${KUBERNETES_GATES:-}"
    eventually kubectl get --raw /readyz
    start scheduler kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
    start controllers kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
        --flex-volume-plugin-dir "$work/plugins" --pvclaimbinder-sync-period 2s --controllers '*,-nodelifecycle' \
        --feature-gates="${KUBERNETES_GATES:-}"
    cat >"$work/Corefile" <<END
. {
    bind $node_address
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG test
    }
}
END
    start coredns coredns -conf "$work/Corefile"
}

start_kubelet() {
    cat >"$work/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: "$work/kubernetes.pem"}}
clusterDNS: [$node_address]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: "$work/plugins"
# The kubelet leaves the resources of the machine alone.
cgroupsPerQOS: false
enforceNodeAllocatable: []
evictionHard: {memory.available: "0%"}
failSwapOn: false
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
makeIPTablesUtilChains: false
oomScoreAdj: 0
END
    start kubelet kubelet --config "$work/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip "$node_address"
    eventually kubectl wait --for condition=Ready node/node
    # The controller that would remove this taint does not run, because it evicts the pods of a slow node.
    prints '*untainted' kubectl taint node node node.kubernetes.io/not-ready-
}

# add_volumes COUNT [CLASS]: each volume is an empty directory, and serves one claim.
add_volumes() {
    local number
    for number in $(seq -f "${2:-plain}-%g" "$1"); do
        mkdir -p "/var/lib/volumes/$number"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 10Gi}
  storageClassName: "${2:-}"
  local: {path: /var/lib/volumes/$number}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
END
    done | prints '*' kubectl create --validate=false -f -
}

# start_kubernetes SCRIPT [ARGUMENT...]: continues in namespaces with a running node, which has the image
# $image_repository:test. The arguments start the calling script again.
start_kubernetes() {
    install_kubernetes
    enter_namespaces "$@"
    protect_machine
    make_network
    start_containerd
    start_control_plane
    start_kubelet
    add_volumes 64
    eventually kubectl get serviceaccount default
}
