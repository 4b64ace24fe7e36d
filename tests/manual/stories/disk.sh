# shellcheck shell=bash disable=SC2034,SC2154
# A full disk. Sourced by tests/manual/run.
# Nothing can follow it, because a node may then wait minutes for its next snapshot.
stories[disk]='a_full_disk'
pages+=(docs/operations/full-disk.md)

# The leader refuses a large put before its disk is low, so smaller ones fill the rest.
a_full_disk() {
    local number=0 bytes
    page=docs/operations/full-disk.md
    for bytes in 1000000 100000; do
        while ((++number)) && head -c "$bytes" /dev/urandom | kvctl set "dumps/$number" >/dev/null 2>"$work/refusal"; do :; done
    done
    grep -q 'Nearly full disks' "$work/refusal" || fail "$(cat "$work/refusal")"
    follow 'What to do' 1
    eventually follow 'What to do' 2
}
