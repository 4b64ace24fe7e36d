# shellcheck shell=bash disable=SC2034,SC2154
# Runs the programs of docs/applications/recipes.md through the loss of the cluster's leader, and then through a crash of their own.
# Must be sourced after pages.sh, in a private network.

# The first process installs the libraries, since the private networks reach no registry.
source tests/clients/libraries.sh
need_libraries
python_recipe=(env -u PYTHONDONTWRITEBYTECODE PYTHONPATH="$libraries/python:$cache/clients-python" python3 -S)

# Each block of Python is a part of one of the programs.
the_page_shows_the_programs() { page_shows docs/applications/recipes.md python client/examples/*.py; }

# recipe NAME LANGUAGE RECIPE ARGUMENT...: starts a program, with its input from the pipe $work/NAME.input.
recipe() {
    local program
    case $2 in
    python) program=("${python_recipe[@]}" "$repository/client/examples/$3.py") ;;
    rust) program=("$RAFTKV_BIN_DIR/examples/recipes" "$3") ;;
    typescript) program=(node "$libraries/build/$3.js") ;;
    esac
    mkfifo "$work/$1.input"
    start "$1" with_input "$work/$1.input" "${program[@]}" "${@:4}"
}
with_input() { exec "${@:2}" <>"$1"; }

# The libraries print warnings between the lines of a program, at times that vary.
last_line() { sed -E '/^(raftkv: |a watch has lost |the lease [0-9a-f]+ is lost: )/d' "$work/$1.log" | tail -n 1; }
says() { eventually prints "$2" last_line "$1"; }
has_keys() { [ "$(kvctl get --prefix "$1" | wc -l)" -eq "$2" ]; }
exceeds() { [ "$(kvctl get "$1")" -gt "$2" ]; }
has_ended() { ! kill -0 "${pid[$1]}"; }

# ends_with STATUS NAME
ends_with() {
    local status=0
    eventually has_ended "$2"
    finish "$2" || status=$?
    [ "$status" -eq "$1" ] || fail "$2 ended with $status: $(last_line "$2")"
}

# The programs prefer node1, which leads, so they lose their connections with it.
start_programs() {
    local one=$1 other=$2
    recipe caller "$one" discovery mail
    says caller 'instances: \[\]'
    recipe crashing-instance "$one" discovery mail 10.0.0.1:25
    recipe instance "$other" discovery mail 10.0.0.2:25
    says caller 'instances: \[10.0.0.1:25, 10.0.0.2:25\]'

    # The programs must pass over keys that are not theirs.
    prints '*' curl -X PUT localhost:8080/v1/kv/config/motd --data-binary $'gr\xfc\xdfe'
    prints '*' curl -X PUT localhost:8080/v1/kv/config/%fc --data-binary 1
    printf 'put scheduler/5 data\nput queue/bad oops\nput queue/huge 10000000000\n' | prints '*' kvctl txn

    recipe service "$one" configuration
    says service 'the pool has 1 to 4 connections'

    recipe anna "$one" election anna
    says anna 'anna leads'
    recipe bert "$other" election bert
    eventually has_keys scheduler/ 3

    recipe paused-holder "$one" lock
    says paused-holder 'locked with token *'
    recipe next-holder "$other" lock
    eventually has_keys lock/report/ 2

    # The claim of a crashed worker keeps the queue from becoming empty.
    printf 'put queue/old 100\nput queue/old/claim ""\n' | prints '*' kvctl txn
    recipe worker1 "$one" job_queue
    recipe worker2 "$one" job_queue
    follow 'Job queue' 2
    eventually prints 2870 kvctl get sum
}

kill_the_leader() {
    eventually kvctl member transfer-leader node1
    seq -f 'put queue/more-%g 1' 100 | prints '*' kvctl txn
    stop node1
}

the_programs_go_on() {
    follow 'Live configuration' 2
    says service 'the pool has 8 to 16 connections'
    prints '*' kvctl set config/max many
    says service 'the pool stays as it is: *'
    ! grep -E '8 to 4|1 to 16' "$work/service.log" || fail "the service saw half of a transaction"

    eventually exceeds rounds "$(kvctl get rounds)"
    prints '' last_line bert
    prints '' last_line next-holder
}

# The leases of these programs expire. Meanwhile the others must renew theirs without node1.
others_take_over() {
    stop crashing-instance
    kill -STOP "${pid[anna]}" "${pid[paused-holder]}"
    prints '*' kvctl set queue/old/claim '' --ttl 1s

    says caller 'instances: \[10.0.0.2:25\]'
    says bert 'bert leads'
    says next-holder 'locked with token *'
    kill -CONT "${pid[anna]}" "${pid[paused-holder]}"
    says anna 'anna is a candidate again'

    echo current >"$work/next-holder.input"
    ends_with 0 next-holder
    echo late >"$work/paused-holder.input"
    ends_with 1 paused-holder
    says paused-holder 'the lock was lost, so nothing was written'
    prints current kvctl get report
    has_keys lock/report/ 0 || fail "the lock was not released"

    ends_with 0 worker1
    ends_with 0 worker2
    prints $((2870 + 100 + 100 ** 2)) kvctl get sum
    has_keys failed/queue/ 2 || fail "the invalid jobs are lost"
}

# The waiter is first in the queue before its own lease ends, and reads both events after its pause.
a_paused_waiter_gets_no_lock() {
    recipe last-holder "$2" lock
    says last-holder 'locked with token *'
    recipe paused-waiter "$1" lock
    eventually has_keys lock/report/ 2
    kill -STOP "${pid[paused-waiter]}"
    echo last >"$work/last-holder.input"
    ends_with 0 last-holder
    eventually has_keys lock/report/ 0
    kill -CONT "${pid[paused-waiter]}"
    ends_with 1 paused-waiter
    ! grep locked "$work/paused-waiter.log" || fail "a lock was taken after the end of its lease"
}

an_instance_registers_again() {
    [[ $(kvctl get service/mail/10.0.0.2:25 --output json) =~ \"lease\":\"([0-9a-f]+) ]] || fail "the key has no lease"
    prints '*' kvctl lease revoke "${BASH_REMATCH[1]}"
    eventually has_keys service/mail/ 1
}

# recipes LANGUAGE OTHER_LANGUAGE: the programs of the second language share keys with those of the first.
recipes() {
    [ -x "$RAFTKV_BIN_DIR/examples/recipes" ] || fail "$RAFTKV_BIN_DIR has no examples: cargo build --examples"
    page=docs/applications/recipes.md
    # An empty variable counts as unset.
    export KVCTL_TLS_CA=''
    # shellcheck disable=SC2317 # It is called by the checks and the page.
    kvctl() { "$RAFTKV_BIN_DIR/kvctl" --endpoints node2,node3 --timeout 60s "$@"; }
    start_server node1 --id node1 --http :8080 --peers node2,node3
    start_server node2 --id node2 --http :8081 --peers node1,node3
    start_server node3 --id node3 --http :8082 --peers node1,node2
    prints '*' kvctl status --wait 60s
    eventually kvctl member transfer-leader node1
    start_programs "$@"
    kill_the_leader
    the_programs_go_on
    others_take_over
    a_paused_waiter_gets_no_lock "$@"
    an_instance_registers_again
}
recipes_in_python() { recipes python rust; }
recipes_in_rust() { recipes rust typescript; }
recipes_in_typescript() { recipes typescript python; }

# A cluster with TLS appears only after the programs have waited for longer than a call does.
recipes_after_an_outage() {
    local language configuration=("${python_recipe[@]}" "$repository/client/examples/configuration.py")
    PATH=$RAFTKV_BIN_DIR:$PATH
    prints '*' kvctl certificate node node1 --host localhost
    prints '*' kvctl certificate client root
    export KVCTL_ENDPOINTS=https://localhost:8080/ KVCTL_TLS_CA=certificates/ca.pem
    export KVCTL_TLS_CERT=certificates/root.pem KVCTL_TLS_KEY=certificates/root.key
    for language in python rust typescript; do
        recipe "$language-instance" "$language" discovery mail "$language"
        recipe "$language-candidate" "$language" election "$language"
    done
    for language in python rust typescript; do
        says "$language-instance" 'not registered: *'
        says "$language-candidate" "$language is a candidate again"
    done
    start_server node1 --id node1 --http :8080 --advertise-http 127.0.0.9:8080 --tls-ca certificates/ca.pem \
        --tls-cert certificates/node1.pem --tls-key certificates/node1.key
    eventually has_keys service/mail/ 3
    eventually has_keys scheduler/ 3

    # The certificate is not valid for the first address.
    KVCTL_ENDPOINTS=https://127.0.0.9:8080,https://localhost:8080 recipe service python configuration
    says service 'the pool has 1 to 4 connections'

    KVCTL_TLS_CA='' refuses 'certificate verify failed' timeout 20 "${configuration[@]}"
    KVCTL_ENDPOINTS=localhost:7001 refuses 'is no URL' timeout 20 "${configuration[@]}"
}
