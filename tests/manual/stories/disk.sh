# shellcheck shell=bash disable=SC2034,SC2154
# A full disk. Sourced by tests/manual/run.
# Nothing can follow it, because a node may then wait minutes for its next snapshot.
stories[disk]='a_full_disk'
pages+=(docs/operations/full-disk.md)

# fill_until_low BYTES: writes values of this size until one fails, and succeeds if the reason is a majority of low disks.
fill_until_low() {
    while head -c "$1" /dev/urandom | kvctl set "dumps/$SRANDOM" >/dev/null 2>"$work/refusal"; do :; done
    cat "$work/refusal"
    grep -q 'Nearly full disks' "$work/refusal"
}

# The leader refuses a large put before its disk is low, so smaller ones fill the rest. A put can also fail for another reason
# while the leadership moves away from a low disk.
a_full_disk() {
    page=docs/operations/full-disk.md
    fill_until_low 1000000 >/dev/null || eventually fill_until_low 100000
    follow 'What to do' 1
    eventually follow 'What to do' 2
}
