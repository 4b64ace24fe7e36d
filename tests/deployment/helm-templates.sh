#!/usr/bin/env bash
# Tests the Helm chart without Kubernetes: its templates, and the refusal of bad values. helm-cluster.sh installs it.
source "$(dirname "$0")/../etcd/lib/common.sh"
source tests/deployment/helm.sh

operators=(--api-versions cert-manager.io/v1 --api-versions monitoring.coreos.com/v1)
# render VALUES [FLAG...]
render() { helm template raftkv "$chart" --namespace shop --set "$1" "${@:2}"; }
part() { render "$2" "${operators[@]}" --show-only "templates/$1.yaml"; }
kinds() { render "$1" "${operators[@]}" | sed -n 's/^kind: //p' | sort -u; }
pod_template() { part nodes "$1" | sed -n '/^  template:/,$p'; }
with_file() { render replicas=3 --values <(echo "$1") "${@:2}"; }
# Each resource with a pod is one line.
pods() { "$@" | awk -v RS='\n---\n' '/\n  template:/ { gsub(/\n */, " "); print }'; }

# The checks refuse a restore without Kubernetes.
cp -r "$chart" "$work/unchecked" && rm "$work/unchecked/templates/checks.yaml"

the_chart_is_valid_and_has_the_version_of_the_programs() {
    local version
    version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
    prints '*0 chart(s) failed' helm lint --strict "$chart"
    prints "*appVersion: $version * version: $version" helm show chart "$chart"
    prints "* image: raftkv:$version *" pod_template replicas=3
    prints '* image: localhost:5000/a/b:20260301 *' pod_template image.repository=localhost:5000/a/b,image.tag=20260301
}

the_alerts_are_those_of_the_manual() {
    cmp docs/prometheus/rules.yml "$chart/alerts.yml" || fail "run: cp docs/prometheus/rules.yml $chart/alerts.yml"
    part monitoring serviceMonitor.enabled=true | sed '1,/^kind: PrometheusRule/d' | sed '1,/^spec:/d; /^---/,$d; s/^  //' |
        diff --ignore-blank-lines --ignore-trailing-space - docs/prometheus/rules.yml
    prints '*targetLabel: job, replacement: raftkv/shop/raftkv}*' part monitoring serviceMonitor.enabled=true
    prints '*targetLabel: backup, replacement: archive}*' part monitoring serviceMonitor.enabled=true,archive.existingClaim=a
    [[ $(part monitoring serviceMonitor.enabled=true) != *'targetLabel: backup'* ]] || fail "an archive is expected"
}

each_option_changes_the_resources() {
    prints 'ConfigMap Job PodDisruptionBudget Secret Service StatefulSet' kinds replicas=3
    prints 'ConfigMap Job PodDisruptionBudget Service StatefulSet' kinds tls.existingSecret=a,auth.existingSecret=b
    prints 'Certificate ConfigMap Job PodDisruptionBudget Service StatefulSet' \
        kinds tls.certManager.issuerRef.name=a,auth.existingSecret=b
    prints '*Deployment Job NetworkPolicy PodDisruptionBudget PrometheusRule Secret Service ServiceMonitor *' \
        kinds archive.existingClaim=a,networkPolicy.enabled=true,serviceMonitor.enabled=true
    prints '*PodDisruptionBudget Secret Service ServiceMonitor *' kinds serviceMonitor.enabled=true,serviceMonitor.alerts=false
    prints '*"s3://a/b"*secretRef: {name: "keys"}*' part archiver archive.url=s3://a/b,archive.existingSecret=keys
    prints '*"--history-events=20000000"*' render replicas=3 --values <(echo 'settings: {history-events: 20000000}')
}

helm_prints_the_logs_of_jobs_only_on_request() {
    [[ $(render replicas=3) != *hook-output-log-policy* ]] || fail "that annotation crashes the controller of Flux"
    prints '*hook-output-log-policy: hook-failed*' render printHookLogs=true
}

the_certificate_of_cert_manager_fits_the_nodes() {
    local values=tls.certManager.issuerRef.name=a
    prints '*secretName: raftkv-issued *commonName: raftkv.shop.svc *"[*].raftkv.shop.svc"*"raftkv-client.shop.svc"*' \
        part secrets $values
    prints '*NODE_NAMES, value: raftkv.shop.svc}*secretName: "raftkv-issued"*' pod_template $values
}

the_archiver_gets_public_keys_and_only_the_restore_the_secret_one() {
    local old new secret
    old=$(grep -o 'age1.*' client/tests/backup_keys/old.key) new=$(grep -o 'age1.*' client/tests/backup_keys/new.key)
    secret=$(tail -n 1 client/tests/backup_keys/old.key)
    prints "*--full-every=1d, --encrypt-to=$old, --encrypt-to=$new]*" \
        part archiver "archive.existingClaim=a,archive.encryptTo={$old,$new}"
    refuses 'only public keys' render "archive.existingClaim=a,archive.encryptTo={$secret}"
    [[ $(render "archive.existingClaim=a,archive.encryptTo={$secret}" 2>&1) != *"$secret"* ]] || fail "Helm prints the key"
    chart=$work/unchecked prints '*/extract/state, --key-file=/key/key]*mountPath: /key,*name: key, secret: {secretName: "k"*' \
        part restore restore.existingClaim=a,restore.keySecret=k
}

a_restore_keeps_revoked_access_only_on_request() {
    local chart=$work/unchecked
    prints '*/extract/state]*' part restore restore.existingClaim=a
    prints '*/extract/state, --keep-access]*' part restore restore.existingClaim=a,restore.keepAccess=true
}

the_archiver_has_only_a_user_for_backups() {
    local values=archive.existingClaim=a
    prints '*KVCTL_USER, value: raftkv-archiver}*items: ?{key: ca.crt, path: ca.crt}?}}*secretName: "raftkv-archiver"*' \
        part archiver $values
    [[ $(part archiver $values) != *tls.key* ]] || fail "the archiver has the key of the nodes"
    prints '*--backup-user=raftkv-archiver,*secretName: "raftkv-archiver"*' part members $values
    prints '*name: raftkv-root *name: raftkv-archiver *' part secrets $values
    prints '*secretName: "own"*' part members $values,auth.archiverSecret=own
    [[ $(part secrets $values,auth.archiverSecret=own)$(render replicas=3) != *archiver* ]] || fail "a needless user or Secret"
}

the_archiver_restarts_with_each_generated_password() {
    local values=archive.existingClaim=a
    [ "$(part archiver $values)" != "$(part archiver $values)" ] || fail "the archiver would keep its old password"
    diff <(part archiver $values,auth.archiverSecret=own) <(part archiver $values,auth.archiverSecret=own)
}

a_wrong_public_key_is_refused() {
    local key other
    key=$(grep -o 'age1.*' client/tests/backup_keys/new.key)
    refuses 'entry 2 is none' render "archive.existingClaim=a,archive.encryptTo={$key,${key:0:61}}"
    prints "*command: ?kvctl, archive, run, --encrypt-to=$key, -h]*" part trials "archive.existingClaim=a,archive.encryptTo={$key}"
    other=$(cat tests/deployment/post-quantum.pub)
    prints "*--encrypt-to=$other]*" part archiver "archive.existingClaim=a,archive.encryptTo={$other}"
    refuses 'use only one kind' render "archive.existingClaim=a,archive.encryptTo={$key,$other}"
}

numbers_and_booleans_are_taken_as_meant_or_refused() {
    prints '*"--repair=off","--tls-certificate-users=on"*' with_file 'settings: {repair: off, tls-certificate-users: on}'
    prints '* image: raftkv:0123456 *' with_file 'image: {tag: "0123456"}'
    prints '* image: raftkv:0123456 *' render image.tag=0123456
    refuses 'as the number 42798' with_file 'image: {tag: 0123456}'
    refuses 'put the tag in quotes' with_file 'image: {tag: 1234e56}'
    refuses 'tag' with_file 'image: {tag: 1.10}'
    refuses 'podLabels' with_file 'jobs: {podLabels: {inject: false}}'
    chart=$work/unchecked prints '*--at, "2026-03-01T12:00:00Z"*' with_file 'restore: {existingClaim: a, at: 2026-03-01T12:00:00Z}'
}

each_pod_takes_resources_labels_annotations_and_placement() {
    local chart=$work/unchecked values=archive.existingClaim=a,restore.existingClaim=b prefix field line kind place
    for prefix in '' archive. jobs.; do
        for field in podLabels.label podAnnotations.note nodeSelector.pool 'tolerations[0].key' priorityClassName affinity.rule; do
            values+=,$prefix$field=${prefix:-nodes.}x
        done
        values+=,${prefix}resources.limits.cpu=${prefix:-nodes.}x
    done
    pods render "$values" >"$work/pods"
    prints 9 grep -c . "$work/pods"
    while read -r line; do
        case $line in
        *'name: raftkv-restore '*) kind=jobs place=nodes ;;
        *'kind: StatefulSet'* | *'name: raftkv-valid-nodes '*) kind=nodes place=nodes ;;
        *'kind: Deployment'* | *'name: raftkv-valid-archiver '*) kind=archive place=archive ;;
        *) kind=jobs place=jobs ;;
        esac
        for field in {label,note,cpu}:$kind {pool,key,priorityClassName,rule}:$place; do
            [[ ${line//[\" ]/} == *"$field.x"* ]] || fail "no $field in: $line"
        done
    done <"$work/pods"
}

the_jobs_have_the_limits_and_the_machines_of_the_nodes_by_default() {
    prints '*limits: {"memory":"2Gi"}*' part members resources.limits.memory=2Gi
    prints '*nodeSelector: {"pool":"a"}*' part members nodeSelector.pool=a
    [[ $(render podSecurityContext.fsGroup=null,archive.existingClaim=a) != *10001* ]] || fail "a pod keeps its group"
}

# With --reuse-values, the values of the former chart replace values.yaml.
the_values_of_the_first_chart_are_enough() {
    local new=jobs=null,updateStrategy=null,archive.podLabels=null,archive.podAnnotations=null,archive.affinity=null
    new+=,archive.nodeSelector=null,archive.tolerations=null,archive.priorityClassName=null
    local values=archive.existingClaim=a,tls.existingSecret=b,auth.existingSecret=c,auth.archiverSecret=d
    diff <(render "$values") <(render "$values,$new") || fail "the chart needs a new value"
}

each_advised_upgrade_keeps_the_earlier_values() {
    prints '' awk '/helm (-n .* )?upgrade .*--set/ && !/--reuse-values/' "$chart"/templates/* "$chart/values.yaml" README.md docs/*/*.md
}

a_change_of_replicas_restarts_no_pod() { diff <(pod_template replicas=1) <(pod_template replicas=5); }

bad_values_are_refused_with_their_cause() {
    local values cause
    while read -r values cause; do refuses "$cause" render "$values"; done <<'END'
replicas=0                                                  replicas
replicas=10                                                 replicas
replicas=three                                              replicas
replicaCount=3                                              replicaCount
image.repository=                                           repository
image.repository=raftkv:0.3.0                               repository
image.tag=a/b                                               tag
storage.size=10GB                                           size
archive.url=https://bucket                                  url
archive.keep=month                                          keep
archive.url=s3://a                                          archive.url needs credentials
archive.existingSecret=a                                    archive names no archive
archive.url=s3://a,archive.existingClaim=b                  archive.url and archive.existingClaim are both set
archive.encryptTo={age1}                                    archive names no archive
archive.existingClaim=a,archive.encryptTo=age1              encryptTo
archive.existingClaim=a,auth.archiverSecret=raftkv-root     the archiver would get the password of root
restore.keySecret=a                                         restore names no archive
restore.at=10m                                              restore names no archive
restore.existingClaim=a,restore.at=10m,restore.revision=7   restore.at and restore.revision are both set
restore.existingClaim=a,archive.existingClaim=a             a restored cluster needs a new archive
restore.existingClaim=a                                     a restore needs `helm install` with a connection
tls.existingSecret=a,tls.certManager.issuerRef.name=b       are both set
tls.certManager.issuerRef.kind=Issuer                       name
tls.certManager.issuerRef.name=a                            needs the API cert-manager.io/v1
serviceMonitor.enabled=true                                 needs the API monitoring.coreos.com/v1
settings.data-dir=/tmp                                      settings.data-dir is decided by the chart
podLabels.app\.kubernetes\.io/name=a                        by which the chart selects its pods
jobs.podLabels.app\.kubernetes\.io/component=node           jobs.podLabels has
serviceMonitor.labels.team=a/b                              labels
updateStrategy=Recreate                                     updateStrategy
END
    refuses 'at most 40 characters' helm template a-release-name-that-is-much-too-long "$chart"
}

check the_chart_is_valid_and_has_the_version_of_the_programs the_alerts_are_those_of_the_manual \
    each_option_changes_the_resources the_certificate_of_cert_manager_fits_the_nodes \
    the_archiver_gets_public_keys_and_only_the_restore_the_secret_one the_archiver_has_only_a_user_for_backups \
    a_restore_keeps_revoked_access_only_on_request \
    the_archiver_restarts_with_each_generated_password a_wrong_public_key_is_refused \
    numbers_and_booleans_are_taken_as_meant_or_refused each_pod_takes_resources_labels_annotations_and_placement \
    the_jobs_have_the_limits_and_the_machines_of_the_nodes_by_default the_values_of_the_first_chart_are_enough \
    each_advised_upgrade_keeps_the_earlier_values helm_prints_the_logs_of_jobs_only_on_request \
    a_change_of_replicas_restarts_no_pod bad_values_are_refused_with_their_cause
