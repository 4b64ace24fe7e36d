#!/usr/bin/env bash
# Tests what follows an install of the Helm chart, under a real kubelet: refused upgrades and rollbacks.
# Needs root and jq. Arguments select tests.
# The settings of tests/etcd/README.md, helm.sh and kubernetes-node.sh apply.
source "$(dirname "$0")/../etcd/lib/common.sh"
source tests/deployment/helm.sh
source tests/deployment/kubernetes-node.sh
source tests/deployment/helm-release.sh
patience=300

# Each test has a namespace of its own.
begin() {
    prints '*created' kubectl create namespace "$1"
    prints '*modified*' kubectl config set-context --current --namespace "$1"
    eventually kubectl get serviceaccount default
}
end() { prints '*deleted*' kubectl delete statefulsets,deployments,jobs --all; }

# start_release [FLAG...]: installs like Flux, and writes a key.
start_release() {
    prints '*STATUS: deployed*' helm upgrade --install "$release" "$chart" "${image[@]}" --wait --wait-for-jobs "$@"
    prints 'revision*' in_pod set mark kept
}
# is_whole COUNT: these pods are the voters, have the present template, and have the key.
is_whole() {
    eventually has_replaced_pods "$1"
    eventually has_ready_pods "$1"
    eventually has_voters "$1"
    eventually prints kept in_pod get mark
}
has_replaced_pods() {
    kubectl get statefulset raftkv --output json |
        jq -e ".status.observedGeneration == .metadata.generation and .status.updatedReplicas == $1"
}
try_upgrade() { helm upgrade "$release" "$chart" --reuse-values "$@"; }
pod_ids() { node_pods --output 'jsonpath={.items[*].metadata.uid}'; }
state() { kubectl get {statefulset,configmap}/raftkv --output 'jsonpath={..metadata.generation} {..data.peers}' | cksum && pod_ids; }
log_in() { in_pod --user "root:$1" whoami; }
set_password() { prints '*patched' kubectl patch secret raftkv-root --patch "{\"stringData\": {\"password\": \"$1\"}}"; }

a_refused_upgrade_changes_nothing() {
    local before
    begin refused
    start_release --set storage.size=1024Mi
    before=$(state)
    refuses 'keep storage.size=1Gi' try_upgrade --set replicas=1,storage.size=2Gi
    refuses 'cannot change the volumes' try_upgrade --set replicas=5,storage.className=fast --no-hooks
    refuses 'keep service.clusterIP=None' try_upgrade --set replicas=1,service.clusterIP=
    refuses 'must be less than or equal to memory limit' try_upgrade --set replicas=1,resources.limits.memory=512Mi
    refuses 'raftkv-settings' try_upgrade --set image.tag=mistyped --timeout 30s
    has_voters 3
    prints "$(xargs <<<"$before")" state
    # The way back is open.
    prints '*success*' helm rollback "$release" 1
    prints "$(xargs <<<"$before")" state
    end
}

a_failed_install_can_be_repeated() {
    begin repeated
    refuses "unexpected argument '--cache-size" install_chart --set settings.cache-size=1
    start_release --set replicas=1
    is_whole 1
    end
}

a_rollback_keeps_the_secrets() {
    local old
    begin secrets
    start_release --set replicas=1
    old=$(secret raftkv-root password)
    set_password second
    prints '*patched' kubectl patch secret raftkv-tls --patch \
        "$(jq --null-input --arg text "$(secret raftkv-tls ca.crt)"$'\n\nrenewed' '{stringData: {"ca.crt": $text}}')"
    upgrade
    prints '*success*' helm rollback "$release" 1
    prints second secret raftkv-root password
    prints '*renewed' secret raftkv-tls ca.crt
    prints '*root*' log_in second
    refuses 'cannot log in' log_in "$old"
    # A new install finds the same Secrets.
    prints '*uninstalled' helm uninstall "$release"
    start_release --set replicas=1
    prints '*root*' log_in second
    end
    prints '*STATUS: deployed*' install_chart --namespace created --create-namespace --set replicas=1
    [[ $(helm get manifest "$release" --namespace created) != *'kind: Secret'* ]] || fail "Helm has stored the Secrets"
    prints '*uninstalled' helm uninstall "$release" --namespace created
}

need_raftkv
start_kubernetes "$PWD/tests/deployment/helm-changes.sh" "$@"
(($#)) || set -- a_refused_upgrade_changes_nothing a_failed_install_can_be_repeated a_rollback_keeps_the_secrets
check "$@"
