#!/usr/bin/env bash
# Runs kube-apiserver: creates, lists, watches, updates and deletes objects, restarts it, and kills the store's leader.
# kubernetes/common.sh lists the settings.
source "$(dirname "$0")/lib/common.sh"
source tests/etcd/kubernetes/common.sh

values() {
    kubectl get configmaps --chunk-size 200 -o go-template='{{range .items}}{{println .metadata.name .data.value}}{{end}}'
}
all_have_value() { values | cmp - <(names | sed "s/$/ $1/"); }
not_updated() { values | sed -n 's/ 1$//p'; }

start_watch() { start watch "${client[@]}" get --raw "$path?watch=1&resourceVersion=$1"; }
events() { grep "^{\"type\":\"$1\"" "$work/watch.log" | grep -o 'object-[0-9]*'; }
one_event_for_each_object() { events "$1" | sort | cmp - <(names); }

create_list_and_watch() {
    kubectl create namespace test >/dev/null
    first_version=$(resource_version)
    start_watch "$first_version"
    write create 1
    all_have_value 1
    eventually one_event_for_each_object ADDED
    prints "*\"remainingItemCount\":$((objects - 1))}*" kubectl get --raw "$path?limit=1"
    refuses 'already exists' kubectl create configmap object-000001
}

update_while_the_leader_is_killed() {
    local killed
    kubectl get configmap object-000001 -o json >"$work/outdated.json"
    start update write replace 2
    eventually events MODIFIED
    killed=$(leader)
    stop "$killed"
    echo "        killed $killed after $(events MODIFIED | wc -l) updates"
    # A write that is under way may fail, as with etcd.
    if ! finish update; then
        echo "        failed updates: $(wc -l <"$work/update.log"); the first: $(head -n 1 "$work/update.log")"
        [ -z "$(not_updated)" ] || write replace 2 not_updated
    fi
    all_have_value 2
    eventually one_event_for_each_object MODIFIED
    refuses 'the object has been modified' kubectl replace --validate=false -f "$work/outdated.json"
    start_node "$killed"
    eventually serves "$killed"
}

# Without the cache, the store itself serves every page and watch.
restart_without_the_watch_cache() {
    stop watch
    stop apiserver
    start_apiserver --watch-cache=false --event-ttl 10s --etcd-compaction-interval 15s
    all_have_value 2
}

delete_and_watch() {
    start_watch "$(resource_version)"
    # The server ends this request after 34 s, so a slow machine needs several.
    eventually kubectl delete --raw "$path"
    prints '' kubectl get configmaps -o name
    eventually one_event_for_each_object DELETED
}

an_event_expires_with_its_lease() {
    prints 'event/brief created' kubectl create --validate=false -f - \
        <<<'{"apiVersion":"v1","kind":"Event","metadata":{"name":"brief"},"involvedObject":{"namespace":"test"}}'
    eventually refuses NotFound kubectl get event brief
}

a_compacted_version_is_expired() {
    eventually refuses Expired kubectl get --raw "$path?resourceVersion=$first_version&resourceVersionMatch=Exact"
    prints '*"code":410*' kubectl get --raw "$path?watch=1&timeoutSeconds=30&resourceVersion=$first_version"
}

start_cluster
start_apiserver
check create_list_and_watch update_while_the_leader_is_killed restart_without_the_watch_cache delete_and_watch \
    an_event_expires_with_its_lease a_compacted_version_is_expired
echo "The most frequent errors in the log of kube-apiserver:"
sed -n 's/^E[0-9]\{4\} [^]]*] //p' "$work/apiserver.log" | cut -c-200 | sort | uniq -c | sort -rn | sed -n 1,8p
