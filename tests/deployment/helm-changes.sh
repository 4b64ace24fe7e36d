#!/usr/bin/env bash
# Tests what follows an install of the Helm chart, under a real kubelet: refused upgrades, repairs, rollbacks, other tools
# and the rules of a namespace. Needs root and jq. Arguments select tests.
# The settings of tests/etcd/README.md, helm.sh and kubernetes-node.sh apply.
source "$(dirname "$0")/../etcd/lib/common.sh"
source tests/deployment/helm.sh
source tests/deployment/kubernetes-node.sh
source tests/deployment/helm-release.sh
patience=300
too_much=resources.requests.memory=1000Ti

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
is_unready() { prints False kubectl get pod "$1" --output 'jsonpath={.status.conditions[?(@.type=="Ready")].status}'; }
is_pending() { prints Pending kubectl get pod "$1" --output 'jsonpath={.status.phase}'; }
log_in() { in_pod --user "root:$1" whoami; }
set_password() { prints '*patched' kubectl patch secret raftkv-root --patch "{\"stringData\": {\"password\": \"$1\"}}"; }
# may_time_out COMMAND...: kubectl misses the end of a pod if a new one takes its name at the wrong moment.
may_time_out() { "$@" 2>"$work/errors" || grep -q 'timed out waiting' "$work/errors" || fail "$*: $(<"$work/errors")"; }
# run_page HEADING NUMBER: runs a block of commands from the page of the chart.
run_page() {
    local commands
    commands=$(from_page docs/operations/kubernetes.md "$1" "$2")
    commands=${commands//kubectl delete pod/may_time_out kubectl delete pod}
    eval "${commands//deploy\/helm/$chart}" >"$work/page.log"
}
add_claim() {
    prints '*created' kubectl create --filename - <<END
{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "$1"},
 "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
END
}
# A new write must reach the archive.
archive_grows() {
    local revision
    revision=$(in_pod set later "$SECONDS")
    eventually prints "*restorable * to * ($revision)*" kubectl exec deployment/raftkv-archiver -- kvctl archive status /archive/raftkv
}

# set_mode POD MODE: changes the mode of the data directory. With 0 the next start of the node fails.
set_mode() {
    local volume
    volume=$(kubectl get persistentvolumeclaim "data-$1" --output 'jsonpath={.spec.volumeName}')
    chmod "$2" "/var/lib/volumes/${volume#volume-}/node"
}
break_node() {
    set_mode "$1" 0
    delete_pods "$1"
    eventually is_unready "$1"
}

a_refused_upgrade_changes_nothing() {
    local before key
    key=$(grep -o 'age1.*' client/tests/backup_keys/old.key)
    begin refused
    add_claim backups
    start_release --set storage.size=1024Mi
    before=$(state)
    refuses 'keep storage.size=1Gi' try_upgrade --set replicas=1,storage.size=2Gi
    refuses 'cannot change the volumes' try_upgrade --set replicas=5,storage.className=fast --no-hooks
    refuses 'keep service.clusterIP=None' try_upgrade --set replicas=1,service.clusterIP=
    refuses 'must be less than or equal to memory limit' try_upgrade --set replicas=1,resources.limits.memory=512Mi
    refuses 'must be a valid CIDR' try_upgrade --set 'replicas=1,networkPolicy.enabled=true,networkPolicy.clients[0].ipBlock.cidr=office'
    refuses 'raftkv-settings' try_upgrade --set replicas=1,image.tag=mistyped --timeout 30s
    refuses 'is mistyped' try_upgrade --set "replicas=1,printHookLogs=true,archive.existingClaim=backups,archive.encryptTo={${key/age19/age18}}"
    has_voters 3
    prints "$(xargs <<<"$before")" state
    # The way back is open.
    prints '*success*' helm rollback "$release" 1
    prints "$(xargs <<<"$before")" state
    end
}

no_pod_stops_while_a_lower_one_is_absent() {
    local before
    begin absent
    start_release
    upgrade --set settings.history-seconds=2h
    is_whole 3
    break_node raftkv-0
    before=$(pod_ids)
    refuses 'raftkv-0 is not ready, and this change would also stop' try_upgrade --set settings.history-seconds=3h
    refuses 'raftkv-prepare' helm rollback "$release" 1
    prints '*cannot connect to https://raftkv-0.*' kubectl logs job/raftkv-prepare --container raftkv-0-serves
    # These changes stop no pod. The first one ends the state pending-rollback.
    prints '*success*' helm rollback "$release" 2
    upgrade --set networkPolicy.enabled=true
    upgrade --set updateStrategy=OnDelete,settings.history-seconds=3h
    refuses 'raftkv-0 is not ready' try_upgrade --set updateStrategy=RollingUpdate
    prints "$before" pod_ids
    set_mode raftkv-0 700
    run_page Repairs 1
    is_whole 3
    end
}

# With MaxUnavailableStatefulSet, the controller does not replace a pod that is pending.
help_highest_pod() {
    [[ ${KUBERNETES_GATES:-} == *MaxUnavailableStatefulSet=true* ]] || return 0
    eventually kubectl wait statefulset/raftkv --timeout 1s \
        --for "jsonpath={.status.observedGeneration}=$(kubectl get statefulset raftkv --output 'jsonpath={.metadata.generation}')"
    is_pending raftkv-2
    delete_pods raftkv-2
}

upgrades_and_rollbacks_repair_a_broken_cluster() {
    begin broken
    start_release
    upgrade --set "$too_much"
    eventually is_pending raftkv-2
    prints '*success*' helm rollback "$release"
    help_highest_pod
    is_whole 3
    upgrade --set "$too_much"
    eventually is_pending raftkv-2
    upgrade --set resources.requests.memory=1Gi
    help_highest_pod
    is_whole 3
    # No pod starts.
    upgrade --set "updateStrategy=OnDelete,$too_much"
    delete_pods raftkv-{0,1,2}
    eventually is_pending raftkv-0
    upgrade --set updateStrategy=RollingUpdate --no-hooks
    run_page Repairs 2
    is_whole 3
    end
}

start_pending_pods() {
    refuses 'post-' helm upgrade --install "$release" "$chart" "${image[@]}" --set "replicas=$1,$too_much" --timeout 30s
    is_pending raftkv-0
}

a_failed_install_can_be_repeated() {
    begin repeated
    refuses "unexpected argument '--cache-size" install_chart --set settings.cache-size=1,printHookLogs=true
    start_pending_pods 3
    prints '*uninstalled' helm uninstall "$release"
    start_pending_pods 1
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

the_archiver_follows_a_new_password() {
    begin archiver
    add_claim backups
    start_release --set replicas=1,archive.existingClaim=backups
    # The first upgrade restarts the archiver in any case, because the install did not see the Secret.
    upgrade --wait
    archive_grows
    prints '*patched' kubectl patch secret raftkv-archiver --patch '{"stringData": {"password": "second"}}'
    upgrade
    prints '*raftkv:backup*' in_pod --user raftkv-archiver:second whoami
    archive_grows
    end
}

# run_hooks PHASE: runs the hooks of install and upgrade together, by their weight, as Argo CD documents it.
run_hooks() {
    local hook name
    jq --compact-output --arg phase "$1" 'map(select(.metadata.annotations["helm.sh/hook"] // "" | test($phase + "-(install|upgrade)")))
        | sort_by(.metadata.annotations["helm.sh/hook-weight"] // "0" | tonumber)[]' "$work/rendered" >"$work/hooks"
    while read -r hook; do
        kubectl delete --ignore-not-found --filename - <<<"$hook" >/dev/null
        name=$(kubectl apply --output name --filename - <<<"$hook") || fail "Kubernetes refuses a hook"
        [[ $name == job* ]] || continue
        eventually prints '*@(Complete|Failed)*' kubectl get "$name" --output 'jsonpath={.status.conditions[*].type}'
        prints '*Complete*' kubectl get "$name" --output 'jsonpath={.metadata.name} {.status.conditions[*].type}'
    done <"$work/hooks"
}
# render VALUES [FLAG...]: the Secrets arrive with the first sync, as those of cert-manager do.
render() {
    local own=tls.existingSecret=raftkv-tls,auth.existingSecret=raftkv-root
    helm template "$release" "$chart" "${image[@]}" --set "$own,$1" "${@:2}" |
        cat - "$work/secrets" | kubectl create --dry-run=client --output json --filename - | jq --slurp . >"$work/rendered"
}
make_secrets() { helm template "$release" "$chart" --show-only templates/secrets.yaml >"$work/secrets"; }
# apply FILTER: applies these rendered resources, prunes the Jobs, and waits until all are healthy.
apply() {
    jq ".[] | $1" "$work/rendered" |
        prints '*' kubectl apply --filename - --prune --prune-allowlist batch/v1/Job --selector app.kubernetes.io/instance=raftkv
    prints '*' kubectl rollout status statefulset/raftkv --timeout "${patience}s"
    prints '*' kubectl wait --for condition=Complete jobs --all --timeout "${patience}s"
}
argo_sync() {
    render "$1"
    run_hooks pre
    apply 'select(.metadata.annotations["helm.sh/hook"] | not)'
    run_hooks post
}
plain_sync() { render "$1" --no-hooks && apply .; }

a_tool_syncs_the_rendered_chart_with_its_hooks() {
    local before
    begin synced
    make_secrets
    argo_sync replicas=3
    prints 'revision*' in_pod set mark kept
    before=$(state)
    argo_sync replicas=3
    prints "$(xargs <<<"$before")" state
    argo_sync replicas=1
    has_voters 1
    argo_sync replicas=3,settings.history-seconds=2h
    is_whole 3
    break_node raftkv-1
    before=$(state)
    refuses 'raftkv-prepare' argo_sync replicas=3
    prints "$(xargs <<<"$before")" state
    # The hooks permit a sync that changes no pod.
    render replicas=3,settings.history-seconds=2h
    run_hooks pre
    end
}

a_tool_applies_the_rendered_chart_without_hooks() {
    local before
    begin applied
    make_secrets
    plain_sync replicas=1
    prints 'revision*' in_pod set mark kept
    before=$(state)
    plain_sync replicas=1
    prints "$(xargs <<<"$before")" state
    plain_sync replicas=3
    is_whole 3
    run_page 'Argo CD and Flux' 1
    plain_sync replicas=1
    is_whole 1
    end
}

# add_machine NAME LABELS: a machine without a kubelet, which the volumes cannot reach without the label kubernetes.io/os.
add_machine() {
    prints '*created' kubectl create --filename - <<END
apiVersion: v1
kind: Node
metadata: {name: $1, labels: {kubernetes.io/hostname: $1, $2}}
END
    prints '*untainted' kubectl taint node "$1" node.kubernetes.io/not-ready-
}

pods_return_to_their_volumes_after_a_machine_is_added() {
    begin machines
    start_release
    add_machine added ''
    delete_pods raftkv-2
    eventually prints node kubectl get pod raftkv-2 --output 'jsonpath={.spec.nodeName}'
    is_whole 3
    prints '*deleted*' kubectl delete node added
    end
}

the_nodes_prefer_separate_machines() {
    local name
    begin spread
    for name in a b c; do
        add_machine "$name" 'kubernetes.io/os: linux, pool: idle'
        prints '*patched' kubectl patch node "$name" --subresource status \
            --patch '{"status": {"allocatable": {"cpu": 64, "memory": "256Gi", "pods": 100}}}'
    done
    prints '*STATUS: deployed*' install_chart --set nodeSelector.pool=idle --no-hooks
    eventually prints 'a b c' node_pods --sort-by .spec.nodeName --output 'jsonpath={.items[*].spec.nodeName}'
    end
    prints '*deleted*' kubectl delete nodes a b c
}

# The policy stands for a service mesh, which each pod must turn off. The user is one that OpenShift could assign.
the_release_obeys_the_rules_of_a_namespace() {
    begin strict
    prints '*labeled' kubectl label namespace strict pod-security.kubernetes.io/enforce=restricted
    prints '*created' kubectl create quota team --hard limits.memory=20Gi,limits.cpu=10
    prints '*created' kubectl create --filename - <<END
apiVersion: v1
kind: List
items:
  - apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicy
    metadata: {name: mesh}
    spec:
      matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}
      validations: [{expression: "object.metadata.labels['inject'] == 'false'"}]
  - apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicyBinding
    metadata: {name: mesh}
    spec:
      policyName: mesh
      validationActions: [Deny]
      matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: strict}}}
END
    add_claim backups
    start_release --set archive.existingClaim=backups,replicas=2 --set-string={,archive.,jobs.}podLabels.inject=false \
        --set={,archive.}resources.limits.{memory=1Gi,cpu=1} --set=podSecurityContext.{runAsUser,fsGroup}=1000680000
    upgrade --set replicas=1
    is_whole 1
    archive_grows
    end
}

the_steps_of_the_manual_enlarge_the_volumes() {
    local before
    begin larger
    prints '*created' kubectl create --filename - <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: growing}
provisioner: kubernetes.io/no-provisioner
allowVolumeExpansion: true
END
    add_volumes 3 growing
    start_release --set storage.className=growing
    before=$(pod_ids)
    run_page 'Larger volumes' 1
    prints '20Gi 20Gi 20Gi 20Gi' kubectl get persistentvolumeclaims,statefulsets --output 'jsonpath={..requests.storage}'
    is_whole 3
    prints "$before" pod_ids
    refuses 'has no 1 version' helm rollback "$release" 1
    end
}

need_raftkv
start_kubernetes "$PWD/tests/deployment/helm-changes.sh" "$@"
(($#)) || set -- a_refused_upgrade_changes_nothing no_pod_stops_while_a_lower_one_is_absent \
    upgrades_and_rollbacks_repair_a_broken_cluster a_failed_install_can_be_repeated a_rollback_keeps_the_secrets \
    the_archiver_follows_a_new_password \
    a_tool_syncs_the_rendered_chart_with_its_hooks a_tool_applies_the_rendered_chart_without_hooks \
    pods_return_to_their_volumes_after_a_machine_is_added the_nodes_prefer_separate_machines \
    the_release_obeys_the_rules_of_a_namespace the_steps_of_the_manual_enlarge_the_volumes
check "$@"
