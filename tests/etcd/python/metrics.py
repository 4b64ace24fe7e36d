"""Compares the metrics of two healthy clusters under the same load. Usage: metrics.py ETCD_ADDRESSES RAFTKV_ADDRESSES"""

import base64
import json
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

KV = 'grpc_service="etcdserverpb.KV"'
# Series, with a pattern of their labels, that the load changes by the same amount at the called member.
SAME_CHANGE = [
    *[(name, "") for name in ("etcd_mvcc_put_total", "etcd_mvcc_delete_total", "etcd_mvcc_txn_total")],
    *[(name, "") for name in ("etcd_debugging_mvcc_keys_total", "etcd_server_proposals_failed_total")],
    *[(f"etcd_debugging_store_{name}_total", "") for name in ("reads", "writes", "expires")],
    *[(f"grpc_server_{name}_total", KV) for name in ("started", "handled", "msg_received", "msg_sent")],
    ("grpc_server_msg_received_total", "LeaseKeepAlive"),
    ("grpc_server_msg_sent_total", "LeaseKeepAlive"),
    ("grpc_server_handling_seconds_count", ""),
    *[(f"etcd_debugging_mvcc_{name}_total", "") for name in ("pending_events", "db_compaction_keys")],
]
# Series that the load raises by amounts within this factor of each other.
SIMILAR_CHANGE = dict.fromkeys(["etcd_mvcc_range_total", "etcd_network_client_grpc_received_bytes_total"], 1.1)
SIMILAR_CHANGE |= dict.fromkeys(["etcd_server_proposals_committed_total", "etcd_server_proposals_applied_total"], 1.1)
SIMILAR_CHANGE |= {"etcd_network_client_grpc_sent_bytes_total": 1.2, "etcd_disk_wal_fsync_duration_seconds_count": 3}
# Series whose sum in the cluster is the same.
SAME_SUM = ["etcd_server_has_leader", "etcd_server_is_leader", "etcd_server_proposals_pending"]
# Series that depend on the implementation.
POSITIVE = """
    etcd_server_leader_changes_seen_total etcd_server_quota_backend_bytes etcd_mvcc_db_total_size_in_bytes
    etcd_mvcc_db_total_size_in_use_in_bytes etcd_network_peer_sent_bytes_total etcd_network_peer_received_bytes_total
    process_start_time_seconds process_cpu_seconds_total process_resident_memory_bytes process_virtual_memory_bytes
    process_open_fds process_max_fds
""".split()
FAILED_CALLS = 'grpc_code="(Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded|Aborted)"'
# An alert fires when its condition lasts. So a difference counts only if each of these rounds has it.
ROUNDS = 5


def text(value):
    return base64.b64encode(value.encode()).decode()


def load(address, prefix):
    def call(path, **body):
        with urlopen(f"http://{address}/v3/{path}", json.dumps(body).encode(), timeout=60) as answer:
            return json.load(answer)

    for number in range(60):
        key = text(f"{prefix}/{number}")
        call("kv/put", key=key, value=text("v" * 1000))
        call("kv/range", key=key)
        exists = {"key": key, "target": "VERSION", "version": 1}
        call("kv/txn", compare=[exists], success=[{"request_put": {"key": key}}, {"request_range": {"key": key}}])
        if number % 3 == 0:
            call("kv/deleterange", key=key)
    call("lease/keepalive", ID=call("lease/grant", TTL=600)["ID"])
    return call


def contend(call):
    """Clients wait for a lock for longer than the alerts allow for a call."""

    def hold(_):
        lease = call("lease/grant", TTL=600)["ID"]
        call("lock/lock", name=text("lock"), lease=lease)
        time.sleep(0.3)
        call("lease/revoke", ID=lease)

    list(ThreadPoolExecutor(3).map(hold, range(3)))


class Scrape:
    def __init__(self, address):
        with urlopen(f"http://{address}/metrics", timeout=60) as answer:
            self.series = re.findall(r"(?m)^(\w+)(\{.*\})? (\S+)$", answer.read().decode())

    def sum(self, name, labels=""):
        """None if there is no such series."""
        values = [float(value) for found, has, value in self.series if found == name and re.search(labels, has)]
        return sum(values) if values else None


def change(before, after, *series):
    last = after.sum(*series)
    return None if last is None else last - (before.sum(*series) or 0)


def alerts(before, after):
    """Yields the alerts of etcd's mixin and of Zabbix whose condition holds between two scrapes of a member."""

    def is_slow(name, seconds, labels=""):
        bounds = {re.search('le="(.*?)"', has)[1] for found, has, _ in after.series if found == f"{name}_bucket"}
        within = [f'(?=.*le="{bound}")(?=.*{labels})' for bound in bounds if float(bound) <= seconds]
        fast = max((change(before, after, f"{name}_bucket", pattern) or 0 for pattern in within), default=0)
        return fast < 0.99 * (change(before, after, f"{name}_count", labels) or 0)

    size, quota = after.sum("etcd_mvcc_db_total_size_in_bytes"), after.sum("etcd_server_quota_backend_bytes")
    used = after.sum("etcd_mvcc_db_total_size_in_use_in_bytes")
    conditions = {
        "members down": change(before, after, "etcd_network_peer_sent_failures_total"),
        "no leader": not after.sum("etcd_server_has_leader"),
        "leader changes": change(before, after, "etcd_server_leader_changes_seen_total"),
        "failed calls": change(before, after, "grpc_server_handled_total", FAILED_CALLS),
        "failed proposals": change(before, after, "etcd_server_proposals_failed_total"),
        "pending proposals": after.sum("etcd_server_proposals_pending") > 5,
        "slow calls": is_slow("grpc_server_handling_seconds", 0.15, 'grpc_type="unary"'),
        "slow members": is_slow("etcd_network_peer_round_trip_time_seconds", 0.15),
        "slow syncs": is_slow("etcd_disk_wal_fsync_duration_seconds", 0.5),
        "slow commits": is_slow("etcd_disk_backend_commit_duration_seconds", 0.25),
        "low space": size > 0.95 * quota,
        "fragmentation": 100 << 20 < used < 0.5 * size,
        "open files": after.sum("process_open_fds") > 0.9 * after.sum("process_max_fds"),
    }
    yield from (name for name, holds in conditions.items() if holds)


def differences(clusters, number):
    """Returns the description of each difference by its name."""
    scrapes, found = [], {}
    for addresses in clusters:
        before = [Scrape(address) for address in addresses]
        call = load(addresses[0], f"round{number}")
        loaded = Scrape(addresses[0])
        contend(call)
        scrapes.append((before, loaded, [Scrape(address) for address in addresses]))

    def compare(name, values, holds):
        print(f"{name:90} {values[0]!s:>14} {values[1]!s:>14}")
        if not holds(*values):
            found[name] = f"etcd has {values[0]}, raftkv {values[1]}"

    def changes(*series):
        return [change(before[0], loaded, *series) for before, loaded, _ in scrapes]

    def sums(name):
        return [sum(scrape.sum(name) or 0 for scrape in after) for _, _, after in scrapes]

    for series in SAME_CHANGE:
        compare(" ".join(series), changes(*series), lambda etcd, ours: etcd == ours)
    for name, factor in SIMILAR_CHANGE.items():
        compare(name, changes(name), lambda etcd, ours, factor=factor: etcd / factor <= (ours or 0) <= etcd * factor)
    for name in SAME_SUM:
        compare(name, sums(name), lambda etcd, ours: etcd == ours)
    for name in POSITIVE:
        compare(name, sums(name), lambda etcd, ours: etcd > 0 and ours > 0)
    before, _, after = scrapes[1]
    return found | {alert: "this alert fires" for pair in zip(before, after) for alert in alerts(*pair)}


def main():
    clusters = [addresses.split(",") for addresses in sys.argv[1:3]]
    lasting = differences(clusters, 0)
    for number in range(1, ROUNDS):
        if lasting:
            lasting = {name: what for name, what in differences(clusters, number).items() if name in lasting}
    for name, what in lasting.items():
        print(f"FAILED  {name}: {what}")
    sys.exit(bool(lasting))


main()
