#!/usr/bin/env bash
# Builds the Debian package and the archive, and checks their contents. Installs nothing.
#
# Usage:  apt-get install dpkg-dev && cargo build && BINARIES=target/debug tests/deployment/contents.sh
source "$(dirname "$0")/common.sh"
make_work_directory
"$repository/packaging/build" --for-tests --binaries "$binaries" --out "$work" >/dev/null
cd "$work"
dpkg-deb --raw-extract raftkv_*.deb package
mkdir archive
tar -C archive --strip-components=1 -xf raftkv-*.tar.gz

# has_program PREFIX NAME
has_program() {
    prints "$2 $(dpkg-deb --field raftkv_*.deb Version)" "$1/bin/$2" --version &&
        prints ".TH $2 1" zcat "$1/share/man/man1/$2.1.gz" &&
        prints "-F _$2 $2" bash -c "source $1/share/bash-completion/completions/$2 && complete -p $2" &&
        grep -qx "#compdef $2" "$1"/share/zsh/*/"_$2" &&
        grep -q "complete -c $2" "$1/share/fish/vendor_completions.d/$2.fish"
}
for prefix in package/usr archive; do
    for program in raftkv kvctl kvbench; do
        check "$prefix: $program runs and has a manual page and completions" has_program $prefix $program
    done
    check "$prefix: the name etcd takes the flags of etcd" prints "etcd Version: 3.6" $prefix/lib/raftkv/etcd --version
    check "$prefix: the licences of others are included" grep -q jemalloc/COPYING $prefix/share/doc/raftkv/THIRD-PARTY-LICENSES
    check "$prefix: no file conflicts with an installed etcd" test -z "$(find $prefix -name 'etcd*' -path '*/bin/*' -o -name 'etcd.1*')"
done
unit=lib/systemd/system/raftkv.service
check "the unit of the package uses /usr" grep -q '^ExecStart=/usr/bin/raftkv ' package/usr/$unit
check "the unit of the archive uses /usr/local" grep -q '^ExecStart=/usr/local/bin/raftkv ' archive/$unit
unit=lib/systemd/system/raftkv-archive.service
check "the package has a unit for the archiver" grep -q '^ExecStart=/usr/bin/kvctl archive run ' package/usr/$unit
check "that unit in the archive uses /usr/local" grep -q '^ExecStart=/usr/local/bin/kvctl archive run ' archive/$unit
check_settings=(archive/bin/raftkv config --check --config)
check "the settings of the package are valid" prints "are valid" "${check_settings[@]}" package/etc/raftkv/raftkv.toml
check "those of the image are valid in a trusted network" \
    prints "are valid" "${check_settings[@]}" "$repository/packaging/image/raftkv.toml" --trusted-network
check "upgrades keep the settings" grep -qx /etc/raftkv/raftkv.toml package/DEBIAN/conffiles
check "dpkg does not own the data" test ! -e package/var
check "the package depends on its C library" prints "libc6 (>=" dpkg-deb --field raftkv_*.deb Depends
check "all users can read the files, only root can write" \
    test -z "$(dpkg-deb --contents raftkv_*.deb | grep -Ev '^(.rw.r-.r-.|lrwxrwxrwx) root/root')"
for script in postinst prerm postrm; do check "$script is valid" sh -n package/DEBIAN/$script; done
check "the manual pages of the server use its installed name" \
    test -z "$(zgrep -E 'server (dev|restore|recover|config|\\-)' archive/share/man/man1/raftkv*)"
