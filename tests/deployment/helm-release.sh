# shellcheck shell=bash disable=SC2154
# Commands for a release of the chart. Must be sourced after helm.sh and kubernetes-node.sh.
release=raftkv
image=(--set "image.repository=$image_repository,image.tag=test")
install_chart() { helm install "$release" "$chart" "${image[@]}" "$@"; }
upgrade() { prints '*STATUS: deployed*' helm upgrade "$release" "$chart" --reuse-values "$@"; }
in_pod() { kubectl exec "$release-0" -- kvctl --timeout 60s "$@"; }
secret() { kubectl get secret "$1" --output "jsonpath={.data.${2//./\\.}}" | base64 -d; }
pod_id() { kubectl get pod "$1" --output 'jsonpath={.metadata.uid} {.status.containerStatuses[0].restartCount}'; }
roles() { in_pod member list | awk '{print $1, $2}' | sort; }
has_voters() { prints "$(seq -s ' ' -f "$release-%g voter" 0 $(($1 - 1)))" roles; }
node_pods() { kubectl get pods --selector "app.kubernetes.io/instance=$release,app.kubernetes.io/component=node" "$@"; }
has_ready_pods() { [ "$(node_pods --no-headers | awk '{print $2, $3}' | uniq -c | xargs)" = "$1 1/1 Running" ]; }
# delete_pods POD...: the wait of kubectl never ends if a new pod takes the name at the wrong moment.
delete_pods() {
    local ids
    ids=$(kubectl get pods "$@" --no-headers --output custom-columns=:.metadata.uid)
    prints '*deleted*' kubectl delete pods "$@" --wait=false
    eventually lacks_pods "$ids"
}
lacks_pods() {
    local present
    present=$(node_pods --no-headers --output custom-columns=:.metadata.uid) && ! grep -Fx "$1" <<<"$present"
}
