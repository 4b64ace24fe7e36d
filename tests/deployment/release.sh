#!/usr/bin/env bash
# Builds the files of a release for this machine, and uses them as a download. The advisories need the network, and are left out.
#
# Usage, as root:  apt-get install buildah dpkg-dev && BINARIES=target/packaged tests/deployment/release.sh
source "$(dirname "$0")/common.sh"
need_root
need buildah dpkg-deb npm
make_work_directory
version=$("$binaries/server" --version | cut -d ' ' -f 2)
release() { BINARIES=$binaries OUT=$work/files "$repository/packaging/release" "$@"; }
build() { release untagged "$@" >>"$work/release.log" 2>&1; }

check "another tag than the version is refused" prints "does not have the version 9.9.9" release v9.9.9 chart
check "an unknown step is refused" prints "there is no step charts" release "v$version" charts
check "the steps pass" build programs images chart libraries site components checksums
cd "$work/files"
check "the checksums are right" sha256sum --check --quiet SHA256SUMS
check "each of the twelve files has one" test "$(wc -l <SHA256SUMS)" = 12
check "the chart has its templates" prints raftkv/templates/nodes.yaml tar -tf "raftkv-chart-$version.tgz"
check "the package of npm has its code" prints package/dist/index.js tar -tf "raftkv-$version.tgz"
check "the manual has its first page" prints "raftkv-manual-$version/index.html" tar -tf "raftkv-manual-$version.tar.gz"
components=raftkv-components-$version.txt
check "the components have their licences" grep -q '^lsm-tree v[0-9.]*; MIT' "$components"
check "they have no crate of the tests, and no path" test -z "$(grep -e ^proptest -e '(/' "$components")"

# in_image NAME COMMAND...
in_image() {
    local buildah=(unshare --mount buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs) container
    # Unlike Docker, this buildah reads no compressed file.
    zcat "$1-image-$version-$(uname -m).tar.gz" >"$work/image.tar"
    container=$("${buildah[@]}" from --quiet "docker-archive:$work/image.tar")
    "${buildah[@]}" run --isolation chroot "$container" -- "${@:2}"
}
check "the image loads, and has valid settings" prints "are valid" in_image raftkv raftkv config --check --trusted-network
check "the image for etcd loads" prints "etcd Version" in_image raftkv-etcd etcd --version
