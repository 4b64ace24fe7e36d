# shellcheck shell=bash disable=SC2034,SC2154
# A slow cluster. Sourced by tests/manual/run.
stories[slow]='a_slow_cluster'
pages+=(docs/operations/slow-cluster.md)

# slow_write PHASE BYTES: a write at the leader has spent most of its time in this phase.
slow_write() {
    local line
    lead node1
    head -c "$2" /dev/urandom | kvctl --endpoints node1:7001 --token-file app.token set app/report
    line=$(ssh root@node1 journalctl -u raftkv | grep 'slow call' | tail -n 1)
    [[ $line =~ took_ms=([0-9]+).*\ $1=([0-9]+) ]] && ((BASH_REMATCH[2] * 2 > BASH_REMATCH[1]))
}

# shows_slowness HEADING: in the output of the first block, the last histogram has more than its bucket.
shows_slowness() {
    follow "$1" 1
    [[ $output =~ \ ([0-9]+)[^\ ]+\ ([0-9]+).$ && ${BASH_REMATCH[1]} -lt ${BASH_REMATCH[2]} ]] || fail "none was slow: $output"
}

a_slow_cluster() {
    page=docs/operations/slow-cluster.md
    eventually follow 'The members'

    slow_disks node1 node2
    eventually slow_write disk_ms 10
    follow 'The slow log'
    shows_slowness 'A slow disk'
    slow_disks
    follow 'A slow disk' 2

    throttle 1mbit node2 node3
    eventually slow_write quorum_ms 60000
    eventually shows_slowness 'A slow link'
    unthrottle node2

    throttle 200kbit node3
    for _ in 1 2 3 4; do head -c 60000 /dev/urandom | succeeds kvctl --endpoints node1:7001 set app/report; done
    follow 'A lagging member' 1
    [[ $output =~ commit_index\ ([0-9]+).*node3\"\}\ ([0-9]+) && ${BASH_REMATCH[1]} -gt ${BASH_REMATCH[2]} ]] ||
        fail "no lag: $output"
    unthrottle node3
    follow 'A lagging member' 2
}
