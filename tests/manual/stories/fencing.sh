# shellcheck shell=bash disable=SC2034,SC2154,SC2029
# Nodes that are fenced by a rollback and by a recovery. Sourced by tests/manual/run.
stories[fencing]='a_rolled_back_majority a_mistaken_recovery'

# node2 and node3 return to a time before a write, so that only node1 has it.
a_rolled_back_majority() {
    local node
    page=docs/operations/emergencies.md
    for node in node2 node3; do
        ssh "root@$node" 'systemctl stop raftkv && cp -a /var/lib/raftkv /var/lib/yesterday && systemctl start raftkv'
    done
    succeeds kvctl set app/colour today
    eventually prints today kvctl --endpoints node1:7001 get --consistency stale app/colour
    for node in node1 node2 node3; do ssh "root@$node" systemctl stop raftkv; done
    for node in node2 node3; do
        ssh "root@$node" 'rm -r /var/lib/raftkv && mv /var/lib/yesterday /var/lib/raftkv && systemctl start --no-block raftkv'
    done
    eventually prints blue kvctl get app/colour
    ssh root@node1 systemctl start --no-block raftkv
    eventually follow 'A node is fenced' 1

    follow 'Read the data of a fenced node'
    grep -q '"value":"today"' copy.jsonl || fail "the export lacks the lost write: $(cat copy.jsonl)"
    follow 'Return a fenced node to its cluster'
    prints blue kvctl --endpoints node1:7001 get --consistency stale app/colour
    ssh root@node1 'rm -r /var/lib/raftkv.*'
}

# node1 is recovered as a cluster of its own, and fences the others when they return.
a_mistaken_recovery() {
    local node
    for node in node1 node2 node3; do ssh "root@$node" systemctl stop raftkv; done
    succeeds ssh root@node1 runuser -u raftkv -- raftkv recover --data-dir /var/lib/raftkv --new-cluster
    ssh root@node1 "sed -i 's/^peers/#&/' /etc/raftkv/raftkv.toml && systemctl start raftkv"
    ssh root@node1 "sed -i 's/^#peers/peers/' /etc/raftkv/raftkv.toml"
    succeeds kvctl --endpoints node1:7001 set app/colour recovered
    for node in node2 node3; do ssh "root@$node" systemctl start --no-block raftkv; done
    eventually status_shows '*node2 *fenced voter*node3 *fenced voter*'

    follow 'Resume a fenced node'
    prints blue kvctl --endpoints node1:7001 get app/colour
}

# status_shows PATTERN: the output of `kvctl status` matches, whatever its exit status is.
status_shows() {
    # shellcheck disable=SC2053
    [[ $(kvctl status 2>&1) == $1 ]]
}
