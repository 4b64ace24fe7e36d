#!/usr/bin/env bash
# Builds both targets of the Dockerfile with buildah, and runs them. No registry is used: the base image is a stand-in
# of Debian 12, the Rust of this machine and the sources of the dependencies. Variables CARGO_PROFILE_* reach the build.
#
# Usage, as root:  apt-get install buildah debootstrap && tests/deployment/image.sh
source "$(dirname "$0")/common.sh"
need_root
need buildah debootstrap cargo curl
target="${CARGO_TARGET_DIR:-$repository/target}/image"
base="$(sed -n 's/^FROM \(.*\) AS build$/\1/p' "$repository/Dockerfile")"

# The downloads precede the private network, in which the build then has to succeed.
if [[ -z "${IN_PRIVATE_NETWORK:-}" ]]; then
    if [[ ! -d "$target/base" ]]; then
        rm -rf --one-file-system "$target/partial"
        mkdir -p "$target"
        unshare --mount debootstrap --variant=minbase --include=gcc,libc6-dev,make,ca-certificates,python3 \
            "${base##*-}" "$target/partial" >"$target/debootstrap.log"
        mv "$target/partial" "$target/base"
    fi
    cp -au "$(rustc --print sysroot)"/{bin,lib} "$target/base/usr/local"
    # No component can be added here. The server is trained only if this Rust has llvm-tools already.
    ln -sf /usr/bin/true "$target/base/usr/local/bin/rustup"
    mkdir -p "$target/base/.cargo"
    (cd "$repository" && cargo vendor --quiet --locked --respect-source-config "$target/base/vendor")
    printf '[source]\ncrates-io.replace-with = "local"\nlocal.directory = "/vendor"\n' >"$target/base/.cargo/config.toml"
fi
enter_private_network
make_work_directory
export BUILDAH_ISOLATION=chroot
buildah=(unshare --mount buildah --root "$work/storage" --runroot "$work/run" --storage-driver overlay)

stand_in="$("${buildah[@]}" from scratch)"
"${buildah[@]}" add --quiet "$stand_in" "$target/base" /
for variable in PATH=/usr/local/bin:/usr/bin:/usr/sbin $(env | grep ^CARGO_PROFILE_); do
    "${buildah[@]}" config --env "$variable" "$stand_in"
done
"${buildah[@]}" commit --quiet --rm "$stand_in" "$base" >/dev/null

build() { "${buildah[@]}" build --pull-never --layers "$@" "$repository" >>"$work/build.log" 2>&1; }
check "the Dockerfile builds" build --tag raftkv
check "its target etcd builds" build --tag raftkv-etcd --target etcd

# command_of IMAGE: the command with which an engine starts it.
command_of() {
    "${buildah[@]}" inspect --type image \
        --format '{{range .OCIv1.Config.Entrypoint}}{{.}} {{end}}{{range .OCIv1.Config.Cmd}}{{.}} {{end}}' "$1"
}
# start_container IMAGE OPTION...: starts the image as it is configured, and sets `inside` to a prefix for further commands.
start_container() {
    local container command
    container="$("${buildah[@]}" from --pull-never "$1")"
    read -ra command <<<"$(command_of "$1")"
    inside=("${buildah[@]}" run "$container" --)
    start "$1" unshare --pid --fork --kill-child --mount-proc "${buildah[@]}" run "${@:2}" "$container" -- "${command[@]}"
}

install -d -o 10001 -g 10001 "$work/volume"
start_container raftkv --env RAFTKV_TRUSTED_NETWORK=true --volume "$work/volume:/var/lib/raftkv"
check "the image starts a node" eventually curl -sf 10.0.0.1:8080/readyz
check "its kvctl writes without flags" "${inside[@]}" kvctl set greeting hello
check "the data belongs to user 10001" test "$(stat -c %u "$work/volume/identity")" = 10001
stop raftkv
start_container raftkv --env RAFTKV_TRUSTED_NETWORK=true --volume "$work/volume:/var/lib/raftkv"
check "a new container finds the key in the volume" eventually prints hello curl -sf '10.0.0.1:8080/get?key=greeting'
stop raftkv

start_container raftkv-etcd
check "the image for etcd serves at etcd's port" eventually prints '"health":"true"' curl -sf 127.0.0.1:2379/health
stop raftkv-etcd
