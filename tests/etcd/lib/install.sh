# shellcheck shell=bash disable=SC2154
# Installs programs below $cache. Debian packages are only unpacked, so no service starts and root is not needed.

# cached NAME COMMAND...: runs the command in the empty directory $cache/NAME, unless it has succeeded there before.
cached() {
    local directory=$cache/$1
    shift
    (
        flock 9
        [ "$(cat "$directory/.installed" 2>/dev/null)" != "$*" ] || exit 0
        echo "installing ${directory##*/}" >&2
        rm -rf "$directory" && mkdir "$directory" && cd "$directory" && "$@" >&2 && echo "$*" >"$directory/.installed"
    ) 9>"$directory.lock"
}

pip() { python3 -m pip --quiet --disable-pip-version-check "$@"; }
from_pypi() { PIP_ROOT_USER_ACTION=ignore pip install --target . --no-compile --no-warn-conflicts "$@"; }

from_conda_forge() { micromamba create --quiet --yes --prefix "$PWD/env" --override-channels --channel conda-forge "$@"; }

# python_with NAME ARGUMENT...: runs Python with the packages in $cache/NAME and no others.
python_with() { PYTHONPATH=$cache/$1 python3 -S "${@:2}"; }

# Runs apt-get with package lists in the current directory.
private_apt() {
    mkdir -p lists/partial
    apt-get -qq -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD/lists" -o APT::Sandbox::User="$(id -un)" "$@"
}

unpack_packages() {
    local package
    for package in *.deb; do dpkg-deb -x "$package" . || return; done
    rm -rf ./*.deb lists
}

from_debian() {
    # The package lists of the system may be missing or outdated.
    apt-get -qq download "$@" 2>/dev/null || { private_apt update && private_apt download "$@"; } || return
    unpack_packages
}

# Prints the mirror from which apt takes the main packages of this system.
debian_mirror() {
    # shellcheck disable=SC2016
    apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Identifier: Packages' 'Component: main' \
        "Release: $(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" | grep -m 1 '/debian[^/]*/$'
}

# from_debian_suite SUITE PACKAGE...: like from_debian, for another suite than that of the system.
from_debian_suite() {
    local sources=(-o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=-)
    local options="target=Packages signed-by=/usr/share/keyrings/debian-archive-keyring.gpg"
    echo "deb [$options] $(debian_mirror) $1 main" >sources.list
    private_apt "${sources[@]}" update && private_apt "${sources[@]}" download "${@:2}" && unpack_packages
}

# The programs of unstable can come to need a newer C library than this system has. Those of Debian 13 run on Debian 12.
current_etcd() {
    local suite
    for suite in unstable trixie; do
        from_debian_suite "$suite" etcd-server etcd-client && usr/bin/etcd --version >/dev/null && return
        echo "etcd of Debian $suite does not install or run on this machine"
    done
    return 1
}

# Sets `etcd_bin` to the directory with etcd and etcdctl, and `etcd_version` to their version.
need_etcd() {
    etcd_bin=$(realpath -m "${REFERENCE_BIN_DIR:-$cache/etcd/usr/bin}")
    [ -n "${REFERENCE_BIN_DIR:-}" ] || cached etcd current_etcd ||
        skip "etcd is missing: set REFERENCE_BIN_DIR to a directory with etcd and etcdctl"
    [[ -x $etcd_bin/etcd && -x $etcd_bin/etcdctl ]] || fail "REFERENCE_BIN_DIR must contain etcd and etcdctl: $etcd_bin"
    # shellcheck disable=SC2034
    etcd_version=$("$etcd_bin/etcd" --version | sed -n 's/^etcd Version: //p')
}

# Provides Go 1.19 and the source of the etcd client 3.4, for builds without a network.
need_go() {
    cached go from_debian golang-1.19-{go,src} golang-etcd-server-dev golang-google-{grpc,genproto,protobuf}-dev \
        golang-golang-x-{net,sys,text}-dev golang-go.uber-{zap,atomic,multierr}-dev \
        golang-github-{gogo-protobuf,golang-protobuf-1-3,google-uuid,coreos-go-systemd,coreos-go-semver,coreos-pkg}-dev
    export GOROOT=$cache/go/usr/lib/go-1.19 GOPATH=$cache/go/usr/share/gocode GOCACHE=$cache/go-build
    # Less garbage collection and no debug information shorten the builds.
    go() { GOGC=400 command go "$1" -gcflags all=-dwarf=false "${@:2}"; }
    export GO111MODULE=off PATH=$GOROOT/bin:$PATH
}

# Provides `java` and `javac`: those of the system, or else those of conda-forge.
need_java() {
    command -v javac >/dev/null && return
    cached java from_conda_forge openjdk=17 || skip "Java is missing: install a JDK, or micromamba"
    export PATH=$cache/java/env/bin:$PATH
}
