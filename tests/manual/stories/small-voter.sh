# shellcheck shell=bash disable=SC2034,SC2154
# Two large machines and a small third voter. Sourced by tests/manual/run.
stories[small-voter]='a_small_third_voter'
pages+=(docs/operations/small-third-voter.md)

a_large_node_leads() { [[ $(kvctl status) =~ node[12]\ +leader ]]; }

a_small_third_voter() {
    local node
    page=docs/operations/small-third-voter.md
    follow 'Set it up'
    eventually a_large_node_leads

    # The small node can lead, and gives the leadership back. A new preference ends the suspension by the transfer.
    eventually lead node3
    succeeds kvctl member prefer node1 node2
    eventually a_large_node_leads

    eventually lead node1
    follow 'Test the failure of a large machine' 1
    follow 'Test the failure of a large machine' 2
    eventually prints '*node2 leader*' kvctl status --timeout 2s
    follow 'Test the failure of a large machine' 3

    # The small node has all data, so the cluster can be recovered from it.
    succeeds kvctl set app/colour last
    eventually prints last kvctl --endpoints node3:7001 get --consistency stale app/colour
    lose_disks node1 node2
    refuses kvctl: kvctl --timeout 2s get app/colour
    prints last kvctl --endpoints node3:7001 get --consistency stale app/colour
    ssh root@node3 systemctl stop raftkv
    succeeds ssh root@node3 runuser -u raftkv -- raftkv recover --data-dir /var/lib/raftkv --new-cluster
    for node in node1 node2 node3; do ssh "root@$node" systemctl start --no-block raftkv; done
    all_ready
    prints last kvctl --token-file app.token get app/colour
}
