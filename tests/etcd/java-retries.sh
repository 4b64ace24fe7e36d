#!/usr/bin/env bash
# Tests the Java wrapper of docs/applications/go-and-java.md with the grpc-java of Debian, which does not have jetcd.
source "$(dirname "$0")/lib/common.sh"

need_java
cached grpc-java from_debian lib{grpc,guava,netty,perfmark,jctools,jsr305,error-prone}-java
jars=("$cache"/grpc-java/usr/share/java/{grpc-{api,context,core,netty,stub},guava,perfmark-api,jctools-core,jsr305}.jar
    "$cache"/grpc-java/usr/share/java/{error_prone_annotations,netty-{buffer,codec{,-http,-http2},common,handler{,-proxy},resolver,transport}}.jar)
CLASSPATH=$work$(printf ':%s' "${jars[@]}")
export CLASSPATH

# put NODE MODE: see SafeRetriesTest.java.
put() { java -XX:TieredStopAtLevel=1 SafeRetriesTest "${address[$1]}" "$2"; }
# version NODE KEY: prints the number of writes of the key.
version() { gateway "$1" kv/range "{\"key\":\"$(printf %s "$2" | base64)\"}" | grep -oP '"version":"\K\d+'; }
version_exceeds() { [ "$(version "$1" "$2")" -gt "$3" ]; }

the_linter_of_javac_finds_nothing() {
    javac -Xlint:all,-path,-classfile -Werror -d "$work" client/examples/java/SafeRetries.java tests/etcd/java/SafeRetriesTest.java
}

a_write_whose_answer_is_lost_is_repeated_and_applied_once() {
    local mode
    for mode in direct executor; do
        prints 1 put node1 "$mode"
        prints 1 version node1 "$mode"
    done
}

a_write_that_did_not_get_its_key_is_not_repeated() {
    prints UNAVAILABLE put node1 other-executor
    prints 1 version node1 other-executor
}

stream() { put "$1" stream <"$work/input"; }

each_write_counts_once_across_killed_leaders() {
    local node count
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

no_write_is_repeated_at_etcd() {
    start_cluster etcd 1 reference
    prints UNAVAILABLE put reference1 direct
    prints 1 version reference1 direct
}

start_cluster raftkv
check the_linter_of_javac_finds_nothing a_write_whose_answer_is_lost_is_repeated_and_applied_once \
    a_write_that_did_not_get_its_key_is_not_repeated each_write_counts_once_across_killed_leaders no_write_is_repeated_at_etcd
