#!/usr/bin/env bash
# Moves a Kubernetes control plane from etcd to three nodes, then restarts each node under writes. Only kube-apiserver
# is restarted: kube-controller-manager and an informer of client-go keep running and must miss nothing.
# kubernetes/common.sh lists the settings.
source "$(dirname "$0")/lib/common.sh"
source tests/etcd/kubernetes/common.sh
source tests/etcd/kubernetes/go.sh

# call METHOD SUFFIX [JSON]: one request without retries, so that each failure shows.
call() {
    curl -sS --fail-with-body --max-time 60 --cacert "$work/certificates/apiserver.crt" --oauth2-bearer "$token" \
        -X "$1" --json "${3-}" "https://127.0.0.1:$api_port$path$2" >"$work/answer" || fail "$*: $(cat "$work/answer")"
}

# write_continuously PREFIX: until the file PREFIX.enough exists, each round creates and updates an object, and every
# second one deletes it. Adds the surviving objects to the file `expected`.
write_continuously() {
    local round=0 name
    until [ -e "$work/$1.enough" ]; do
        round=$((round + 1))
        name=$1-$round
        call POST '' '{"metadata":{"name":"'"$name"'"},"data":{"value":"1"}}'
        call PUT "/$name" '{"metadata":{"name":"'"$name"'"},"data":{"value":"2"}}'
        if ((round % 2)); then echo "$name 2" >>"$work/expected"; else call DELETE "/$name"; fi
    done
    echo "        $((round * 5 / 2)) writes, none failed"
}

has_written() { [ "$(wc -l <"$work/expected")" -ge "$1" ] || grep FAILED "$work"/writer-*.log; }
await_writes() { eventually has_written $(($(wc -l <"$work/expected") + 5)); }
start_writer() { start "writer-$1" write_continuously "$1"; }

stop_writer() {
    await_writes
    touch "$work/$1.enough"
    finish "writer-$1" || fail "$(cat "$work/writer-$1.log")"
    cat "$work/writer-$1.log"
}

all_writes_have_arrived() {
    state | cut -d ' ' -f 1,2 | sort | diff - <(sort "$work/expected") || fail "the objects differ from the writes"
    eventually informer_is_exact
}

the_control_plane_runs_on_etcd() {
    start_cluster etcd 1 old
    start_apiserver
    start_clients
    write create 1
    names | sed 's/$/ 1/' >"$work/expected"
    scales_to 5
    all_writes_have_arrived
}

it_moves_to_three_nodes() {
    local migrate before began
    start_cluster raftkv
    migrate=("$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" --timeout 60s migrate --from-etcd "${address[old1]}"
        --keep-revisions)
    start_writer copy
    start migrate "${migrate[@]}"
    eventually grep following "$work/migrate.log"
    stop_writer copy
    state >"$work/state"
    before=$(resource_version)
    began=$SECONDS
    stop apiserver
    stop migrate
    prints '*verified*' "${migrate[@]}" --finish
    stop old1
    start_apiserver
    echo "        outage of $((SECONDS - began)) s; resource version $before, then $(resource_version)"
    [ "$(resource_version)" -ge "$before" ] || fail "the resource version has fallen"
    state | diff "$work/state" - || fail "objects or resource versions have changed"
}

the_running_clients_see_new_changes() {
    call DELETE /object-000001
    sed -i '/^object-000001 /d' "$work/expected"
    all_writes_have_arrived
    scales_to 10
}

a_rolling_restart_fails_no_write() {
    local node
    start_writer restart
    for node in "${nodes[@]}"; do
        await_writes
        stop "$node" TERM
        await_writes
        start_node "$node"
        eventually serves "$node"
    done
    stop_writer restart
}

the_informer_is_exact_and_the_deployment_scales() {
    all_writes_have_arrived
    scales_to 15
    scales_to 3
    echo "        the informer has $(wc -l <"$work/informed") objects"
}

need_raftkv
build_informer
check the_control_plane_runs_on_etcd it_moves_to_three_nodes the_running_clients_see_new_changes \
    a_rolling_restart_fails_no_write the_informer_is_exact_and_the_deployment_scales
