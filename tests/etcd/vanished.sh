#!/usr/bin/env bash
# Clients whose machine vanishes lose their watches after a minute, at both ports, and one that only pauses keeps its own.
# It runs in a network namespace of its own.
if [ "${1:-}" != --isolated ]; then
    source "$(dirname "$0")/lib/common.sh"
    need_raftkv
    isolate=(unshare --net)
    [ "$EUID" -eq 0 ] || isolate+=(--map-root-user)
    "${isolate[@]}" ip link add near type veth peer name far || skip "this user cannot create a network namespace, or ip is missing"
    "${isolate[@]}" "$here/vanished.sh" --isolated
    exit
fi
source "$(dirname "$0")/lib/common.sh"

# Without its address, the packets for the client go to a card that nobody has.
client=192.0.2.7
ip link add near type veth peer name far
for link in lo near far; do ip link set "$link" up; done
ip address add 192.0.2.1/24 dev near
ip neighbour add "$client" lladdr 02:00:00:00:00:07 dev near
ip address add "$client/32" dev lo
# kvctl cannot choose its own address, so the route to the native port does that.
ip address add 192.0.2.2/32 dev lo
ip route replace local 192.0.2.2 dev lo table local src "$client"
free_port http
free_port native
start_server node --id node --listen "192.0.2.2:$native" --http "192.0.2.1:$http" --trusted-network --log-segment-mib 1
export no_proxy=192.0.2.1
url=http://192.0.2.1:$http
put() { head -c "$2" /dev/zero | tr '\0' v | curl -sSf -T - -o /dev/null "$url/v1/kv/$1"; }
has_watches() { curl -sSf "$url/metrics" | grep -x "raftkv_watches $1"; }
eventually put a 1

# watch NAME FROM KEY: starts a watch of the gateway, which sends nothing without a change.
watch() { start "$1" curl -sSN --interface "$2" "$url/v3/watch" -d "{\"create_request\":{\"key\":\"$(printf %s "$3" | base64)\"}}"; }
watch idle "$client" idle
watch busy "$client" busy
watch full "$client" large
watch paused 192.0.2.1 large
for key in idle busy; do start "native-$key" "$RAFTKV_BIN_DIR/kvctl" --endpoints "192.0.2.2:$native" watch "$key"; done
eventually has_watches 6
kill -STOP "${pid[full]}" "${pid[paused]}" "${pid[native-idle]}" "${pid[native-busy]}"
for _ in {1..12}; do put large 1000000; done
ip address delete "$client/32" dev lo
put busy 1

began=$SECONDS
patience=90 eventually has_watches '[12]'
echo "ok      an idle and a busy client of each port are found after $((SECONDS - began)) s"
patience=330 eventually has_watches 1
echo "ok      one that had stopped reading is found after $((SECONDS - began)) s"
kill -CONT "${pid[paused]}"
has_all_events() { [ "$(grep -o '"mod_revision"' "$work/paused.log" | wc -l)" -eq 12 ]; }
eventually has_all_events
echo "ok      the paused client gets all events"
