#!/usr/bin/env bash
# Builds the packages for arm64 on an x86 machine, and runs their programs under qemu-user: in one cluster with nodes of
# x86, and on a data directory and a backup of x86.
#
# Usage, as root:  apt-get install gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user dpkg-dev && tests/deployment/arm64.sh
# Rust needs the target aarch64-unknown-linux-gnu; without it, the script takes Rust from conda-forge with micromamba.
source "$(dirname "$0")/common.sh"
need aarch64-linux-gnu-gcc qemu-aarch64 dpkg-deb curl
target="${CARGO_TARGET_DIR:-$repository/target}/arm64"

# The build may download crates, so it precedes the private network.
if [[ -z "${IN_PRIVATE_NETWORK:-}" ]]; then
    if [[ ! -d "$(rustc --print target-libdir --target aarch64-unknown-linux-gnu)" ]]; then
        need micromamba
        [[ -x "$target/rust/bin/cargo" ]] || micromamba create --quiet --yes --prefix "$target/rust" \
            --override-channels --channel conda-forge rust=1.94 rust-std-aarch64-unknown-linux-gnu=1.94
        PATH="$target/rust/bin:$PATH"
    fi
    rm -rf "$target/packages"
    CARGO_TARGET_DIR=$target "$repository/packaging/build" --arch arm64
fi
enter_private_network
make_work_directory
cd "$work"

dpkg-deb --extract "$target"/packages/raftkv_*_arm64.deb package
mkdir archive
tar -C archive --strip-components=1 -xf "$target"/packages/raftkv-*-linux-aarch64.tar.gz
field() { dpkg-deb --field "$target"/packages/raftkv_*_arm64.deb "$1"; }
check "the package is for arm64" test "$(field Architecture)" = arm64
check "it depends on the C library of arm64 under its usual name" prints "libc6 (>=" field Depends
check "it does not depend on the cross compiler's packages" test -z "$(field Depends | grep -e -cross)"
check "package and archive have the same programs" diff -r package/usr/bin archive/bin

qemu=(qemu-aarch64 -L /usr/aarch64-linux-gnu)
arm() { "${qemu[@]}" "package/usr/bin/$1" "${@:2}"; }
x86() { "$binaries/$1" "${@:2}"; }
# start_on_arm K: starts nodeK like start_node, on the same data directory.
start_on_arm() {
    settings_of "$1" >"node$1.toml"
    start "node$1" "${qemu[@]}" package/usr/bin/raftkv --data-dir "$work/node$1" --config "node$1.toml"
}
# keys_at K: the keys and values that node K has itself.
keys_at() { x86 kvctl --endpoints "10.0.0.$1:7001" get --prefix '' --consistency stale; }
has_expected_keys() { keys_at "$1" | cmp -s - expected; }

for k in 1 2 3; do start_node "$k"; done
eventually all_nodes_are_ready
export KVCTL_ENDPOINTS=10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001
for key in $(seq 20); do x86 kvctl set "small/$key" "$key"; done >/dev/null
x86 kvctl set large "$(seq -s, 10000)" >/dev/null
# A backup flushes, so the directory has tables, a value file and history, and then a log with later entries.
x86 kvctl --endpoints 10.0.0.1:7001 backup x86.raftkv >/dev/null
keys_at 1 >backed-up
x86 kvctl --endpoints 10.0.0.1:7001 set later value >/dev/null
keys_at 1 >expected
check "the nodes of x86 have the keys" prints "9999,10000" cat expected

stop node1
start_on_arm 1
check "arm64 opens a directory of x86, and serves beside its nodes" eventually all_nodes_are_ready
check "it has all keys" has_expected_keys 1
check "it has the history" prints 7 arm kvctl --endpoints 10.0.0.1:7001 history small/7

stop node2
start_on_arm 2
eventually all_nodes_are_ready
stop node3
check "two nodes of arm64 accept a write" eventually arm kvctl --endpoints 10.0.0.1:7001 set arm value
check "HTTP returns it" prints value curl -sf '10.0.0.2:8080/get?key=arm'
keys_at 1 >expected
start_node 3
check "a node of x86 catches up with them" eventually has_expected_keys 3
stop node1
start_node 1
check "x86 opens the directory of arm64" eventually has_expected_keys 1

for k in 1 2 3; do stop "node$k"; done
check "arm64 restores a backup of x86" arm raftkv restore x86.raftkv --id alone --data-dir restored
start alone "${qemu[@]}" package/usr/bin/raftkv --id alone --data-dir restored --trusted-network \
    --listen 10.0.0.1:7001 --http 10.0.0.1:8080
cp backed-up expected
check "the restored node has the keys" eventually has_expected_keys 1
