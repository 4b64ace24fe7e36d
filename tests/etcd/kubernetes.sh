#!/usr/bin/env bash
# Runs kube-apiserver: creates, lists, watches, updates and deletes objects, restarts it, and kills the store's leader.
#   KUBE_APISERVER, KUBECTL   prebuilt programs. The default is 1.20: Debian's kubectl, and a server built from
#                             Debian's source package, which takes many minutes once.
#   OBJECTS                   number of ConfigMaps (3000)
source "$(dirname "$0")/lib/common.sh"

objects=${OBJECTS:-3000}
patience=300

debian_source() {
    local options=(-o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=-)
    # shellcheck disable=SC2016
    private_apt update &&
        private_apt indextargets --format 'deb-src $(REPO_URI) $(RELEASE) main' 'Codename: bookworm' 'Origin: Debian' |
        sort -u >sources.list &&
        private_apt "${options[@]}" update && private_apt "${options[@]}" source --download-only kubernetes &&
        mkdir -p src/k8s.io/kubernetes && tar -xf kubernetes_*.orig.tar.* --strip-components 1 -C src/k8s.io/kubernetes
}

build_apiserver() {
    local output=$PWD inputs version=k8s.io/kubernetes/vendor/k8s.io/component-base/version
    export GOPATH=$cache/kubernetes-source CGO_ENABLED=0
    cd "$GOPATH/src/k8s.io/kubernetes" || return
    # The source package lacks the generated OpenAPI definitions.
    inputs=$(grep -rl --include '*.go' '+k8s:openapi-gen=' pkg staging/src | grep -vE 'code-generator|sample-apiserver' |
        sed 's|/[^/]*$||; s|^staging/src|vendor|; s|^|k8s.io/kubernetes/|' | sort -u | paste -sd,)
    go run ./vendor/k8s.io/kube-openapi/cmd/openapi-gen -i "$inputs" -p k8s.io/kubernetes/pkg/generated/openapi \
        -O zz_generated.openapi -h /dev/null -r /dev/null &&
        go build -tags providerless -ldflags "-s -w -X $version.gitVersion=v1.20.2" -o "$output" ./cmd/kube-apiserver
}

if [ -z "${KUBE_APISERVER:-}" ]; then
    need_go
    cached kubernetes-source debian_source
    cached kube-apiserver build_apiserver
    KUBE_APISERVER=$cache/kube-apiserver/kube-apiserver
fi
if [ -z "${KUBECTL:-}" ]; then
    cached kubectl from_debian kubernetes-client
    KUBECTL=$cache/kubectl/usr/bin/kubectl
fi

free_port api_port
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >"$work/tokens.csv"
openssl genrsa -out "$work/accounts.key" 2048 2>/dev/null
client=("$KUBECTL" --kubeconfig /dev/null --cache-dir "$work/kubectl" --server "https://127.0.0.1:$api_port"
    --certificate-authority "$work/certificates/apiserver.crt" --token "$token" --namespace test)
kubectl() { "${client[@]}" "$@"; }
path=/api/v1/namespaces/test/configmaps

start_apiserver() {
    start apiserver "$KUBE_APISERVER" --etcd-servers "http://${endpoints//,/,http://}" --secure-port "$api_port" \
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

values() {
    kubectl get configmaps --chunk-size 200 -o go-template='{{range .items}}{{println .metadata.name .data.value}}{{end}}'
}
all_have_value() { values | cmp - <(names | sed "s/$/ $1/"); }
not_updated() { values | sed -n 's/ 1$//p'; }

resource_version() { kubectl get --raw "$path?limit=1" | grep -oP '"resourceVersion":"\K\d+' | sed -n 1p; }
start_watch() { start watch "${client[@]}" get --raw "$path?watch=1&resourceVersion=$1"; }
events() { grep "^{\"type\":\"$1\"" "$work/watch.log" | grep -o 'object-[0-9]*'; }
one_event_for_each_object() { events "$1" | sort | cmp - <(names); }

create_list_and_watch() {
    kubectl create namespace test >/dev/null
    first_version=$(resource_version)
    start_watch "$first_version"
    write create 1
    all_have_value 1
    eventually one_event_for_each_object ADDED
    prints "*\"remainingItemCount\":$((objects - 1))}*" kubectl get --raw "$path?limit=1"
    refuses 'already exists' kubectl create configmap object-000001
}

update_while_the_leader_is_killed() {
    local killed
    kubectl get configmap object-000001 -o json >"$work/outdated.json"
    start update write replace 2
    eventually events MODIFIED
    killed=$(leader)
    stop "$killed"
    echo "        killed $killed after $(events MODIFIED | wc -l) updates"
    # A write that is under way may fail, as with etcd. Only missing updates are repeated, because version 1.20
    # changes managedFields with a second one.
    if ! finish update; then
        echo "        failed updates: $(wc -l <"$work/update.log"); the first: $(head -n 1 "$work/update.log")"
        [ -z "$(not_updated)" ] || write replace 2 not_updated
    fi
    all_have_value 2
    eventually one_event_for_each_object MODIFIED
    refuses 'the object has been modified' kubectl replace --validate=false -f "$work/outdated.json"
    start_node "$killed"
    eventually serves "$killed"
}

# Without the cache, the store itself serves every page and watch.
restart_without_the_watch_cache() {
    stop watch
    stop apiserver
    start_apiserver --watch-cache=false --event-ttl 10s --etcd-compaction-interval 15s
    all_have_value 2
}

delete_and_watch() {
    start_watch "$(resource_version)"
    # The server ends this request after 34 s, so a slow machine needs several.
    eventually kubectl delete --raw "$path"
    prints '' kubectl get configmaps -o name
    eventually one_event_for_each_object DELETED
}

an_event_expires_with_its_lease() {
    prints 'event/brief created' kubectl create --validate=false -f - \
        <<<'{"apiVersion":"v1","kind":"Event","metadata":{"name":"brief"},"involvedObject":{"namespace":"test"}}'
    eventually refuses NotFound kubectl get event brief
}

a_compacted_version_is_expired() {
    eventually refuses Expired kubectl get --raw "$path?resourceVersion=$first_version&resourceVersionMatch=Exact"
    prints '*"code":410*' kubectl get --raw "$path?watch=1&timeoutSeconds=30&resourceVersion=$first_version"
}

"$KUBE_APISERVER" --version
start_cluster
start_apiserver
check create_list_and_watch update_while_the_leader_is_killed restart_without_the_watch_cache delete_and_watch \
    an_event_expires_with_its_lease a_compacted_version_is_expired
echo "The most frequent errors in the log of kube-apiserver:"
sed -n 's/^E[0-9]\{4\} [^]]*] //p' "$work/apiserver.log" | cut -c-200 | sort | uniq -c | sort -rn | sed -n 1,8p
