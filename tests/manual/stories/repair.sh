# shellcheck shell=bash disable=SC2034,SC2154,SC2029
# Self-repair, and the salvage of a cluster whose logs are all damaged. Sourced by tests/manual/run.
stories[repair]='self_repair a_salvage repair_turned_off'
pages+=(docs/operations/repair.md)

self_repair() {
    page=docs/operations/repair.md
    follow 'Check all data for damage' 1
    eventually follow 'Check all data for damage' 2

    ssh root@node3 systemctl stop raftkv
    follow 'Snapshots of volumes and machines'
    eventually follow 'Check on a repair' 1
    prints blue kvctl --endpoints node3:7001 get --consistency stale app/colour
    ssh root@node3 'rm -r /var/lib/raftkv.*'
}

# damage_log MACHINE TEXT: overwrites the first byte of this text in the log of the stopped node.
damage_log() {
    local file offset
    IFS=: read -r file offset _ < <(ssh "root@$1" "grep -Habo '$2' /var/lib/raftkv/*.raftlog") || fail "no log of $1 has $2"
    ssh "root@$1" "printf '#' | dd of=$file bs=1 seek=$offset conv=notrunc status=none"
}

# Each node loses another write, so only the three directories together have all keys.
a_salvage() {
    local node
    page=docs/operations/emergencies.md
    for node in node1 node2 node3 last; do succeeds kvctl set "app/$node" "value-of-$node"; done
    for node in node1 node2 node3; do
        eventually prints value-of-last kvctl --endpoints "$node:7001" get --consistency stale app/last
    done
    for node in node1 node2 node3; do
        ssh "root@$node" systemctl stop raftkv
        damage_log "$node" "value-of-$node"
    done
    refuses raftlog ssh root@node1 runuser -u raftkv -- raftkv recover --data-dir /var/lib/raftkv --new-cluster

    follow 'Every copy is damaged'
    for node in node1 node2 node3; do prints "value-of-$node" kvctl --token-file app.token get "app/$node"; done
    succeeds ssh root@node1 'cd /var/lib/raftkv/damaged-* && ls summary.txt lost.txt doubtful.jsonl'
}

repair_turned_off() {
    page=docs/operations/repair.md
    follow 'Turn self-repair off'
    all_ready
}
