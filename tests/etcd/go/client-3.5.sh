# shellcheck shell=bash disable=SC2154
# Provides the etcd client 3.5 and its compiler from Debian 13. It has the import paths of all later versions.
# Must be sourced after lib/common.sh.
cached go-3.5 from_debian_suite trixie golang-1.24-{go,src} golang-etcd-server-dev golang-google-{grpc,genproto,protobuf}-dev \
    golang-golang-x-{net,sys,text}-dev golang-go.uber-{zap,atomic,multierr}-dev golang-gopkg-validator.v2-dev \
    golang-github-{gogo-protobuf,golang-protobuf-1-5,coreos-go-systemd,coreos-go-semver}-dev ||
    skip "the etcd client of Debian 13 does not install on this machine"
export GOROOT=$cache/go-3.5/usr/lib/go-1.24 GOPATH=$cache/go-3.5/usr/share/gocode GOCACHE=$cache/go-build
export GO111MODULE=off CGO_ENABLED=0 PATH=$GOROOT/bin:$PATH
# Less garbage collection, and neither optimisation nor debug information, shorten the builds.
go() { GOGC=400 command go "$1" -gcflags 'all=-N -l -dwarf=false' "${@:2}"; }
