# shellcheck shell=bash disable=SC2154,SC2029
# Machines with the package of raftkv. Each has its own network, settings and disk, and `stand-in` gives access to it.
# Must be sourced after tests/etcd/lib/common.sh.
PATH=$PATH:/usr/sbin

# Sets `isolated` to a wrapper that gives a command its own network, mounts and processes, which end with it. Without
# root, the user raftkv is the caller, so wrong owners of files go unnoticed.
need_namespaces() {
    isolated=(unshare --net --mount --pid --fork --kill-child --mount-proc)
    export SERVICE_UID=10001
    [ "$EUID" -eq 0 ] || { isolated+=(--map-root-user) && SERVICE_UID=0; }
    "${isolated[@]}" ip link add lan type bridge || skip "this user cannot create namespaces, or ip is missing"
}

# run_stories SCRIPT STORY...: runs the script once for each story, in namespaces of its own. Four run at once:
# more would slow two cores so much that the printed commands exceed their time-outs.
run_stories() {
    local story first at_once=4 failed=()
    need_namespaces
    export FOLLOWED=$work/followed
    for ((first = 2; first <= $#; first += at_once)); do
        for story in "${@:first:at_once}"; do start "$story" "${isolated[@]}" "$1" "$story"; done
        for story in "${@:first:at_once}"; do
            finish "$story" || failed+=("$story")
            cat "$work/$story.log"
        done
    done
    [ "${#failed[@]}" -eq 0 ] || fail "${failed[*]}"
}

# install_program FILE NAME
install_program() { touch "/run/bin/$2" && mount --bind "$1" "/run/bin/$2"; }

# make_machines NAME...: they get the addresses 10.0.0.1, 10.0.0.2 and so on. This shell is the administrator's machine.
make_machines() {
    local name number=0
    [ $$ -eq 1 ] || fail "the mounts must be private: run this script without arguments"
    mkdir -p "$work"/{home,etc/{raftkv,default}}
    cp -R /etc/{alternatives,ld.so.cache} "$work/etc"
    printf '%s:x:%d:%d::/:/bin/sh\n' root 0 0 raftkv "$SERVICE_UID" "$SERVICE_UID" >"$work/etc/passwd"
    printf '%s:x:%d:\n' root 0 raftkv "$SERVICE_UID" >"$work/etc/group"
    mount -t tmpfs tmpfs /run
    mkdir /run/{bin,machines,units}
    cc -shared -fPIC -o /run/slow_disk.so tests/manual/slow_disk.c
    mount --bind "$work/etc" /etc
    cp packaging/*.service /run/units
    install_program "$RAFTKV_BIN_DIR/server" raftkv
    install_program "$RAFTKV_BIN_DIR/kvctl" kvctl
    for name in ssh scp systemctl journalctl runuser dpkg; do install_program tests/manual/stand-in "$name"; done
    export PATH=/run/bin:$PATH no_proxy='*' NO_PROXY='*'
    ip link set lo up
    ip link add lan up type bridge
    ip address add 10.0.0.100/24 dev lan
    for name; do make_machine "$name" "10.0.0.$((++number))"; done
    cd "$work/home" || exit
}

make_machine() {
    mkdir "/run/machines/$1"
    echo "$2 $1" >>/etc/hosts
    start "$1" unshare --net --mount sleep infinity
    eventually grep -x sleep "/proc/${pid[$1]}/comm"
    echo "${pid[$1]}" >"/run/machines/$1/pid"
    ip link add name "$1" up master lan type veth peer name eth0 netns "${pid[$1]}"
    ssh "root@$1" "ip link set lo up && ip link set eth0 up && ip address add $2/24 dev eth0 &&
        mount -t tmpfs -o mode=755 tmpfs /etc/raftkv && mount -t tmpfs -o mode=755 tmpfs /etc/default &&
        mount -t tmpfs tmpfs /var/tmp &&
        mount -t tmpfs -o mode=755,size=32m tmpfs /var/lib && install -d -m 700 -o raftkv /var/lib/raftkv"
}

# Keeps the logs of the services.
before_exit() {
    local log
    [[ $$ -eq 1 && -d /run/machines ]] || return 0
    for log in /run/machines/*/*.log; do cp "$log" "$work/$(basename "${log%/*}")-${log##*/}"; done
}

# lose_disks MACHINE...: the nodes crash, and their data is gone.
lose_disks() {
    local name
    for name; do ssh "root@$name" systemctl kill raftkv; done
    for name; do ssh "root@$name" 'rm -rf /var/lib/raftkv*'; done
}

# slow_disks [MACHINE...]: syncs are slow on exactly these machines.
slow_disks() {
    local name
    rm -f /run/machines/*/slow_disk
    for name; do touch "/run/machines/$name/slow_disk"; done
}

# throttle RATE MACHINE...: limits the traffic to these machines.
throttle() {
    local name
    for name in "${@:2}"; do tc qdisc replace dev "$name" root tbf rate "$1" burst 4k limit 1m; done
}
unthrottle() { tc qdisc delete dev "$1" root; }
