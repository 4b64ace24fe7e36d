# shellcheck shell=bash disable=SC2034,SC2154
# Lost nodes, keys and secrets, and expired certificates. Sourced by tests/manual/run.
stories[losses]='lost_nodes lost_keys'
stories[survivor]='a_survivor_alone'
stories[secrets]='renewal expired_certificates lost_and_leaked_secrets'
pages+=(docs/operations/emergencies.md)

renewal() {
    unset "${!KVCTL_@}"
    follow 'Your shell'
    cp certificates/node3.pem former.pem
    follow 'Renewal of certificates'
    refuses differ cmp former.pem certificates/node3.pem
    for node in node1 node2 node3; do eventually presents "$node"; done
}

# lose_machines MACHINE...: the nodes crash, and their successors have only what the package installs.
lose_machines() {
    local name
    lose_disks "$@"
    for name; do ssh "root@$name" 'rm /etc/raftkv/* && install -d -m 700 -o raftkv /var/lib/raftkv'; done
}

lost_nodes() {
    page=docs/operations/emergencies.md
    lose_machines node3
    new=node3 follow 'Prepare a replacement machine'
    follow 'One node or disk is lost'
    prints blue kvctl --endpoints node3:7001 get --consistency stale app/colour

    succeeds kvctl set app/colour red
    eventually archive_has app/colour
    ! grep -r app/colour archive || fail "the archive is not encrypted"
    lose_disks node1 node2 node3
    emptied_nodes_stay_closed
    all_nodes_are_lost
    follow 'A new archive' 1
    eventually follow 'A new archive' 2
    prints red kvctl --token-file app.token get app/colour

    succeeds kvctl set app/colour green
    eventually prints green kvctl --endpoints node1:7001 get --consistency stale app/colour
    lose_machines node2 node3
    page=docs/operations/emergencies.md
    new='node2 node3' follow 'Prepare a replacement machine'
    follow 'The majority is lost'
    prints green kvctl --token-file app.token get app/colour
    ssh root@node1 'rm -r /var/lib/raftkv.*'
    page=docs/operations/restore.md
    follow 'A new archive' 1
    eventually follow 'A new archive' 2
}

# The steps of "All nodes are lost", which refer to other sections.
all_nodes_are_lost() {
    local node nodes_block
    lose_machines node1 node2 node3
    nodes_block=$(cd "$repository" && from_page docs/operations/setup.md Nodes 1)
    eval "${nodes_block/ && systemctl enable --now --no-block raftkv/}"
    page=docs/operations/restore.md
    follow 'Extract a backup from the archive'
    follow 'Restore a backup' 1
    all_ready
    for node in node1 node2 node3; do ssh "root@$node" 'rmdir /var/lib/raftkv.*'; done
}

a_survivor_alone() {
    local node
    page=docs/operations/emergencies.md
    eventually prints blue kvctl --endpoints node1:7001 get --consistency stale app/colour
    lose_machines node2 node3
    follow 'Serve from the survivor alone'
    prints blue kvctl --token-file app.token get app/colour
    succeeds kvctl set app/colour alone
    ssh root@backup "sed -i 's/^KVCTL_ENDPOINTS=.*/KVCTL_ENDPOINTS=node1:7001/' /etc/default/raftkv-archive"
    page=docs/operations/restore.md
    follow 'A new archive' 1
    eventually follow 'A new archive' 2

    page=docs/operations/emergencies.md
    ssh root@node1 "sed -i 's/^#peers/peers/' /etc/raftkv/raftkv.toml"
    new='node2 node3' follow 'Prepare a replacement machine'
    for node in node2 node3; do ssh "root@$node" systemctl start --no-block raftkv; done
    ssh root@node1 systemctl restart raftkv
    eventually prints '*node1 *voter*node2 *voter*node3 *voter*' kvctl member list
    eventually prints alone kvctl --endpoints node3:7001 get --consistency stale app/colour
}

emptied_nodes_stay_closed() {
    local node
    for node in node1 node2 node3; do ssh "root@$node" systemctl start --no-block raftkv; done
    all_ready
    prints '*"code":"permission_denied"*' curl -sS --cacert certificates/ca.pem https://node1:8080/set -d '{"key":"k","value":"v"}'
}

# archive_has TEXT: the archive has a change with this text.
archive_has() {
    rm -rf archive && scp -r root@backup:/var/lib/raftkv-archive archive
    kvctl archive log archive --key-file backup.key | grep -F "$1"
}

lost_keys() {
    local section='Keys were deleted or overwritten' revision
    page=docs/operations/emergencies.md
    succeeds kvctl delete --prefix app/
    follow "$section" 1
    [[ $output =~ revision\ ([0-9]+) ]] && revision=${BASH_REMATCH[1]}
    follow "$section" 2
    prints green kvctl get app/colour
    succeeds kvctl set app/colour wrong
    eventually archive_has "$((revision + 2))"
    # A link into the other machine stands in for the mount.
    rm -rf raftkv-archive && ln -s "/proc/${pid[backup]}/root/var/lib/raftkv-archive" raftkv-archive
    follow "$section" 3
    follow "$section" 4
    prints green kvctl get app/colour
}

lost_and_leaked_secrets() {
    page=docs/operations/emergencies.md
    follow 'Nobody can log in' <<<'another password'
    KVCTL_PASSWORD='another password' eventually prints '*root*' kvctl --user root whoami

    cp app.token leaked.token
    follow 'A secret has leaked' 1
    refuses token kvctl --token-file leaked.token get app/colour
    prints blue kvctl --token-file app.token get app/colour

    cp -r certificates leaked
    follow 'A secret has leaked' 2
    eventually refuses revoked kvctl --timeout 5s --tls-cert leaked/node3.pem --tls-key leaked/node3.key --endpoints node1:7001 get a
    all_ready

    follow 'A secret has leaked' 3
    refuses certificate kvctl --timeout 5s --tls-cert leaked/root.pem --tls-key leaked/root.key get a
    prints blue kvctl --token-file app.token get app/colour
}

expired_certificates() {
    local name
    page=docs/operations/emergencies.md
    for name in node1 node2 node3; do
        # These machines have no /etc/ssl.
        openssl req -new -config /dev/null -key "certificates/$name.key" -subj "/CN=$name" -addext "subjectAltName=DNS:$name" \
            -out request.pem
        succeeds openssl x509 -req -in request.pem -CA certificates/ca.pem -CAkey certificates/ca.key -copy_extensions copy \
            -days -1 -out expired.pem
        ssh "root@$name" systemctl stop raftkv
        scp expired.pem "root@$name:/etc/raftkv/node.pem"
    done
    for name in node1 node2 node3; do ssh "root@$name" systemctl start --no-block raftkv; done
    eventually follow 'A certificate has expired' 1
    page=docs/operations/setup.md
    follow 'Renewal of certificates' 1
    all_ready
}
