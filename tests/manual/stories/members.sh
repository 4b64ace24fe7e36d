# shellcheck shell=bash disable=SC2034,SC2154
# Nodes are added, removed, replaced and moved. Sourced by tests/manual/run.
stories[members]='an_added_and_removed_node replaced_nodes'
stories[move]='a_moved_node'
more_machines[members]='node4 newhost'
more_machines[move]='newhost'
pages+=(docs/operations/members.md)

has_the_data() { prints blue kvctl --endpoints "$1:7001" get --consistency stale app/colour; }

# peers_become LIST MACHINE: after the update, the node has this list, and finds its cluster by it when its disk is lost.
peers_become() {
    follow 'Update the list of peers'
    prints "peers = '$1'" ssh "root@$2" "grep -E '^(peers|join)' /etc/raftkv/raftkv.toml"
    lose_disks "$2"
    ssh "root@$2" systemctl start raftkv
    all_ready
    has_the_data "$2"
}

an_added_and_removed_node() {
    page=docs/operations/members.md
    follow 'List the members'
    follow 'Add a node' 1
    eventually follow 'Add a node' 2
    prints '*node4 *voter*' kvctl member list
    has_the_data node4
    peers_become node1=node1:7001,node2=node2:7001,node3=node3:7001,node4=node4:7001 node4

    succeeds lead node4
    follow 'Remove a node'
    eventually refuses revoked kvctl --timeout 5s --tls-cert certificates/node4.pem --tls-key certificates/node4.key get a
    follow 'Update the list of peers'
    follow 'Transfer the leadership'
    prints '*node2 leader*' kvctl status
}

replaced_nodes() {
    follow 'Replace a node' 1
    eventually follow 'Replace a node' 2
    has_the_data node3
    lose_disks node3
    # The leader takes a moment to notice the loss. It then misses only the new node.
    eventually refuses join kvctl member replace node3 --timeout 2s
    follow 'Replace a node at a new address' 1
    eventually follow 'Replace a node at a new address' 2
    has_the_data newhost
    peers_become node1=node1:7001,node2=node2:7001,node3=newhost:7001 newhost
}

a_moved_node() {
    page=docs/operations/members.md
    follow 'Move a node' 1
    eventually follow 'Move a node' 2
    all_ready
    has_the_data newhost

    ssh root@node3 systemctl start --no-block raftkv
    eventually prints '*this node is fenced*' curl -sS --cacert certificates/ca.pem https://node3:8080/readyz
    ssh root@node3 systemctl stop raftkv

    follow 'Move a node' 3
    peers_become node1=node1:7001,node2=node2:7001,node3=newhost:7001 node1
}
