#!/usr/bin/env bash
# Tests the Java wrapper of docs/applications/go-and-java.md with the grpc-java of Debian, which does not have jetcd.
source "$(dirname "$0")/lib/common.sh"

need_java
cached grpc-java from_debian lib{grpc,guava,netty,perfmark,jctools,jsr305,error-prone,protobuf}-java
jars=("$cache"/grpc-java/usr/share/java/{grpc-{api,context,core,netty,stub},guava,perfmark-api,jctools-core,jsr305,protobuf}.jar
    "$cache"/grpc-java/usr/share/java/{error_prone_annotations,netty-{buffer,codec{,-http,-http2},common,handler{,-proxy},resolver,transport}}.jar)
CLASSPATH=$work$(printf ':%s' "${jars[@]}")
export CLASSPATH

java() { command java -XX:TieredStopAtLevel=1 "$@"; }
# version NODE KEY: prints the number of writes of the key.
version() { gateway "$1" kv/range "{\"key\":\"$(printf %s "$2" | base64)\"}" | grep -oP '"version":"\K\d+'; }
version_exceeds() { [ "$(version "$1" "$2")" -gt "$3" ]; }

the_linter_of_javac_finds_nothing() {
    javac -Xlint:all,-path,-classfile -Werror -d "$work" client/examples/java/SafeRetries.java tests/etcd/java/*.java
}

the_wrapper_is_never_worse_than_the_plain_client() {
    start_cluster etcd 1 reference
    start_cluster raftkv 1 guarded
    prints '*' gateway guarded1 auth/user/add '{"name":"root","password":"secret"}'
    prints '*' gateway guarded1 auth/user/grant '{"user":"root","role":"root"}'
    prints '*' gateway guarded1 auth/enable '{}'
    java SafeRetriesTest "${address[guarded1]}" "${address[reference1]}"
}

stream() { java Stream "${address[$1]}" <"$work/input"; }

each_write_counts_once_across_killed_leaders() {
    local node count
    start_cluster raftkv
    mkfifo "$work/input"
    start stream stream node1
    exec 8>"$work/input"
    for _ in 1 2 3 4 5; do
        eventually version node1 stream && count=$(<"$work/attempt")
        eventually version_exceeds node1 stream $((count + 10))
        eventually leader && node=$(<"$work/attempt")
        stop "$node"
        start_node "$node" 8>&-
        eventually serves "$node"
    done
    echo >&8
    finish stream
    prints "$(tail -n 1 "$work/stream.log")" version node1 stream
}

check the_linter_of_javac_finds_nothing the_wrapper_is_never_worse_than_the_plain_client each_write_counts_once_across_killed_leaders
