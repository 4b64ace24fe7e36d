# shellcheck shell=bash disable=SC2034,SC2154
# A full disk. Sourced by tests/manual/run.
# Nothing can follow it, because a node may then wait minutes for its next snapshot.
stories[disk]='a_full_disk'

a_full_disk() {
    local number=0
    page=docs/operations/disasters.md
    while ((++number)) && head -c 1000000 /dev/urandom | kvctl set "dumps/$number" >/dev/null 2>"$work/refusal"; do :; done
    grep -q 'in reserve' "$work/refusal" || fail "$(cat "$work/refusal")"
    follow 'A disk is full'
    eventually kvctl set app/colour blue
}
