#!/usr/bin/env bash
# Tests the Python package etcd3-py (JSON gateway), which Salt uses, with the defaults of `server etcd`.
source "$(dirname "$0")/lib/common.sh"

cached etcd3-py from_pypi etcd3-py==0.1.6 'setuptools<80'
prepare_cluster etcd 1
if [ "$store" = raftkv ]; then
    need_raftkv
    mkdir "$work/bin" && ln -s "$(realpath "$RAFTKV_BIN_DIR/server")" "$work/bin/etcd"
    etcd_bin=$work/bin
fi
start_node node1
eventually serves node1
python_with etcd3-py - "${address[node1]#*:}" <<'END'
import signal, sys
from etcd3 import Client

signal.alarm(40)
client = Client("127.0.0.1", int(sys.argv[1]))
client.put("large", "v" * 400_000)
assert len(client.range("large").kvs[0].value) == 400_000
txn = client.Txn()
assert txn.If(txn.key("large").version == 1).Then(txn.put("small", "1")).commit().succeeded
with client.Lock("lock", lock_ttl=30) as lock:
    assert lock.is_acquired
assert client.Watcher(key="small", start_revision=1).watch_once(timeout=20).value == b"1"
# Each report of progress would renew the time-out of the socket.
assert client.Watcher(key="quiet", progress_notify=True).watch_once(timeout=7) is None
client.user_add("root", "secret")
client.role_add("root")
client.user_grant_role("root", "root")
client.auth_enable()
client.auth("root", "secret")
assert client.range("small").count == 1
print("ok      keys, transactions, locks, watches and logins")
END
