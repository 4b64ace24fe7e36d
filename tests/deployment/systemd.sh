#!/usr/bin/env bash
# Tests the package and the archive in a clean Debian with a real systemd: installation, restarts, watchdog,
# removal, an upgrade from 0.8.0, the replacement of Debian's etcd, and a cluster of three. The container has
# no network to the outside.
#
# Usage, as root:  apt-get install debootstrap systemd-container dpkg-dev && tests/deployment/systemd.sh
#   RELEASED_BINARIES   programs of 0.8.0 (default: built by tests/released/build.sh)
#   CLEAN_ROOT          result of the debootstrap command below, to copy instead of running it
source "$(dirname "$0")/common.sh"
need_root
need debootstrap systemd-nspawn nsenter pgrep ip
released="${RELEASED_BINARIES:-$("$repository/tests/released/build.sh" b0553e4)}"
make_work_directory
root="$work/root"

if [[ -n "${CLEAN_ROOT:-}" ]]; then
    cp -a "$CLEAN_ROOT" "$root"
else
    debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,curl,ca-certificates,etcd-server,etcd-client \
        "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$root" >/dev/null
fi
# etcd listens on this name by default.
echo '127.0.0.1 localhost' >"$root/etc/hosts"
"$repository/packaging/build" --binaries "$binaries" --out "$work" >/dev/null
mv "$work"/raftkv_*.deb "$root/srv/current.deb"
mv "$work"/raftkv-*.tar.gz "$root/srv/current.tar.gz"

# The present package with the programs of 0.8.0 stands for the package of that release.
old="$work/old"
dpkg-deb --raw-extract "$root/srv/current.deb" "$old"
install "$released/server" "$old/usr/bin/raftkv"
install "$released"/{kvctl,kvbench} "$old/usr/bin"
rm "$old/DEBIAN/md5sums"
sed -i 's/^Version: .*/Version: 0.8.0~b0553e4/' "$old/DEBIAN/control"
dpkg-deb -Znone --build "$old" "$root/srv/released.deb" >/dev/null

options=(--quiet --boot --private-network --register=no --link-journal=no --console=read-only)
[[ -d /run/systemd/system ]] || options+=(--keep-unit)
systemd-nspawn "${options[@]}" --machine="raftkv-$$" --directory="$root" >"$work/container.log" 2>&1 &
check "the container starts" eventually pgrep -x -P $! systemd
init="$(pgrep -x -P $! systemd)"

inside() { nsenter --target "$init" --all env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin timeout 150 "$@"; }
run() { inside "$@" >>"$work/commands.log" 2>&1 || { tail "$work/commands.log"; return 1; }; }
# has PROPERTY=VALUE [UNIT]
has() { prints "$1" inside systemctl show --property="${1%%=*}" "${2:-raftkv}"; }
reads() { prints "$1" inside kvctl get greeting; }
check "systemd runs" eventually has ActiveState=active multi-user.target

check "the package installs" run apt-get install --yes /srv/current.deb
check "the service waits for its settings" has ActiveState=inactive
check "the unit is valid" run systemd-analyze verify --man=no raftkv.service
check "the exposure of the unit is at most 2 of 10" run systemd-analyze security --threshold=20 raftkv.service
check "the node is ready when the start returns" \
    run sh -c 'systemctl enable --now raftkv && curl -f 127.0.0.1:8080/readyz'
check "a write succeeds" run kvctl set greeting first
check "the data is private" prints "raftkv 700" inside stat -c '%U %a' /var/lib/raftkv
run systemctl kill --signal=KILL raftkv
check "a killed node restarts" eventually has NRestarts=1
run systemctl start raftkv
run systemctl kill --signal=STOP raftkv
check "the watchdog restarts a hanging node" eventually has NRestarts=2
check "the data is intact" eventually reads first
echo RAFTKV_CACHE_MIB=many >"$root/etc/default/raftkv"
check "invalid settings fail the start" prints failed inside systemctl restart raftkv
check "they cause no restart" has SubState=failed
check "the journal names them" eventually prints RAFTKV_CACHE_MIB inside journalctl --unit raftkv
echo RAFTKV_OVERLAY_MIB=1 >"$root/etc/default/raftkv"
run systemctl start raftkv
check "flushes work within the restrictions of the unit" \
    run kvbench put --operations 200 --value-bytes 32768 --clients 2 --warmup 0s --verify
echo ARCHIVE_URL=/var/lib/raftkv-archive >"$root/etc/default/raftkv-archive"
check "the unit of the archiver is valid" run systemd-analyze verify --man=no raftkv-archive.service
run systemctl start raftkv-archive
check "the archiver completes a full backup" eventually run kvctl archive verify /var/lib/raftkv-archive
run kvctl set archived last
run systemctl stop raftkv-archive
check "the archiver stops within the time limit" has Result=success raftkv-archive
check "it has archived the last change" prints archived inside kvctl archive log /var/lib/raftkv-archive --prefix archived
run rm -r /etc/default/raftkv-archive /var/lib/raftkv-archive
check "a backup succeeds" run kvctl backup /srv/monday.backup
run rm /etc/default/raftkv
restore="$(sed -n '/^## Restore a backup/,/^##/{s/ &&$//; s/^ *ssh root@node1 //p}' "$repository/docs/operations/restore.md")"
run sh -ec 'systemctl stop raftkv; mv /var/lib/raftkv /var/lib/raftkv.old'
check "the restore works as the manual prints it" run sh -ec "cd /srv; $restore <monday.backup"
run systemctl start raftkv
run rm -r /var/lib/raftkv.old
check "the service uses the restored backup" reads first

check "Debian's etcd starts" run sh -c 'systemctl start etcd || { journalctl --unit etcd; false; }'
check "Debian's etcd stores a key" run etcdctl put greeting from-etcd
drop_in="$(sed -n '/^mkdir -p .*etcd.service.d/,/^systemctl restart/p' "$repository/docs/etcd/moving.md")"
check "the drop-in installs as the manual prints it" run sh -ec "$drop_in"
check "raftkv is ready in the unit of etcd" eventually prints "is ready" inside systemctl show --property=StatusText etcd
check "it runs as the user etcd" prints "owner etcd" inside stat -c 'owner %U' /var/lib/etcd/default/raftkv
check "it serves the key of etcd" prints from-etcd inside etcdctl get greeting
run systemctl stop etcd
run dpkg --purge raftkv
run rm -r /var/lib/raftkv

check "the package of 0.8.0 installs" run dpkg --install /srv/released.deb
run systemctl enable --now raftkv
check "0.8.0 stores a key" eventually run kvctl set greeting released
echo 'cache-mib = 32' >>"$root/etc/raftkv/raftkv.toml"
check "the upgrade succeeds" run apt-get install --yes /srv/current.deb
check "the new program runs" has "StatusText=node1 is ready"
check "the key is intact" reads released
check "the edited settings stay" grep -q cache-mib "$root/etc/raftkv/raftkv.toml"
check "the package is removed" run dpkg --remove raftkv
check "the service has stopped" has ActiveState=inactive
run dpkg --purge raftkv
check "a purge deletes the settings" test ! -e "$root/etc/raftkv"

run tar -C /usr/local --strip-components=1 --no-overwrite-dir -xf /srv/current.tar.gz
run install -Dm644 -t /etc/raftkv /usr/local/share/doc/raftkv/packaging/raftkv.toml
run systemctl daemon-reload
check "the service of the archive starts" run systemctl enable --now raftkv
check "the data has survived the purge" reads released
run systemctl disable --now raftkv

# Three copies of the unit, each with its own address and paths, stand for three machines.
for k in 1 2 3; do
    nsenter --target "$init" --net ip address add "10.0.0.$k/32" dev lo
    settings_of $k | sed "s|lib/raftkv|lib/node$k|" >"$root/etc/raftkv/node$k.toml"
    sed "s/raftkv.toml/node$k.toml/; /^StateDirectory=/s/raftkv/node$k/" \
        "$root/usr/local/lib/systemd/system/raftkv.service" >"$root/etc/systemd/system/node$k.service"
done
run systemctl daemon-reload
run systemctl start --no-block node1
check "one node of three reports why it waits" eventually has "StatusText=node1 is not ready: " node1
check "its start is not complete" has ActiveState=activating node1
check "three nodes start" run systemctl start node1 node2 node3
leader="$(inside curl -sf 10.0.0.1:8080/status | sed 's/.*"leader":"\([^"]*\)".*/\1/')"
run systemctl stop "$leader"
check "the leader stops within the time limit" has Result=success "$leader"
check "it has transferred leadership" eventually prints "transferring leadership" inside journalctl --unit "$leader"
check "the others accept writes" run kvctl --endpoints 10.0.0.1:7001,10.0.0.2:7001 set greeting last
