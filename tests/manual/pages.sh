# shellcheck shell=bash disable=SC2154
# Runs the blocks of `page` in this shell. A block `sh` must succeed. A block `console` has commands after `$ `, each
# with its output. The file FOLLOWED lists the blocks that have run. Must be sourced after tests/etcd/lib/common.sh.
repository=$PWD

# all_blocks_have_run PAGE...
all_blocks_have_run() {
    awk '
        /^ *(```|~~~)/ { if (in_block = !in_block) print FILENAME ": " heading " " ++number }
        !in_block && /^#+ / { heading = substr($0, index($0, " ") + 1); number = 0 }' "$@" >"$work/blocks"
    ! grep -vxFf "$FOLLOWED" "$work/blocks" || fail "these blocks have not run"
}

# Removes what differs between runs: numbers that are no part of a name, the roles of nodes, and the width of columns.
comparable() {
    sed -E 's/(^|[^a-z0-9])[0-9]+(\.[0-9]+)*/\1N/g; s/^(node[0-9]) +(leader|follower)/\1 ROLE/' | tr -s ' \t\n' ' ' |
        sed 's/^ //; s/ $//'
}

# compare COMMAND PRINTED: in the printed output, `...` stands for any text. The command can fail only if that has an error.
compare() {
    local status=0 pattern
    eval "$1" >"$work/output" 2>&1 || status=$?
    output+=$(<"$work/output")$'\n'
    pattern=$(comparable <<<"$2" | sed -E 's/[][*?\\()]/\\&/g; s/ ?\.\.\. ?/*/g')
    # shellcheck disable=SC2053
    [[ $(comparable <"$work/output") == $pattern && ($status == 0 || $2 == *'kvctl: '*) ]] ||
        fail "$page: $1: status $status, and this output:"$'\n'"$(<"$work/output")"
}

# follow HEADING [NUMBER]: runs a block of the section, or all of them. Sets `output` to the output of a block `console`.
follow() {
    local block line command='' printed='' number=1
    if [ $# -eq 1 ]; then
        follow "$1" 1
        while (cd "$repository" && from_page "$page" "$1" $((number + 1))) >/dev/null 2>&1; do follow "$1" $((++number)); done
        return
    fi
    block=$(cd "$repository" && from_page "$page" "$1" "$2") || exit
    output=
    if [[ $block != '$ '* ]]; then
        trap 'fail "$page: $BASH_COMMAND: $(tail -n 5 "$work/output")" 2>&3' ERR
        eval "$block" 3>&2 >"$work/output" 2>&1
        trap - ERR
    else
        while IFS= read -r -u 4 line; do
            # As in a shell, a command continues after a backslash, and while a pipe or a quote is open.
            if [[ $command == *\\ ]] || ! bash -n <<<"$command" 2>/dev/null; then
                command+=$'\n'$line
            elif [[ $line == '$ '* ]]; then
                [ -z "$command" ] || compare "$command" "$printed"
                command=${line#'$ '} printed=
            else
                printed+=$line$'\n'
            fi
        done 4<<<"$block"$'\n$ '
    fi
    echo "$page: $1 $2" >>"$FOLLOWED"
}

# runs_elsewhere HEADING NUMBER: another script runs this block, because it needs more than these machines.
runs_elsewhere() { echo "$page: $1 $2" >>"$FOLLOWED"; }

# follow_in_place HEADING: replaces this shell by the command of the section's first block, which runs until it is stopped.
follow_in_place() {
    echo "$page: $1 1" >>"$FOLLOWED"
    eval "exec $(cd "$repository" && from_page "$page" "$1" 1)"
}
