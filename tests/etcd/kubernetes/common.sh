# shellcheck shell=bash disable=SC2154,SC2034
# Installs Kubernetes 1.34 and runs kube-apiserver. Must be sourced after lib/common.sh.
#   KUBERNETES_BIN_DIR   directory with kube-apiserver, kube-controller-manager and kubectl. By default micromamba
#                        installs them from conda-forge.
#   OBJECTS              number of ConfigMaps (3000)
objects=${OBJECTS:-3000}
patience=300

kubernetes_bin=${KUBERNETES_BIN_DIR:-$cache/kubernetes/env/bin}
[ -n "${KUBERNETES_BIN_DIR:-}" ] || cached kubernetes from_conda_forge kubernetes-{server,client}=1.34 ||
    skip "Kubernetes is missing: install micromamba, or set KUBERNETES_BIN_DIR"
"$kubernetes_bin/kube-apiserver" --version

free_port api_port
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >"$work/tokens.csv"
openssl genrsa -out "$work/accounts.key" 2048 2>/dev/null
cat >"$work/kubeconfig" <<END
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://127.0.0.1:$api_port", certificate-authority: certificates/apiserver.crt}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: admin, namespace: test}}]
current-context: test
END
client=("$kubernetes_bin/kubectl" --kubeconfig "$work/kubeconfig" --cache-dir "$work/kubectl")
kubectl() { "${client[@]}" "$@"; }
path=/api/v1/namespaces/test/configmaps

# start_apiserver [FLAG...]: uses `etcd_urls`, or else the cluster that was started last.
start_apiserver() {
    start apiserver "$kubernetes_bin/kube-apiserver" --secure-port "$api_port" \
        --etcd-servers "${etcd_urls:-http://${endpoints//,/,http://}}" \
        --{bind,advertise}-address=127.0.0.1 --endpoint-reconciler-type none --service-cluster-ip-range 10.0.0.0/24 \
        --cert-dir "$work/certificates" --token-auth-file "$work/tokens.csv" --authorization-mode RBAC \
        --service-account-{,signing-}key-file="$work/accounts.key" --service-account-issuer https://localhost "$@"
    eventually kubectl get --raw /readyz
}

names() { seq -f 'object-%06g' "$objects"; }

# write create|replace VALUE [COMMAND THAT PRINTS THE NAMES]
write() {
    "${3:-names}" | sed 's/.*/{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"&"},"data":{"value":"'"$2"'"}}/' |
        kubectl "$1" --validate=false -f - >/dev/null
}

resource_version() { kubectl get --raw "$path?limit=1" | grep -oP '"resourceVersion":"\K\d+' | sed -n 1p; }

state() {
    kubectl get configmaps \
        -o go-template='{{range .items}}{{println .metadata.name .data.value .metadata.resourceVersion}}{{end}}'
}
informer_is_exact() { state | diff - "$work/informed"; }
has_pods() { [ "$(kubectl get pods -o name | wc -l)" -eq "$1" ]; }

scales_to() {
    prints '*scaled' kubectl scale deployment web --replicas "$1"
    eventually has_pods "$1"
}

# Needs go.sh.
build_informer() { GOGC=400 go build -gcflags 'all=-dwarf=false -l' -o "$work/informer" ./tests/etcd/kubernetes/informer; }

# Starts kube-controller-manager and the informer, and creates a Deployment.
start_clients() {
    # The process ends if it loses its leadership, which must outlast the switch on a slow machine.
    start controllers "$kubernetes_bin/kube-controller-manager" --kubeconfig "$work/kubeconfig" --secure-port 0 \
        --controllers deployment,replicaset,serviceaccount,namespace,garbagecollector \
        --leader-elect-lease-duration 310s --leader-elect-renew-deadline 300s
    start informer "$work/informer" "https://127.0.0.1:$api_port" "$work/certificates/apiserver.crt" "$token" "$work/informed"
    prints '*created' kubectl create namespace test
    prints '*created' kubectl create deployment web --image web
}
