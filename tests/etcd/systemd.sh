#!/usr/bin/env bash
# Applies the manual's drop-in to a copy of Debian's etcd.service. The script then starts the unit in the place of systemd.
source "$(dirname "$0")/lib/common.sh"

command -v systemd-analyze >/dev/null || skip "systemd-analyze is missing"
need_raftkv
cached etcd-3.4 from_debian etcd-server etcd-client
package=$cache/etcd-3.4
units=$work/etc/systemd/system
declare client_port peer_port
free_port client_port
free_port peer_port
ctl() { "$package/usr/bin/etcdctl" --command-timeout 30s --endpoints "127.0.0.1:$client_port" "$@"; }

# Moves the paths of a text into the directory of the test.
relocate() { sed -E "s#(/etc/|/var/|/usr/lib/raftkv/)#$work\\1#g; s#/usr/bin/etcd#$package&#"; }

mkdir -p "$units" "$work"/{etc/default,usr/lib/raftkv}
ln -s "$(realpath "$RAFTKV_BIN_DIR/server")" "$work/usr/lib/raftkv/etcd"
relocate <"$package/lib/systemd/system/etcd.service" >"$units/etcd.service"
cat >"$work/etc/default/etcd" <<END
ETCD_LISTEN_CLIENT_URLS="http://127.0.0.1:$client_port"
ETCD_ADVERTISE_CLIENT_URLS="http://127.0.0.1:$client_port"
ETCD_LISTEN_PEER_URLS="http://127.0.0.1:$peer_port"
ETCD_INITIAL_ADVERTISE_PEER_URLS="http://127.0.0.1:$peer_port"
DAEMON_ARGS="--snapshot-count 5000 --auto-compaction-retention 1"
END

# Prints the values of a setting in the unit and its drop-ins.
setting() { find "$units" -type f | sort | xargs sed -n "s/^$1=-\?//p" | sed 's/%H/host/; s/%p/etcd/'; }

run_unit() {
    set -a
    eval "$(setting Environment)"
    # shellcheck disable=SC1090
    source "$(setting EnvironmentFile)"
    NOTIFY_SOCKET=$work/notify eval "exec $(setting ExecStart | tail -n 1)"
}

# Starts or restarts the unit, and waits for its notification.
restart_unit() {
    if [ -n "${pid[unit]:-}" ]; then stop unit TERM; fi
    : >"$work/notifications.log"
    start unit run_unit
    eventually grep -x READY=1 "$work/notifications.log"
}

# The commands of the manual must not reach the systemd of this machine.
systemctl() {
    case $* in
        daemon-reload) prints '' env SYSTEMD_UNIT_PATH="$units:" systemd-analyze verify --man=no "$units/etcd.service" ;;
        'restart --no-block etcd') restart_unit ;;
        *) fail "unexpected: systemctl $*" ;;
    esac
}

the_unit_runs_etcd() {
    prints notify setting Type
    start notifications python3 -uc 'import socket, sys
receiver = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
receiver.bind(sys.argv[1])
while True: print(receiver.recv(4096).decode())' "$work/notify"
    eventually test -S "$work/notify"
    restart_unit
    prints OK ctl put key 1
}

the_drop_in_starts_raftkv_on_the_same_data() {
    eval "$(from_page docs/etcd/moving.md systemd 1 | relocate)"
    [ "/proc/${pid[unit]}/exe" -ef "$RAFTKV_BIN_DIR/server" ] || fail "the unit does not run raftkv"
    prints 'key 1' ctl get key --rev 2
    prints OK ctl put key 2
    restart_unit
    prints 'key 2' ctl get key --rev 3
}

check the_unit_runs_etcd the_drop_in_starts_raftkv_on_the_same_data
