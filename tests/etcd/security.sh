#!/usr/bin/env bash
# Tests etcdctl 3.4 and 3.5 with TLS, client certificates, and a token as the password.
source "$(dirname "$0")/lib/common.sh"

admin() { timeout 60 "${etcdctl[@]}" "${as_admin[@]}" "$@"; }
anonymous() { timeout 60 "${etcdctl[@]}" --cacert "$certificates/ca.pem" "$@"; }
alice() { anonymous --user "alice:$token" "$@"; }

a_certificate_names_the_client() {
    prints OK admin put secret 1
    eventually prints 'https://*is healthy*is healthy*is healthy*' admin endpoint health --cluster
    refuses 'user name is empty' anonymous get secret
}

a_token_is_the_password() {
    prints OK alice put app/key 1
    prints 'app/key 1' alice get app/ --prefix
    prints inside alice lock app/lock echo inside
    start watch "${etcdctl[@]}" --cacert "$certificates/ca.pem" --user "alice:$token" watch app/key --rev 1
    eventually prints 'PUT app/key 1*' cat "$work/watch.log"
    stop watch
    rm "$work/watch.log"
    refuses 'authentication failed' anonymous --user alice:wrong get app/key
}

permissions_apply() {
    refuses 'permission denied' alice get secret
    refuses 'permission denied' alice get app/ --from-key
    refuses 'permission denied' alice del secret
    refuses 'permission denied' alice watch secret
    refuses 'permission denied' alice txn <<<$'value("secret") = "1"\n\n\n\n'
    refuses 'permission denied' alice compaction 2
    prints 'secret 1' admin get secret
}

need_etcd
cached etcdctl-3.4 from_debian etcd-client
need_certificates
"$RAFTKV_BIN_DIR/kvctl" token for-access-file alice >"$work/token" 2>"$work/token.log"
token=$(head -n 1 "$work/token")
printf '%s\n' 'admin admin' 'alice read,write app/' "$(tail -n 1 "$work/token")" >"$work/access"
server_flags=(--access "$work/access" --tls-client-certificates optional)
start_cluster raftkv 3 node https
for program in "$cache/etcdctl-3.4/usr/bin/etcdctl" "$etcd_bin/etcdctl"; do
    "$program" version | sed -n 1p
    etcdctl=("$program" --endpoints "https://${endpoints//,/,https://}" --dial-timeout 30s --command-timeout 30s)
    check a_certificate_names_the_client a_token_is_the_password permissions_apply
done
