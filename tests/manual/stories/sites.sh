# shellcheck shell=bash disable=SC2034,SC2154
# A second site. Sourced by tests/manual/run.
stories[sites]='a_second_site'
pages+=(docs/operations/sites.md)

a_second_site() {
    local node
    page=docs/operations/sites.md
    follow 'Set up the second site'
    follow 'Keep the leader near the writers'
    eventually prints '*node2 leader*preferred leaders: node2, node5*' kvctl status
    follow 'Switch to the second site' 1
    eventually prints '*node5 leader*' kvctl status
    follow 'Switch to the second site' 2
    follow 'Test the recovery' 1
    page=docs/operations/emergencies.md follow 'Read the data of a fenced node' 2
    follow 'Test the recovery' 2
    all_ready
    lose_disks node4
    ssh root@node4 systemctl start --no-block raftkv
    eventually prints '*node4 learner*repaired*' kvctl status

    for node in node4 node5; do ssh "root@$node" systemctl stop raftkv; done
    succeeds kvctl set app/colour last
    eventually prints last kvctl --endpoints node6:7001 get --consistency stale app/colour
    for node in node1 node2 node3; do ssh "root@$node" systemctl kill raftkv; done
    for node in node4 node5; do ssh "root@$node" systemctl start --no-block raftkv; done
    eventually follow 'Recover from the loss of the first site' 1
    follow 'Recover from the loss of the first site' 2
    prints last kvctl --token-file app.token get app/colour
    succeeds kvctl set recovered yes

    for node in node1 node2 node3; do ssh "root@$node" systemctl start --no-block raftkv; done
    eventually follow 'Bring the first site back' 1
    page=docs/operations/emergencies.md follow 'Read the data of a fenced node' 1
    page=docs/operations/emergencies.md follow 'Read the data of a fenced node' 2
    grep -q '"value":"last"' copy.jsonl || fail "the export lacks the last write: $(cat copy.jsonl)"
    follow 'Bring the first site back' 2
    prints yes kvctl --endpoints node1:7001 get recovered
}
