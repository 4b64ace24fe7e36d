#!/usr/bin/env bash
# Replaces etcd in clusters that have a past: changed, missing or damaged members, refused requests, large roles.
source "$(dirname "$0")/lib/common.sh"

need_etcd
need_raftkv
real_bin=$etcd_bin
mkdir "$work/bin" && ln -s "$(realpath "$RAFTKV_BIN_DIR/server")" "$work/bin/etcd"
export RAFTKV_LOG_SEGMENT_MIB=1

# swap NODE...: starts raftkv with the command line and the directory of a stopped member of etcd.
swap() { local node && for node; do etcd_bin=$work/bin start_node "$node"; done; }

# ctl NODE ARGUMENT...: runs etcdctl, as `user` if that is set.
ctl() { "$real_bin/etcdctl" --command-timeout 30s ${user:+--user "$user"} --endpoints "${address[$1]}" "${@:2}"; }
quietly() { "$@" >/dev/null; }
answers() { ctl "$1" --command-timeout 2s get a; }
writes() { ctl "$1" --command-timeout 2s put written 1; }
logs() { eventually grep -F -- "$2" "$work/$1.log"; }
stop_all() { local node && for node in "${!pid[@]}"; do stop "$node" "$@"; done; }
id_of() { ctl "$1" member list | grep -F "${peer_address[$2]}" | cut -d , -f 1; }
has_voters() { [ "$(ctl "$1" member list | grep -c ', started, .*false$')" -eq "$2" ]; }

# ends_with TEXT NODE: raftkv refuses the directory with this message.
ends_with() {
    swap "$2"
    logs "$2" "$1"
    ! finish "$2" || fail "raftkv has started"
}

# place NAME MEMBER...: prepares a member of etcd without starting it.
place() {
    local port
    free_port port && address[$1]=127.0.0.1:$port
    free_port port && peer_address[$1]=127.0.0.1:$port
    kind[$1]=etcd scheme[$1]=http members[$1]=$*
}

# add NAME VIA [FLAG]: adds a member to the cluster of VIA, without starting it.
add() {
    place "$1" "${members[$2]}"
    eventually ctl "$2" member add "$1" --peer-urls "http://${peer_address[$1]}" "${@:3}"
}

# lag NODE COMMAND...: runs the command, kills etcd, and leaves it with the database from before the command.
lag() {
    stop "$1" TERM
    cp "$work/$1/member/snap/db" "$work/earlier.db"
    start_node "$1"
    eventually answers "$1"
    "${@:2}"
    stop "$1"
    cp "$work/earlier.db" "$work/$1/member/snap/db"
}

# rewrite NODE FROM TO: replaces bytes in the database.
rewrite() { LC_ALL=C sed -i "s/$2/$3/g" "$work/$1/member/snap/db"; }

a_promoted_member_votes_and_its_etcd_is_awaited() {
    start_cluster etcd 1 first
    add promoted first1 --learner
    ETCD_INITIAL_CLUSTER_STATE=existing start_node promoted
    eventually ctl first1 member promote "$(id_of first1 promoted)"
    prints OK ctl promoted put a 1
    stop first1 TERM
    # The database of etcd 3.5.1 to 3.5.19 still has a learner here. The field `name` makes room for that.
    rewrite first1 '"name":"promoted"' '"isLearner": true'
    swap first1
    logs first1 'etcd still runs on one'
    refuses '' answers first1
    stop promoted TERM
    swap promoted
    eventually has_voters first1 2
    prints 'a 1' ctl first1 get a
    stop_all
}

a_member_that_never_started_blocks_nobody_and_joins_later() {
    start_cluster etcd 1 lone
    prints OK ctl lone1 put a 1
    add late lone1
    stop lone1 TERM
    swap lone1
    eventually writes lone1
    ETCD_INITIAL_CLUSTER_STATE=existing swap late
    eventually has_voters lone1 2
    prints 'a 1' ctl late get a
    stop_all
}

two_of_three_restored_members_begin() {
    local node list=
    start_cluster etcd 1 saved
    prints OK ctl saved1 put a 1
    prints '*saved*' ctl saved1 snapshot save "$work/saved.db"
    stop saved1
    for node in left right empty; do
        place "$node" && members[$node]='left right empty'
        list+=${list:+,}$node=http://${peer_address[$node]}
    done
    for node in left right; do
        prints '*' "$real_bin/etcdutl" snapshot restore "$work/saved.db" --data-dir "$work/$node" --name "$node" \
            --initial-cluster "$list" --initial-advertise-peer-urls "http://${peer_address[$node]}"
    done
    swap left right
    eventually writes left
    ETCD_INITIAL_CLUSTER_STATE=existing swap empty
    eventually has_voters left 3
    prints 'a 1' ctl empty get a
    stop_all
}

a_lost_member_is_given_up_but_no_majority() {
    start_cluster etcd 3 kept
    prints OK ctl kept1 put a 1
    stop_all TERM
    ETCD_LOST_MEMBERS=kept2,kept3 ends_with 'leaves no majority' kept1
    swap kept1 kept2
    logs kept1 'name it in --lost-members'
    refuses '' answers kept1
    stop_all
    ETCD_LOST_MEMBERS=kept3 swap kept1 kept2
    eventually writes kept1
    prints 'a 1' ctl kept2 get a
    eventually has_voters kept1 2
    [ -z "$(id_of kept1 kept3)" ] || fail "the lost member is still listed"
    stop_all
}

# damage NAME: starts three members, and sets `wrong` to the one that would be the source, with a changed value.
damage() {
    start_cluster etcd 3 "$1"
    prints OK ctl "${nodes[0]}" put balance GOOD-VALUE
    wrong=$(for node in "${nodes[@]}"; do printf '%16s %s\n' "$(id_of "$node" "$node")" "$node"; done | LC_ALL=C sort | awk 'NR == 1 { print $2 }')
    for node in "${nodes[@]}"; do prints 'balance GOOD-VALUE' ctl "$node" get balance; done
    # The database is complete after a stop with SIGTERM.
    stop "$wrong" TERM
    rewrite "$wrong" GOOD-VALUE EVIL-VALUE
    start_node "$wrong"
    eventually prints 'balance EVIL-VALUE' ctl "$wrong" get balance
    # After a read, a member has all entries.
    for node in "${nodes[@]}"; do eventually answers "$node"; done
}

all_serve_the_right_value() {
    # No election may follow the first stop, so that the logs stay equal.
    for node in "${nodes[@]}"; do kill -STOP "${pid[$node]}"; done
    stop_all
    swap "${nodes[@]}"
    for node in "${nodes[@]}"; do eventually answers "$node"; done
    for node in "${nodes[@]}"; do prints 'balance GOOD-VALUE' ctl "$node" get balance; done
    grep -qF "$1" "$work/${nodes[0]%1}"[123].log || fail "no log says: $1"
    stop_all
}

different_data_is_outvoted() {
    damage differing
    all_serve_the_right_value 'differs from that of a member with the same log'
}

a_member_with_the_alarm_corrupt_is_not_the_source() {
    damage alarmed
    quietly gateway "$wrong" maintenance/alarm \
        "{\"action\":\"ACTIVATE\",\"alarm\":\"CORRUPT\",\"memberID\":\"$(printf %u "0x$(id_of "$wrong" "$wrong")")\"}"
    all_serve_the_right_value 'etcd has raised the alarm CORRUPT for it'
}

fill_up() {
    prints OK ctl full1 put gone 1
    quietly gateway full1 maintenance/alarm '{"action":"ACTIVATE","alarm":"NOSPACE","memberID":"1"}'
    refuses 'space exceeded' ctl full1 put refused 1
    refuses 'space exceeded' ctl full1 lease grant 100
    prints 1 ctl full1 del gone
    quietly gateway full1 maintenance/alarm '{"action":"DEACTIVATE","alarm":"NOSPACE","memberID":"1"}'
    prints OK ctl full1 put a 1
}

requests_that_an_alarm_has_refused_have_no_effect() {
    start_cluster etcd 1 full
    lag full1 fill_up
    swap full1
    eventually answers full1
    prints 'a 1' ctl full1 get '' --prefix
    prints '*"Revision" : 4 *' ctl full1 get a -w fields
    prints 'found 0 leases' ctl full1 lease list
    stop_all
}

change_users() {
    local command user=
    for command in 'user add root:secret' 'user grant-role root root' 'user add app:old' 'role add app' \
        'role grant-permission app write a' 'role grant-permission app readwrite b' 'user grant-role app app' 'auth enable'; do
        # shellcheck disable=SC2086
        quietly ctl users1 $command 2>/dev/null
    done
    user=root:secret
    refuses 'already exists' ctl users1 user add app:other
    quietly ctl users1 user passwd app --interactive=false <<<word
    user=app:word
    prints OK ctl users1 put a 1
    prints OK ctl users1 put b 1
    refuses 'permission denied' ctl users1 put c 1
    refuses 'permission denied' ctl users1 txn <<<$'version("a") = "1"\n\nput b 2\n\n'
    refuses 'permission denied' ctl users1 user grant-role app root
    user=root:secret quietly ctl users1 role revoke-permission app b
    refuses 'permission denied' ctl users1 put b 3
}

changes_of_users_in_the_log_decide_about_later_writes() {
    start_cluster etcd 1 users
    lag users1 change_users
    swap users1
    local user=root:secret
    eventually answers users1
    prints 'a 1 b 1' ctl users1 get '' --prefix
    user=app:word
    prints OK ctl users1 put a 2
    refuses 'permission denied' ctl users1 put b 4
    stop_all
}

a_lease_continues_at_its_checkpoint() {
    start_cluster etcd 1 leased
    quietly gateway leased1 lease/grant '{"ID":"2097159","TTL":3600}'
    stop leased1 TERM
    # The first checkpoint of etcd takes five minutes. The shorter id 7 makes room for a remaining time of 3,299 s.
    rewrite leased1 '\x08\x87\x80\x80\x01\x10\x90\x1c' '\x08\x07\x10\x90\x1c\x18\xe3\x19'
    swap leased1
    eventually answers leased1
    prints '*TTL(3600s), remaining(3[12]??s)' ctl leased1 lease timetolive 7
    prints '*TTL(3600)' ctl leased1 lease keep-alive --once 7
    stop_all
}

data_beyond_the_limits_is_refused_before_the_meeting_or_omitted() {
    start_cluster etcd 2 large
    prints OK ctl large1 put a 1
    quietly ctl large1 role add wide
    python3 - "${address[large1]}" <<'END'
import base64, concurrent.futures, json, sys, urllib.request
def grant(number):
    body = {"name": "wide", "perm": {"key": base64.b64encode(b"k%04d" % number).decode()}}
    urllib.request.urlopen(f"http://{sys.argv[1]}/v3/auth/role/grant", json.dumps(body).encode()).read()
list(concurrent.futures.ThreadPoolExecutor(16).map(grant, range(1001)))
END
    prints OK ctl large1 put "$(printf 'k%.0s' {1..4097})" 1
    prints OK ctl large1 put b 1
    prints 'b 1' ctl large2 get b
    stop_all TERM
    ends_with 'start all members with --omit-unsupported' large1
    ETCD_OMIT_UNSUPPORTED=true swap large1 large2
    logs large1 'has 1001 permissions, of which only the first 1000 fit'
    eventually writes large1
    prints 'a 1 b 1 written 1' ctl large2 get '' --prefix
    prints '*k0999 KV Write:' ctl large2 role get wide
    stop_all
}

keys_of_the_api_v2_are_named() {
    ETCD_ENABLE_V2=true ETCD_SNAPSHOT_COUNT=5 start_cluster etcd 1 old
    local keys=http://${address[old1]}/v2/keys key
    # The first keys are in a snapshot file, and the last changes only in the log.
    for key in a/{1..8} gone; do prints '*"action":"set"*' curl -sSf -X PUT "$keys/$key" -d value=1; done
    prints '*"action":"delete"*' curl -sSf -X DELETE "$keys/gone"
    stop_all TERM
    swap old1
    logs old1 'omits the keys of the API v2'
    logs old1 '/a/1, /a/2, /a/3, /a/4, /a/5, /a/6, /a/7, /a/8"'
    stop_all
}

check a_promoted_member_votes_and_its_etcd_is_awaited a_member_that_never_started_blocks_nobody_and_joins_later \
    two_of_three_restored_members_begin a_lost_member_is_given_up_but_no_majority different_data_is_outvoted \
    a_member_with_the_alarm_corrupt_is_not_the_source requests_that_an_alarm_has_refused_have_no_effect \
    changes_of_users_in_the_log_decide_about_later_writes a_lease_continues_at_its_checkpoint \
    data_beyond_the_limits_is_refused_before_the_meeting_or_omitted keys_of_the_api_v2_are_named
