#!/usr/bin/env bash
# Manages the users of three nodes with etcdctl and kvctl, and switches a node from an access file to users.
source "$(dirname "$0")/lib/common.sh"

etcdctl() { timeout 60 "$etcd_bin/etcdctl" --endpoints "$endpoints" --dial-timeout 30s --command-timeout 30s "$@"; }
kvctl() { timeout 60 "$RAFTKV_BIN_DIR/kvctl" --timeout 30s "$@"; }
root() { "$1" --user root:secret "${@:2}"; }
alice() { "$1" --user alice:wonderland "${@:2}"; }

# exits CODE TEXT COMMAND...: the command must fail with this exit code, and with a message that contains the text.
exits() {
    local output status=0
    output=$("${@:3}" 2>&1) || status=$?
    [[ $status == "$1" && $output == *"$2"* ]] || fail "${*:3}: expected $1 and '$2', got $status and '$output'"
}

etcdctl_adds_users_and_enables_authentication() {
    refuses 'root user does not exist' etcdctl auth enable
    prints 'User root created' etcdctl user add root:secret
    prints 'User alice created' etcdctl user add alice --interactive=false <<<first
    prints 'Role app created' etcdctl role add app
    prints 'Role app updated' etcdctl role grant-permission app readwrite app/ --prefix
    prints 'Role app is granted to user alice' etcdctl user grant-role alice app
    prints '*Authentication Enabled' etcdctl auth enable
    prints 'Authentication Status: true *' etcdctl auth status
    prints 'Authentication Status: true *' root etcdctl auth status
    prints 'alice root' root etcdctl user list
    prints 'Password updated' root etcdctl user passwd alice --interactive=false <<<wonderland
    prints 'User: alice Roles: app' alice etcdctl user get alice
    prints 'Role app KV Read:*app/, app0*KV Write:*app/, app0*' alice etcdctl role get app
}

every_node_and_interface_checks_them() {
    local node
    for node in "${nodes[@]}"; do
        endpoints=${address[$node]} prints OK alice etcdctl put app/key "$node"
        endpoints=${address[$node]} refuses 'permission denied' alice etcdctl get secret
        prints "*$node*" curl -sSf --user alice:wonderland "http://${address[$node]}/get?key=app/key"
        prints "$node" alice kvctl --endpoints "${peer_address[$node]}" get app/key
    done
    refuses 'user name is empty' etcdctl get app/key
    refuses 'authentication failed' etcdctl --user alice:first get app/key
    refuses 'permission denied' alice etcdctl user list
    exits 2 'password is wrong' kvctl --user alice:first get app/key
    exits 2 alice alice kvctl get secret
    prints inside alice etcdctl lock app/lock echo inside
    prints 'name alice login password * read prefix app/ *' alice kvctl lock app/lock -- "$RAFTKV_BIN_DIR/kvctl" whoami
}

kvctl_manages_the_same_users() {
    prints 'auth revision *' root kvctl role add reader
    prints 'auth revision *' root kvctl role grant reader read --prefix app/
    prints 'auth revision *' root kvctl role grant reader write log
    prints 'auth revision *' kvctl --user root --password-file - user add bob --role reader <<<$'secret\nbuilder'
    prints 'app/key node3' etcdctl --user bob:builder get app/key
    prints 'reader read prefix app/ reader write key log' root kvctl role get reader
    prints '{"users":\[{"has_password":true,"name":"bob","roles":\["reader"\]}\]}' root kvctl user get bob -o json
    exits 1 'role does not exist' root kvctl user add carol --role missing --no-password
    exits 1 'user does not exist' root kvctl user get carol
    exits 4 'exists already' root kvctl role add reader
    exits 4 'must stay' root kvctl user delete root
    exits 2 'is empty' root kvctl user passwd bob </dev/null
    exits 2 'no terminal' kvctl --user bob whoami
    prints 'auth revision *' root kvctl role revoke reader --prefix app/
    KVCTL_USER=bob KVCTL_PASSWORD=builder exits 2 bob kvctl get app/key
    prints 'User bob deleted' root etcdctl user delete bob
    prints 'Role reader deleted' root etcdctl role delete reader
}

a_revoked_token_fails_on_every_node() {
    local token node
    token=$(root kvctl token issue alice --name laptop --expires 1h)
    prints 'laptop alice 2*Z 2*Z' root kvctl token list
    prints node3 kvctl --token "$token" get app/key
    prints 'app/key node3' etcdctl --user "alice:$token" get app/key
    prints 'auth revision *' root kvctl token revoke laptop
    for node in "${nodes[@]}"; do exits 2 token kvctl --endpoints "${peer_address[$node]}" --token "$token" get app/key; done
    exits 1 'token does not exist' root kvctl token revoke laptop
}

users_survive_the_leader_and_a_lost_root_password() {
    local temporary=a-temporary-password lost
    lost=$(kvctl status 2>/dev/null | awk '$2 == "leader" { print $1 }')
    stop "$lost"
    start_node "$lost"
    eventually prints node3 alice kvctl --endpoints "${peer_address[$lost]}" get app/key
    echo "$temporary" >"$work/$lost/root.password"
    prints 'auth revision *' kvctl --endpoints "${peer_address[$lost]}" --user root \
        --password-file "$work/$lost/root.password" user passwd root <<<regained
    rm "$work/$lost/root.password"
    prints 'Authentication Disabled' etcdctl --user root:regained auth disable
    prints 'app/key node3' etcdctl get app/key
}

an_imported_access_file_keeps_its_tokens_and_rights() {
    local ops app
    mapfile -t ops < <(kvctl token for-access-file ops)
    mapfile -t app < <(kvctl token for-access-file app)
    printf '%s\n' 'ops admin' 'app read,write app/' '* read public/' "${ops[1]}" "${app[1]}" >"$work/access"
    start_cluster raftkv 1 single
    stop single1
    server_flags=(--access "$work/access")
    start_node single1
    export KVCTL_ENDPOINTS=${peer_address[single1]} KVCTL_TOKEN=${ops[0]}
    eventually prints 'revision *' kvctl set public/key open
    prints 'user app access-app * token ops-* auth revision *' kvctl auth import "$work/access"
    prints 'auth revision *' kvctl user add root --role root --no-password
    prints 'auth revision *' kvctl auth enable
    prints 'authentication enabled * public prefix public/' kvctl auth status
    KVCTL_TOKEN=${app[0]} prints 'revision *' kvctl set app/key 1
    KVCTL_TOKEN=${app[0]} exits 2 app kvctl set public/key 1
    KVCTL_TOKEN='' prints open kvctl get public/key
    KVCTL_TOKEN='' exits 2 read kvctl get app/key
}

# The temporary password of root must be private.
umask 077
need_etcd
start_cluster raftkv
export KVCTL_ENDPOINTS=${peer_address[node1]},${peer_address[node2]},${peer_address[node3]}
check etcdctl_adds_users_and_enables_authentication every_node_and_interface_checks_them kvctl_manages_the_same_users \
    a_revoked_token_fails_on_every_node users_survive_the_leader_and_a_lost_root_password \
    an_imported_access_file_keeps_its_tokens_and_rights
