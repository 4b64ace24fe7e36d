#!/usr/bin/env bash
# Installs the Helm chart under a real kubelet, and changes the cluster while a client writes. Needs root.
# The settings of tests/etcd/README.md, helm.sh and kubernetes-node.sh apply.
source "$(dirname "$0")/../etcd/lib/common.sh"
source tests/deployment/helm.sh
source tests/deployment/kubernetes-node.sh
source tests/deployment/helm-release.sh
patience=240
need_raftkv
need_etcd
start_kubernetes "$PWD/tests/deployment/helm-cluster.sh"
PATH=$RAFTKV_BIN_DIR:$etcd_bin:$PATH

cluster_ids() { in_pod status --output json | grep -oP '"cluster_id": ?"\K\w+' | sort -u; }
client() { kvctl --endpoints "$release-client.default.svc:7001" --tls-ca "$work/ca.crt" --timeout 60s "$@"; }

# Each line of $work/acknowledged is a key whose write has succeeded.
write_keys() {
    local number=0
    while number=$((number + 1)); do
        if client --token-file "$work/token" set "load/$number" value; then echo "load/$number" >>"$work/acknowledged"; fi
        sleep 0.2
    done
}
has_more_writes_than() { [ "$(wc -l <"$work/acknowledged")" -gt "$1" ]; }

# is_whole COUNT: the first cluster has exactly these voters, accepts writes, and each node has all of them.
is_whole() {
    local number
    eventually has_ready_pods "$1"
    eventually has_voters "$1"
    prints "$first_cluster" cluster_ids
    eventually has_more_writes_than "$(wc -l <"$work/acknowledged")"
    sort "$work/acknowledged" >"$work/expected"
    for number in $(seq 0 $(($1 - 1))); do eventually has_expected_keys "$release-$number"; done
}
has_expected_keys() {
    kubectl exec "$1" -- kvctl --consistency stale get --prefix load/ --keys-only | sort >"$work/found"
    prints '' comm -23 "$work/expected" "$work/found"
}

# resize COUNT [FLAG...]: the voters must be right as soon as Helm ends.
resize() {
    upgrade --set "replicas=$1" "${@:2}"
    has_voters "$1"
    is_whole "$1"
}

bad_values_fail_before_a_node_exists() {
    refuses 'has no Secret absent' install_chart --set auth.existingSecret=absent
    prints '*created' kubectl create secret generic incomplete --from-literal tls.crt=text
    refuses 'lacks the key tls.key' install_chart --set tls.existingSecret=incomplete
    refuses "unexpected argument '--cache-size" install_chart --set settings.cache-size=1,printHookLogs=true
    prints '' kubectl get statefulsets --output name
    prints '*uninstalled' helm uninstall "$release"
}

an_install_gives_tls_and_authentication() {
    install_chart --set replicas=1 >"$work/notes"
    # kubectl does not keep the order of standard output and standard error.
    prints '*raftkv-0 *leader * ready*' kubectl exec raftkv-0 -- kvctl status
    prints 'authentication *enabled*' in_pod auth status
    secret raftkv-tls ca.crt >"$work/ca.crt"
    secret raftkv-root password >"$work/password"
    eventually client status
    refuses 'may not' client set a b
    refuses 'TLS' kvctl --endpoints raftkv-client.default.svc:7001 status
    client --user root --password-file "$work/password" token issue root --name writer >"$work/token"
    first_cluster=$(cluster_ids)
    : >"$work/acknowledged"
    start writer write_keys
    is_whole 1
}

the_notes_connect_an_application() {
    local commands
    commands=$(sed -n '/^To connect/,/^Mount/s/^  //p' "$work/notes")
    mkdir "$work/app"
    prints '*secret/app-raftkv created' env --chdir "$work/app" bash -eo pipefail -c "$commands"
    secret app-raftkv password >"$work/app/password"
    commands=$(sed -n "/^Mount/,/^Change/ {s| /raftkv/| $work/app/|g; s/^  //p}" "$work/notes")
    prints 'revision*"blue"*app/colour blue' bash -e -c "${commands/curl/curl -sS}"
}

upgrades_change_the_voters_and_keep_the_secrets() {
    local pod secrets=(kubectl get secrets raftkv-root raftkv-tls --output 'jsonpath={..data}') before
    pod=$(pod_id raftkv-0) before=$("${secrets[@]}")
    resize 3
    resize 5 --wait
    prints 'raftkv-4 leads' in_pod member transfer-leader raftkv-4
    resize 3
    prints "$pod" pod_id raftkv-0
    prints "$before" "${secrets[@]}"
}

the_cluster_grows_over_old_volumes_and_a_rollback_shrinks_it() {
    prints '*data-raftkv-3*data-raftkv-4*' kubectl get persistentvolumeclaims
    resize 5
    prints '*success*' helm rollback "$release"
    has_voters 3
    is_whole 3
}

a_stopping_pod_stays_a_member() {
    prints '*cordoned' kubectl cordon node
    delete_pods raftkv-2
    has_voters 3
    prints '*uncordoned' kubectl uncordon node
    is_whole 3
}

delete_volume() {
    prints '*deleted*' kubectl delete persistentvolumeclaim "data-$1" --wait=false
    delete_pods "$1"
}

# signal_others SIGNAL: this namespace has no other processes with these variables.
signal_others() {
    { grep -lsxzE 'RAFTKV_ID=raftkv-[12]' /proc/[0-9]*/environ || true; } | cut -d/ -f3 | xargs kill "-$1"
}

# This node has created the cluster alone. With an empty volume it must wait for the others, however silent they are.
a_deleted_volume_needs_no_command() {
    delete_volume raftkv-1
    is_whole 3
    signal_others STOP
    delete_volume raftkv-0
    eventually prints '*waiting for raftkv-1*' curl -s raftkv-0.raftkv.default.svc:9090/readyz
    signal_others CONT
    is_whole 3
}

backup_key=client/tests/backup_keys/new.key
in_archiver() { kubectl exec deployment/raftkv-archiver -- kvctl archive "$1" /archive/raftkv "${@:2}"; }

an_upgrade_applies_options_and_a_new_password() {
    kubectl create --filename - >/dev/null <<END
{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"},
 "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
END
    prints '*created' kubectl create secret generic own-root --from-literal password=second
    upgrade --wait --set archive.existingClaim=backups,networkPolicy.enabled=true \
        --set "archive.encryptTo={$(grep -o 'age1.*' "$backup_key")}" \
        --set settings.history-seconds=2h,auth.existingSecret=own-root
    is_whole 3
    prints '*--history-seconds=2h*' kubectl logs raftkv-0
    prints '*name *root*' client --user root:second whoami
    refuses 'cannot log in' client --user root --password-file "$work/password" whoami
    stop writer
    eventually in_archiver status
    revision=$(in_pod set mark wanted | grep -oP '\d+')
    eventually prints "*restorable * to * ($(in_pod set mark later))*" in_archiver status
    refuses 'it is encrypted' in_archiver extract /archive/check
}

make_own_certificate() {
    local new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
    prints '*' "${new[@]}" -subj /CN=authority -keyout "$work/ca.key" -out "$work/ca.crt"
    prints '*' "${new[@]}" -subj /CN=nodes -keyout "$work/tls.key" -out "$work/tls.crt" -CA "$work/ca.crt" -CAkey "$work/ca.key" \
        -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth \
        -addext "subjectAltName=DNS:*.$release.default.svc,DNS:$release-client.default.svc"
    prints '*created' kubectl create secret generic own-tls --from-file="$work/"{ca.crt,tls.crt,tls.key}
}

a_release_starts_from_the_encrypted_archive_with_own_secrets() {
    local restore=(--set "restore.existingClaim=backups,restore.revision=$revision,restore.keySecret=backup-key")
    prints '*created' kubectl create secret generic backup-key --from-file "key=$backup_key"
    prints '*uninstalled' helm uninstall "$release"
    refuses 'a restore needs empty volumes' install_chart "${restore[@]}"
    release=raftkv-copy
    make_own_certificate
    # The repetition of a failed install is an upgrade, which must not start an empty cluster.
    refuses 'raftkv-copy-restore' install_chart "${restore[@]}" --set restore.revision=1000000000
    prints '*STATUS: deployed*' helm upgrade --install "$release" "$chart" "${image[@]}" "${restore[@]}" \
        --set tls.existingSecret=own-tls --wait
    has_voters 3
    secret "$release-root" password >"$work/password"
    eventually prints wanted client --user root --password-file "$work/password" get mark
    sort "$work/acknowledged" >"$work/expected"
    has_expected_keys "$release-2"
    # Neither an upgrade nor an empty volume repeats the restore.
    prints 'revision*' in_pod set mark newest
    upgrade
    delete_volume "$release-0"
    eventually has_ready_pods 3
    prints newest in_pod get mark
}

check bad_values_fail_before_a_node_exists an_install_gives_tls_and_authentication the_notes_connect_an_application \
    upgrades_change_the_voters_and_keep_the_secrets the_cluster_grows_over_old_volumes_and_a_rollback_shrinks_it \
    a_stopping_pod_stays_a_member a_deleted_volume_needs_no_command an_upgrade_applies_options_and_a_new_password \
    a_release_starts_from_the_encrypted_archive_with_own_secrets
