//! Upgrades from released versions. This file has the rolling upgrade from 0.8.0, back and forth and under load.
//!
//! `released.rs` and `crashed_clusters.rs` open what the releases have stored. The ignored tests run the released
//! programs themselves; `tests/released/upgrade.sh` builds those, and runs the tests.

mod cluster_version;
mod crashed_clusters;
mod new_cluster;
mod older_releases;
mod released;
mod stalls;
mod stored;

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread;

use raftkv_client::{Client, ClusterVersion, KeySpan, Revision, WatchEvent, WatchItem};
use raftkv_harness::{
    Binaries, Certificates, Cluster, Deadline, Links, PATIENCE, Printed, TLS_FLAGS, eventually, ok, wait_for,
};
use raftkv_protocol::MemberCommand;

use crate::client::run;

const NODES: usize = 3;
const WRITERS: usize = 4;

/// Flags for frequent flushes and a short log, so that tables and snapshots pass between the versions.
const SMALL: [&str; 3] = ["--overlay-mib=1", "--log-segment-mib=1", "--log-tail-mib=0"];

/// The highest cluster version of 0.8.0.
const RELEASED_VERSION: ClusterVersion = ClusterVersion::V7;

fn program_in(variable: &str, program: &str) -> Command {
    let directory = std::env::var_os(variable).expect("run tests/released/upgrade.sh");
    Command::new(PathBuf::from(directory).join(program))
}

/// Returns a program of 0.8.0.
fn released(program: &str) -> Command {
    program_in("RELEASED_BINARIES", program)
}

/// Returns whether this build has a higher cluster version than the release.
fn has_a_raise() -> bool {
    RELEASED_VERSION < ClusterVersion::HIGHEST
}

fn current() -> Command {
    Command::new(&Binaries::get().server)
}

#[derive(Clone, Copy, Debug)]
enum Build {
    Released,
    Current,
}

fn deadline() -> Deadline {
    Deadline::seconds(120)
}

/// Clients of both versions. Any failed request fails the test.
struct Load {
    endpoints: Vec<String>,
    certificates: Option<Certificates>,
    /// Completed rounds of each writer.
    rounds: [AtomicI64; WRITERS],
}

impl Load {
    fn client(&self, endpoints: &[String]) -> Client {
        let mut builder = Client::builder().endpoints(endpoints).timeout(PATIENCE);
        if let Some(certificates) = &self.certificates {
            builder = builder.tls(certificates.files(Some("client")));
        }
        builder.build().expect("a client")
    }

    fn client_of(&self, node: usize) -> Client {
        self.client(&self.endpoints[node..=node])
    }

    /// Each round writes a new key, watches it, and increments a counter. The sum shows lost and repeated
    /// writes.
    async fn write(&self, writer: usize, is_over: impl Fn() -> bool) {
        let client = self.client(&self.endpoints);
        let prefix = format!("keys/{writer}/");
        let mut watch = client
            .watch(KeySpan::prefix(prefix.as_bytes()))
            .from_revision(Revision(2))
            .stream();
        let lease = client.hold_lease(PATIENCE * 3).await.expect("a lease");
        for round in (1..).take_while(|_| !is_over()) {
            let key = format!("{prefix}{round:08}");
            client.set(key.clone(), key.clone()).await.expect("a write");
            assert!(client.get(key.clone()).await.expect("a read").is_some());
            match tokio::time::timeout(PATIENCE, watch.next()).await {
                Ok(Some(Ok(WatchItem::Change(WatchEvent::Put { kv, .. })))) => assert_eq!(kv.key, key),
                other => panic!("expected the event of {key}, got {other:?}"),
            }
            assert_eq!(
                client.increment(format!("sum/{writer}"), 1).await.expect("a sum"),
                round
            );
            self.rounds[writer].store(round, Ordering::Relaxed);
        }
        assert!(client.lease(lease.id()).await.expect("an answer").is_some());
    }

    fn released_kvctl(&self, arguments: &[&str]) -> Printed {
        let tls = self
            .certificates
            .iter()
            .flat_map(|files| files.flags(Some("client")));
        let mut kvctl = released("kvctl");
        kvctl.args(arguments).args(tls);
        kvctl.args(["--timeout=20s", "--endpoints", &self.endpoints.join(",")]);
        kvctl.output().expect("kvctl runs").into()
    }

    fn write_with_released_kvctl(&self, is_over: impl Fn() -> bool) {
        for round in (1..).take_while(|_| !is_over()) {
            assert_eq!(
                ok(self.released_kvctl(&["increment", "sum/kvctl"])),
                format!("{round}\n")
            );
        }
    }

    fn rounds(&self) -> [i64; WRITERS] {
        self.rounds
            .each_ref()
            .map(|rounds| rounds.load(Ordering::Relaxed))
    }

    fn wait_for_progress(&self) {
        for _ in 0..10 {
            let before = self.rounds();
            eventually("a round of each writer", || {
                self.rounds().iter().zip(before).all(|(now, then)| *now > then)
            });
        }
    }

    fn wait_until_ready(&self, node: usize) {
        wait_for("a ready node", deadline(), || {
            match run(self.client_of(node).status()) {
                Ok(status) if status.ready => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    /// Makes a node the leader, and reads all acknowledged writes from it.
    fn lead_and_verify(&self, cluster: &Cluster, node: usize) {
        let client = self.client_of(node);
        wait_for("a transfer of leadership", deadline(), || {
            let to = Some(cluster.node(node).name().into());
            run(client.change_members(MemberCommand::TransferLeader { to }))
        });
        for (writer, rounds) in self.rounds().into_iter().enumerate() {
            let stored = run(client.prefix(format!("keys/{writer}/")).collect_all(usize::MAX));
            let mut stored = stored.expect("a listing").into_iter();
            for round in 1..=rounds {
                let value = stored.next().expect("an acknowledged key").record.value;
                assert_eq!(value, format!("keys/{writer}/{round:08}"));
            }
        }
    }

    /// Writes more than the log retains.
    async fn outrun_log(&self) {
        let client = self.client(&self.endpoints);
        for _ in 0..96 {
            client.set("ballast", vec![7; 64 << 10]).await.expect("a write");
        }
    }
}

/// Replaces each node while it is the leader. The first one catches up by a snapshot of the other version.
fn replace_all(cluster: &mut Cluster, load: &Load, build: Build) {
    let snapshots = |cluster: &Cluster| cluster.node(0).output().matches("installed a snapshot").count();
    let snapshots_before = snapshots(cluster);
    for node in 0..NODES {
        load.lead_and_verify(cluster, node);
        load.wait_for_progress();
        cluster.stop(node);
        load.wait_for_progress();
        if node == 0 {
            run(load.outrun_log());
        }
        cluster.node_mut(node).start_with(match build {
            Build::Released => released("server"),
            Build::Current => current(),
        });
        load.wait_until_ready(node);
        load.lead_and_verify(cluster, node);
        load.wait_for_progress();
        assert!(
            snapshots(cluster) != snapshots_before,
            "the first node needed no snapshot"
        );
        println!(
            "{} runs the {build:?} build; rounds: {:?}",
            cluster.node(node).name(),
            load.rounds()
        );
        // On the way back, the released nodes have reported a higher version before.
        let (leader, old): (usize, Vec<usize>) = match build {
            Build::Current => (node, (node + 1..NODES).collect()),
            Build::Released => (node + 1, (0..=node).collect()),
        };
        if node + 1 < NODES && has_a_raise() {
            cluster_version::assert_raise_is_refused(cluster, load, leader, &old, "upgrade it");
            cluster_version::assert_raise_at_an_older_leader_warns(cluster, load, old[0]);
        }
    }
}

fn upgrade_return_and_raise(mut cluster: Cluster, certificates: Option<Certificates>) {
    let load = &Load {
        endpoints: cluster.endpoints(),
        certificates,
        rounds: Default::default(),
    };
    (0..NODES).for_each(|node| cluster.node_mut(node).start_with(released("server")));
    (0..NODES).for_each(|node| load.wait_until_ready(node));
    // The first step of an upgrade. 0.8.0 starts a cluster at version 1 if the report of a node is late.
    ok(load.released_kvctl(&["cluster-version", "raise"]));
    thread::scope(|scope| {
        let operator = scope.spawn(|| {
            for build in [Build::Current, Build::Released, Build::Current] {
                replace_all(&mut cluster, load, build);
                verify_all(&cluster, load);
            }
            if has_a_raise() {
                cluster_version::complete_upgrade(&mut cluster, load);
            }
        });
        let is_over = || operator.is_finished();
        thread::scope(|scope| {
            for writer in 0..WRITERS {
                scope.spawn(move || run(load.write(writer, is_over)));
            }
            load.write_with_released_kvctl(is_over);
        });
    });
    verify_all(&cluster, load);
}

/// Checks the records and the history of each node.
fn verify_all(cluster: &Cluster, load: &Load) {
    for node in 0..NODES {
        load.lead_and_verify(cluster, node);
        let state = run(load.client_of(node).scrub_state()).expect("an answer");
        assert!(
            state.differing.is_empty() && state.quarantine.is_none(),
            "{state:?}"
        );
        // Reads the history files that the other version has written.
        let client = load.client_of(node);
        run(async {
            let mut watch = client
                .watch(KeySpan::prefix(b"sum/0"))
                .from_revision(Revision(2))
                .stream();
            for round in 1..=load.rounds()[0] {
                match tokio::time::timeout(PATIENCE, watch.next()).await {
                    Ok(Some(Ok(WatchItem::Change(WatchEvent::Put { kv, .. })))) => {
                        assert_eq!(kv.record.value, round.to_string())
                    }
                    other => panic!("expected the sum {round}, got {other:?}"),
                }
            }
        });
    }
}

fn prepare(flags: &[&str]) -> Cluster {
    Cluster::prepare_with(NODES, Links::Direct, &[&SMALL, flags].concat())
}

#[test]
#[ignore = "needs the released programs: run tests/released/upgrade.sh"]
fn a_plain_cluster_is_upgraded_downgraded_and_raised() {
    upgrade_return_and_raise(prepare(&[]), None);
}

#[test]
#[ignore = "needs the released programs: run tests/released/upgrade.sh"]
fn a_cluster_with_named_clients_is_upgraded_downgraded_and_raised() {
    let cluster = prepare(&[&TLS_FLAGS[..], &["--access=access"]].concat());
    let certificates = Certificates::make(&cluster.directory().join("certificates"));
    std::fs::write(cluster.directory().join("access"), "client admin\n").expect("a file");
    upgrade_return_and_raise(cluster, Some(certificates));
}
