#!/usr/bin/env python3
"""Records clusters of three nodes that `kill -9` has ended in the middle of their work.

    record.py VERSION PROGRAMS [NEXT_PROGRAMS]

PROGRAMS holds `server` and `kvctl` of the release that introduced this cluster version, and NEXT_PROGRAMS those of the
release that introduced the next one. ../build.sh builds them. For versions 1 to 7, the commits are 57e2480, 1c00d3f,
9ee599e, 45f4f0d, 9ef964f, 373b7b6 and b0553e4.

The result is VERSION.tar.gz in this folder, with a directory for each state that `main` lists.
tests/tests/system/upgrade/crashed_clusters.rs opens them.

Each state is checked against the logs of the killed nodes. If an election interferes, the script fails; run it again.
"""

import argparse
import json
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import closing
from dataclasses import asdict, dataclass, field
from pathlib import Path

from cluster import NODES, Cluster, wait_until
from raft_log import configuration_header

# Each cluster version has its own block of ports, below those that the harness gives to other tests.
FIRST_PORT, PORTS_PER_VERSION = 19000, 16


@dataclass
class Facts:
    """What the clients were told. It is stored as facts.json."""

    first_port: int
    # The listing of all keys after the last acknowledged write.
    records: list[object] = field(default_factory=list)
    # The keys of the writes that got no answer, in the order of the log. Each has the value "unanswered".
    unanswered: list[str] = field(default_factory=list)
    # The lease of the keys leased/flushed and leased/logged.
    lease: str = ""
    # The answer for each idempotency key.
    increments: dict[str, object] = field(default_factory=dict)
    # The token of each user.
    tokens: dict[str, str] = field(default_factory=dict)
    # If authentication is enabled: the token of a login of alice.
    login: str | None = None


def require(holds: object, claim: str) -> None:
    if not holds:
        raise RuntimeError(f"the recording lacks this: {claim}")


class Recording:
    def __init__(self, cluster: Cluster, version: int, next_programs: Path | None) -> None:
        self.cluster = cluster
        self.version = version
        self.next_programs = next_programs
        self.facts = Facts(cluster.first_port)
        self.flushed_tables: set[Path] = set()

    def bootstrap(self, *voters: str) -> None:
        cluster = self.cluster
        for node in voters:
            cluster.start(node, "--peers", ",".join(f"{it}={cluster.address(it)}" for it in voters if it != node))
        cluster.make_leader("n1")

    def tables(self) -> set[Path]:
        return set(self.cluster.directory.glob("data/*/base-*/tables/*"))

    def fill(self) -> None:
        """Writes data that each node flushes, and then changes that only the logs have."""
        kvctl = self.cluster.kvctl
        self.facts.lease = kvctl("lease", "grant", "1d")
        for key in ["replaced", "deleted/1", "deleted/2", "large/replaced", "large/deleted"]:
            kvctl("set", key, key * (100 if key.startswith("large/") else 1))
        self.write_each_kind("flushed")
        for node in NODES:
            self.cluster.flush(node)
        self.flushed_tables = self.tables()

        self.write_each_kind("logged")
        kvctl("set", "replaced", "new")
        kvctl("set", "large/replaced", "new" * 400)
        kvctl("delete", "large/deleted")
        kvctl("delete", "--prefix", "deleted/")
        revoked = kvctl("lease", "grant", "1d")
        kvctl("set", "revoked", "with its lease", "--lease", revoked)
        kvctl("lease", "revoke", revoked)
        # From version 5 on, a long key counts as several expiries.
        kvctl("set", "expired/" + "long" * 100, "after a second", "--ttl", "1s")
        wait_until("the expiry", lambda: "expired/" not in self.listing())
        self.wait_until_replicated()

    def write_each_kind(self, name: str) -> None:
        kvctl = self.cluster.kvctl
        kvctl("set", f"plain/{name}", name)
        kvctl("set", f"large/{name}", name * 200)
        kvctl("set", f"leased/{name}", name, "--lease", self.facts.lease)
        kvctl("set", f"expires/{name}", name, "--ttl", "1d")
        answer = self.cluster.http("n1", "/v1/increment", {"key": "sold", "by": 5}, {"Idempotency-Key": name})
        self.facts.increments[name] = json.loads(answer)
        if self.version >= 2:
            kvctl("user", "add", name, "--no-password", "--role", "root")
            self.facts.tokens[name] = kvctl("token", "issue", name, "--name", name)

    def listing(self) -> str:
        return self.cluster.http(self.cluster.leader, "/v1/kv?prefix=", headers={"Accept": "application/x-ndjson"})

    def note_records(self) -> None:
        self.facts.records = [json.loads(line) for line in self.listing().splitlines() if line]

    def wait_until_replicated(self) -> None:
        cluster = self.cluster

        def are_equal() -> bool:
            return len({cluster.log(node).last_index for node in cluster.processes}) == 1

        wait_until("equal logs", are_equal)

    def write_without_followers(self, *keys: str) -> None:
        """Leaves writes in the log of the leader alone, and kills all nodes."""
        cluster = self.cluster
        cluster.fail_at(b"unanswered", cut_off=[node for node in NODES if node != cluster.leader])
        for key in keys:
            cluster.begin("set", key, "unanswered")
        wait_until("the writes in the log", lambda: all(map(cluster.log(cluster.leader).index_of, keys)))
        cluster.crash()

    def uncommitted_tail(self) -> None:
        """n3 lacks acknowledged writes, and n1 alone has two more, which the next leader may commit or discard."""
        cluster, keys = self.cluster, ["tail/1", "tail/2"]
        self.bootstrap(*NODES)
        self.fill()
        cluster.kill("n3")
        cluster.kvctl("set", "missed-by-n3", "acknowledged")
        self.note_records()
        self.write_without_followers(*keys)

        n1, n2, n3 = map(cluster.log, NODES)
        self.facts.unanswered = sorted(keys, key=lambda key: n1.index_of(key) or 0)
        require(n1.last_index > n2.last_index > n3.last_index, "three different ends")
        require(n2.index_of("missed-by-n3") and not n3.index_of("missed-by-n3"), "a write that only n3 lacks")
        require(all((n1.index_of(key) or 0) > n2.last_index >= n1.commit_index for key in keys), "an uncommitted tail")

    def diverged_logs(self) -> None:
        """n1 has a tail that a later leader has overwritten, and n3 lacks the last entry of that leader's log."""
        cluster = self.cluster
        self.bootstrap(*NODES)
        self.fill()
        self.write_without_followers("overwritten")
        cluster.start("n2")
        cluster.start("n3")
        cluster.make_leader("n2")
        cluster.kvctl("set", "missed-by-n1", "acknowledged")
        self.note_records()
        self.write_without_followers("tail/1")
        self.facts.unanswered = ["tail/1"]

        n1, n2, n3 = map(cluster.log, NODES)
        terms = [[entry.term for entry in log.entries if entry.index == n1.index_of("overwritten")] for log in (n1, n3)]
        require(all(terms) and terms[0] < terms[1], "entries of two terms at one index")
        require(n2.last_index > n3.last_index > n1.last_index, "three different ends")
        require(n3.index_of("missed-by-n1") and not n3.index_of("tail/1"), "one acknowledged write of the later term")

    def raise_halfway(self) -> None:
        """The next release runs. n1 alone has the raise, which the next leader may commit or discard."""
        cluster = self.cluster
        assert self.next_programs is not None
        self.bootstrap(*NODES)
        self.fill()
        cluster.crash()
        cluster.programs = self.next_programs
        for node in NODES:
            cluster.start(node)
        cluster.make_leader("n1")
        cluster.kvctl("set", "by-the-next-release", "acknowledged")
        self.note_records()
        self.wait_until_replicated()
        cluster_id = cluster.log("n1").configuration.cluster_id
        # At version 2 an announcement begins with the same bytes, so the pattern goes on with the epoch and
        # the three members.
        beginning = re.escape(configuration_header(self.version + 1) + cluster_id)
        cluster.fail_at(beginning + rb"[\x80-\xff]*[\x00-\x7f]\x03\x02n1", cut_off=["n2", "n3"])
        cluster.begin("cluster-version", "raise")
        wait_until("the raise in the log", lambda: cluster.log("n1").configuration.cluster_version > self.version)
        cluster.crash()

        n1, n2, n3 = map(cluster.log, NODES)
        versions = [log.configuration.cluster_version for log in (n1, n2, n3)]
        require(versions == [self.version + 1, self.version, self.version], "a raise that only n1 has")
        require(n1.commit_index < n1.configuration.index, "an uncommitted raise")

    def joint_configuration(self) -> None:
        """The learner n3 is being promoted. The logs of n1 and n2 end with the joint configuration, and n3 lacks it."""
        cluster = self.cluster
        self.bootstrap("n1", "n2")
        cluster.start("n3", "--join", cluster.address("n1"))
        cluster.kvctl("member", "add", "n3", "--learner")
        cluster.wait_until_ready("n3")
        self.fill()
        self.note_records()
        cluster_id = cluster.log("n1").configuration.cluster_id
        cluster.fail_at(re.escape(configuration_header(self.version) + cluster_id), cut_off=["n3"])
        cluster.begin("member", "promote", "n3")
        wait_until("the joint configuration", lambda: all(cluster.log(it).configuration.is_joint for it in NODES[:2]))
        cluster.crash()

        n1, n2, n3 = map(cluster.log, NODES)
        for log in (n1, n2):
            require(log.configuration.is_joint and log.configuration.index == log.last_index, "a joint last entry")
        require(not n3.configuration.is_joint, "a learner that knows nothing of its promotion")

    def logged_in(self) -> None:
        """Authentication is enabled, and a client has logged in with a password."""
        cluster = self.cluster
        self.bootstrap(*NODES)
        self.fill()
        cluster.http("n1", "/v3/auth/user/add", {"name": "alice", "password": "secret"})
        cluster.kvctl("user", "add", "root", "--no-password", "--role", "root")
        self.note_records()
        cluster.kvctl("auth", "enable")
        answer = cluster.http("n1", "/v3/auth/authenticate", {"name": "alice", "password": "secret"})
        self.facts.login = json.loads(answer)["token"]
        name = cluster.http("n1", "/v1/whoami", headers={"Authorization": f"Bearer {self.facts.login}"})
        require("alice" in name, "a valid login")
        cluster.crash()

    def finish(self) -> None:
        """Checks what all states have in common, and leaves only the data directories and facts.json."""
        cluster = self.cluster
        require(cluster.log("n3").configuration.cluster_version == self.version, f"cluster version {self.version}")
        require(self.tables() == self.flushed_tables, "changes that are not flushed")
        for node in NODES:
            require(any(cluster.data(node) in table.parents for table in self.flushed_tables), f"a table of {node}")
            require(cluster.log(node).index_of("plain/logged"), f"the later changes in the log of {node}")
            (cluster.directory / f"{node}.log").unlink()
        (cluster.directory / "facts.json").write_text(json.dumps(asdict(self.facts), indent=1) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("version", type=int)
    parser.add_argument("programs", type=lambda path: Path(path).resolve())
    parser.add_argument("next_programs", type=lambda path: Path(path).resolve(), nargs="?")
    arguments = parser.parse_args()
    states: dict[str, Callable[[Recording], None]] = {
        "uncommitted-tail": Recording.uncommitted_tail,
        "diverged-logs": Recording.diverged_logs,
        "joint-configuration": Recording.joint_configuration,
    }
    if arguments.next_programs:
        states["raise-halfway"] = Recording.raise_halfway
    # The key that signs logins is private from version 3 on.
    if arguments.version in (2, 3):
        states["logged-in"] = Recording.logged_in

    work = Path(tempfile.mkdtemp(prefix="raftkv-recording-"))
    for name, produce in states.items():
        print(f"recording {work / name}", flush=True)
        (work / name).mkdir()
        first_port = FIRST_PORT + PORTS_PER_VERSION * arguments.version
        with closing(Cluster(arguments.programs, work / name, first_port)) as cluster:
            recording = Recording(cluster, arguments.version, arguments.next_programs)
            produce(recording)
            recording.finish()
    archive = Path(__file__).resolve().parent / f"{arguments.version}.tar.gz"
    tar = ["tar", "--create", "--gzip", "--sparse", "--owner=0", "--group=0", f"--file={archive}", *states]
    subprocess.run(tar, cwd=work, check=True)
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
