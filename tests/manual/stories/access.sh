# shellcheck shell=bash disable=SC2034,SC2154
# Users, tokens, the audit trail, the access file and TLS. Sourced by tests/manual/run.
stories[access]='the_audit_trail users_and_roles tokens_and_certificates the_access_file checks_of_a_node tls_settings turning_on_tls'
pages+=(docs/operations/{users,audit,access-file,tls}.md)

the_audit_trail() {
    page=docs/operations/audit.md
    follow 'Find out who changed something'
    follow 'Find denied calls and failed logins'
}

as_alice() { KVCTL_PASSWORD=$1 kvctl --user alice "${@:2}"; }

users_and_roles() {
    page=docs/operations/users.md
    KVCTL_PASSWORD=first follow 'Add a user' <<<first
    succeeds as_alice first set team/colour blue
    refuses 'may not' as_alice first get app/colour

    follow 'Change what a user may do' 1
    follow 'Change what a user may do' 2
    prints blue as_alice first get app/colour
    follow 'Change what a user may do' 3
    refuses 'may not' as_alice first get app/colour

    kvctl token issue alice >alice.token
    KVCTL_PASSWORD=second follow 'Change a password' <<<second
    refuses 'password is wrong' as_alice first whoami
    KVCTL_PASSWORD=second follow 'Change your own password' <<<third
    succeeds as_alice third whoami
    prints blue kvctl --token-file alice.token get team/colour

    follow 'Remove a user'
    refuses token kvctl --token-file alice.token get team/colour
    prints blue kvctl get team/colour
    follow 'Let everybody read some keys'
    prints '*public*prefix public/' kvctl auth status
    succeeds kvctl auth public --none
}

watcher_sees() { succeeds kvctl set billing/state "$1" && grep -q "$1" "$work/watcher.log"; }

tokens_and_certificates() {
    page=docs/operations/users.md
    follow 'Give an application a token'
    cp billing.token old.token

    # A client that runs during the rotation needs no restart.
    succeeds kvctl set billing/state before
    start watcher kvctl --token-file billing.token watch billing/state
    eventually watcher_sees started
    follow 'Rotate a token'
    refuses token kvctl --token-file old.token get billing/state
    eventually watcher_sees rotated
    stop watcher

    follow 'Revoke a token'
    follow 'Log in with a certificate'
}

the_access_file() {
    page=docs/operations/access-file.md
    succeeds kvctl auth disable
    refuses token kvctl --token-file app.token get app/colour
    follow 'Give a client access' 1
    eventually follow 'Give a client access' 2
    eventually kvctl --token-file shop.token set shop/open yes
    refuses 'may not' kvctl --token-file shop.token get app/colour
    follow 'Move from the access file to stored users' <<<'the password of root'
    prints yes kvctl --token-file shop.token get shop/open
}

checks_of_a_node() {
    page=docs/operations/deployment.md
    follow 'Check the settings before a restart'
    follow 'Health checks'
}

tls_settings() {
    page=docs/operations/tls.md
    follow 'Find out why a connection is refused'
    follow 'Use your own CA'
    all_ready
    succeeds curl -sS --tls-max 1.2 --cacert certificates/ca.pem https://node3:8080/healthz
    follow 'Require TLS 1.3'
    all_ready
    succeeds curl -sS --cacert certificates/ca.pem https://node3:8080/healthz
}

# The cluster first runs without TLS, and then gets a new authority.
turning_on_tls() {
    local node
    page=docs/operations/tls.md
    ssh root@backup systemctl stop raftkv-archive
    for node in node1 node2 node3; do
        ssh "root@$node" "systemctl stop raftkv && sed -i '/^tls-/d; /^access/d; s/\":/\"0.0.0.0:/' /etc/raftkv/raftkv.toml"
        refuses 'trusted-network' ssh "root@$node" raftkv config --check
        ssh "root@$node" 'cat >>/etc/raftkv/raftkv.toml' <<<'trusted-network = true'
    done
    for node in node1 node2 node3; do ssh "root@$node" systemctl start --no-block raftkv; done
    unset KVCTL_TLS_{CA,CERT,KEY}
    mv certificates certificates.old
    KVCTL_TRUSTED_NETWORK=true KVCTL_PASSWORD='the password of root' eventually kvctl --user root set app/colour plain
    follow 'Turn on TLS in an existing cluster'
    prints plain kvctl get app/colour
    prints '*# trusted-network = *' ssh root@node1 raftkv config --check
}
