#!/usr/bin/env bash
# Makes an archive of this folder with the programs of a released version: a data directory that a `kill -9` left, a backup,
# an export, and the answers of that version. The test `released` opens them with the current programs and compares the
# answers. The script needs version 0.8 or later, and `etcd` and `age-keygen` on the PATH. The archive of 0.4 has no quotas
# or continuous backup, that of 0.3 also no rate limit or encrypted backup, that of 0.2 also no value files, users or
# directory of etcd, and that of 0.1 also neither an export nor authors.
#
#   make.sh BIN_DIR ARCHIVE     BIN_DIR holds `server` and `kvctl` of the released version; ARCHIVE is COMMIT.tar.gz
set -euo pipefail
bin="$(realpath "$1")"
archive="$(realpath "$2")"
work="$(mktemp -d)"
trap 'kill -9 ${node:-} ${archiver:-} 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"

# The changes of kvctl have the author `operator`, and those over HTTP the author `app`.
for name in operator app; do
    "$bin/kvctl" token for-access-file "$name" >"$name.token" 2>/dev/null
    { echo "$name admin" && tail -n 1 "$name.token"; } >>access
done

native=17001 http=18080
"$bin/server" --id n1 --listen "127.0.0.1:$native" --http "127.0.0.1:$http" --data-dir node \
    --access access --overlay-mib 1 --log-segment-mib 1 2>server.log &
node=$!
ctl() { "$bin/kvctl" --endpoints "127.0.0.1:$native" --token "$(head -n 1 operator.token)" "$@"; }
ask() { curl --silent --show-error --fail-with-body --oauth2-bearer "$(head -n 1 app.token)" "http://127.0.0.1:$http$1" "${@:2}"; }
revision() { ask /status | sed 's/.*"revision":\([0-9]*\).*/\1/'; }
until ask /readyz >/dev/null 2>&1; do sleep 0.1; done

# Records that reach the tables: many small ones, and the extremes.
for i in $(seq -w 1 600); do
    printf '{"key":"fruit/%s","value":"%s"}\n' "$i" "$(printf 'ripe-%.0s' $(seq $((10#$i % 40))))$i"
done >first.jsonl
ctl import first.jsonl >/dev/null
ctl set "$(printf 'long/%4091s' end | tr ' ' x)" "a key of 4096 bytes" >/dev/null
ask "/v1/kv/binary%00%ff" -X PUT --data-binary $'\x01\x02\xfe' >/dev/null
ctl set empty "" >/dev/null
# Values of this size are stored apart from their keys. One of them cannot be compressed.
for name in kept replaced deleted; do ctl set "big/$name" "$(printf "$name-%.0s" {1..300})" >/dev/null; done
ctl set big/random "$(openssl rand -base64 1500)" >/dev/null
# Users are stored while authentication is disabled.
ctl user add root --no-password --role root >/dev/null
ctl token issue root --name released >root.token 2>/dev/null
ctl role add fruit >/dev/null
ctl role grant fruit read --prefix fruit/ >/dev/null
echo "password of alice" | ctl user add alice --role fruit >/dev/null
ctl backup early.backup 2>/dev/null # flushes memory to the tables
first="$(revision)"

# Changes of records that the tables hold: history keeps what they were.
for i in $(seq -w 1 7 600); do
    printf '{"key":"fruit/%s","value":"changed"}\n' "$i"
done >second.jsonl
ctl import second.jsonl >/dev/null
ctl delete --prefix fruit/05 >/dev/null
ctl set big/replaced "$(printf 'new-%.0s' {1..300})" >/dev/null
ctl delete big/deleted >/dev/null
lease="$(ctl lease grant 1d | tr -d '[:space:]')"
ctl set leased/a 1 --lease "$lease" >/dev/null
ctl set leased/b 2 --lease "$lease" >/dev/null
ctl set expires "in a day" --ttl 1d >/dev/null
ask /v1/increment -H 'Idempotency-Key: order-17' -d '{"key":"sold","by":5}' >once.json
# Over the etcd API: the lease 7, and the key `etcd` with it.
ask /v3/lease/grant -d '{"ID":7,"TTL":86400}' >/dev/null
ask /v3/kv/put -d '{"key":"ZXRjZA==","value":"MQ==","lease":7}' >/dev/null
ctl limit set --for-user alice --rate 1000 >/dev/null
# A lease and an idempotency key count towards the quotas of their user.
ctl role grant fruit readwrite --prefix alice/ >/dev/null
ctl token issue alice --name of-alice >alice.token 2>/dev/null
as() { "$bin/kvctl" --endpoints "127.0.0.1:$native" --token "$(<"$1.token")" "${@:2}"; }
ctl auth enable >/dev/null
as alice lease grant 1d >/dev/null
curl -sSf --oauth2-bearer "$(<alice.token)" -H 'Idempotency-Key: order-17' "http://127.0.0.1:$http/v1/increment" \
    -d '{"key":"alice/sold","by":3}' >/dev/null
as root auth disable >/dev/null
ctl backup backup 2>/dev/null
age-keygen -o backup.key 2>/dev/null
ctl backup encrypted.backup --encrypt-to "$(age-keygen -y backup.key)" 2>/dev/null
saved="$(revision)"

# A continuous backup, with one full backup and the changes after it.
"$bin/kvctl" --endpoints "127.0.0.1:$native" --token "$(head -n 1 operator.token)" \
    archive run archive --interval 100ms 2>archiver.log &
archiver=$!
wait_for_archive() {
    until "$bin/kvctl" archive extract archive extracted --revision "$1" >/dev/null 2>&1; do
        kill -0 "$archiver" || { cat archiver.log >&2 && exit 1; }
        sleep 0.1
    done
    rm extracted
}
wait_for_archive "$saved"

# Changes that only the log holds when the node is killed. A replay can give changes within 0.1 s the same time.
ctl set fruit/001 "only in the log" >/dev/null
sleep 0.2
ctl delete fruit/002 >/dev/null
sleep 0.2
ask /v1/txn -d '{"then":[{"put":{"key":"txn/a","value":"1"}},{"put":{"key":"txn/b","value":"2"}}]}' >/dev/null
last="$(revision)"
wait_for_archive "$last"
kill "$archiver"
wait "$archiver"
unset archiver
ctl quota list -o json >quotas.json

for at in "$first" "$saved" "$last"; do
    ask "/v1/kv?prefix=&revision=$at" -H 'Accept: application/x-ndjson' >"$at.ndjson"
done
for key in fruit/001 fruit/002 fruit/050 sold etcd txn/a big/replaced big/deleted; do
    ask "/v1/history?key=$key"
done >history.ndjson
ctl export export.jsonl 2>/dev/null
printf '{"first":%s,"saved":%s,"last":%s,"lease":"%s","once":%s}\n' \
    "$first" "$saved" "$last" "$lease" "$(cat once.json)" >facts.json

kill -9 "$node"
wait "$node" 2>/dev/null || true

# A directory in which etcd and then `server etcd` have each written one key.
# write_as_etcd KEY SIGNAL PROGRAM...
write_as_etcd() {
    RAFTKV_LOG_SEGMENT_MIB=1 "${@:3}" --name n1 --data-dir etcd --initial-cluster "n1=http://127.0.0.1:$native" \
        --{listen,advertise}-client-urls="http://127.0.0.1:$http" \
        --{listen,initial-advertise}-peer-urls="http://127.0.0.1:$native" 2>>server.log &
    node=$!
    until curl -sf "http://127.0.0.1:$http/v3/kv/range" -d '{"key":"AA=="}' >/dev/null; do sleep 0.1; done
    curl -sSf "http://127.0.0.1:$http/v3/kv/put" -d "{\"key\":\"$(printf %s "$1" | base64)\",\"value\":\"MQ==\"}" >/dev/null
    kill "-$2" "$node"
    wait "$node" 2>/dev/null || true
}
write_as_etcd by-etcd TERM etcd
write_as_etcd by-raftkv KILL "$bin/server" etcd

tar --create --gzip --sparse --file "$archive" --owner=0 --group=0 \
    node etcd backup encrypted.backup backup.key facts.json export.jsonl archive quotas.json {root,alice}.token ./*.ndjson
ls -l "$archive"
