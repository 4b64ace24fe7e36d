# shellcheck shell=bash disable=SC2154
# Provides client-go and its compiler from Debian 13, because Debian 12 lacks them. Must be sourced after lib/common.sh.
cached client-go from_debian_suite trixie golang-1.24-{go,src} golang-google-protobuf-dev \
    golang-k8s-{client-go,api,apimachinery,klog,utils,kube-openapi}-dev golang-gopkg-{inf.v0,yaml.v3}-dev \
    golang-k8s-sigs-{json,yaml,randfill,structured-merge-diff}-dev golang-golang-x-{net,sys,term,text,time,oauth2}-dev \
    golang-github-{davecgh-go-spew,fxamacker-cbor,x448-float16,go-logr-logr,gogo-protobuf,json-iterator-go}-dev \
    golang-github-{google-go-cmp,google-gofuzz,modern-go-concurrent,modern-go-reflect2,munnerz-goautoneg}-dev ||
    skip "client-go of Debian 13 does not install on this machine"
export GOROOT=$cache/client-go/usr/lib/go-1.24 GOPATH=$cache/client-go/usr/share/gocode GOCACHE=$cache/go-build
export GO111MODULE=off CGO_ENABLED=0 PATH=$GOROOT/bin:$PATH
