//! Tests of a node that was down for longer than the log reaches back: it receives a snapshot, while writes
//! continue.
//!
//! `CATCH_UP_KEYS` sets the number of keys (default 12,000; the long test uses 100,000). Twice as many
//! requests are answered while the node is down.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_harness::{Cluster, DataFiles, Deadline, Links, wait_for};
use raftkv_tests::ledger::{Ledger, Load, LoadPlan, assert_all_keys, read_stale};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PROGRESS_SECONDS: u64 = 120;
const WRITERS: u32 = 120;
/// Delay of each message in tests that need a slow transfer. Parts of a snapshot are sent one at a time.
const SLOW: Duration = Duration::from_millis(60);
const INSTALLED: &str = "it has installed a snapshot";

/// Flags that keep the log short, so that a node that was down always needs a snapshot.
const SHORT_LOG: [&str; 8] = [
    "--overlay-mib",
    "4",
    "--log-segment-mib",
    "1",
    "--log-tail-mib",
    "1",
    "--disk-reserve-mib",
    "16",
];

fn keys() -> u64 {
    let keys = std::env::var("CATCH_UP_KEYS").ok();
    keys.map_or(12_000, |keys| keys.parse().expect("CATCH_UP_KEYS is a number"))
}

/// Three nodes under load. One of them lags so far that the log no longer covers it.
struct Scene {
    cluster: Cluster,
    load: Load,
    lagging: usize,
    leader: usize,
}

impl Scene {
    fn start(links: Links) -> Scene {
        let mut cluster = Cluster::prepare_with(3, links, &SHORT_LOG);
        cluster.start_all();
        cluster.wait_until_ready();
        let leader = cluster.wait_for_leader(Deadline::seconds(PROGRESS_SECONDS));
        let plan = LoadPlan {
            writers: WRITERS,
            keys_each: usize::try_from(keys() / u64::from(WRITERS)).expect("a small number"),
            value_bytes: 500,
            round: 0,
        };
        let load = Load::start(plan, &cluster.native_ports(), REQUEST_TIMEOUT);
        load.wait_for_answers(keys(), Deadline::seconds(PROGRESS_SECONDS));
        let lagging = (leader + 1) % 3;
        cluster.node_mut(lagging).kill9();
        let newest_there = *cluster.data_files(lagging).segments.last().expect("a log");
        load.wait_for_answers(2 * keys(), Deadline::seconds(PROGRESS_SECONDS));
        let burst = load.burst();
        wait_for(
            "the log to be truncated beyond the node that is down",
            Deadline::seconds(PROGRESS_SECONDS),
            || match cluster.data_files(leader) {
                files if files.segments[0] > newest_there + 1 => Ok(()),
                files => Err(format!("{newest_there} of {files:?}")),
            },
        );
        drop(burst);
        Scene {
            cluster,
            load,
            lagging,
            leader,
        }
    }

    fn installs(&self) -> usize {
        self.cluster
            .node(self.lagging)
            .output()
            .matches(INSTALLED)
            .count()
    }

    #[track_caller]
    fn wait_until_installed(&self) {
        wait_for("a snapshot", Deadline::seconds(PROGRESS_SECONDS), || {
            match self.installs() {
                0 => Err("no snapshot arrived"),
                _ => Ok(()),
            }
        });
    }

    /// Starts the lagging node with a slow link, and returns when its files match the condition.
    #[track_caller]
    fn receive_until(&mut self, what: &str, is_there: impl Fn(&DataFiles) -> bool) {
        for other in (0..3).filter(|&node| node != self.lagging) {
            self.cluster.network().delay(other, self.lagging, SLOW);
        }
        self.cluster.node_mut(self.lagging).start();
        wait_for(what, Deadline::seconds(PROGRESS_SECONDS), || {
            match self.cluster.data_files(self.lagging) {
                files if is_there(&files) => Ok(()),
                files => Err(format!("{files:?}, {} installed", self.installs())),
            }
        });
        assert_eq!(self.installs(), 0, "the transfer completed too early");
    }

    /// Stops the load. Checks that all nodes hold the expected data, and no files of abandoned transfers.
    #[track_caller]
    fn end(mut self) {
        if self.cluster.nodes().iter().any(|node| !node.is_running()) {
            self.cluster.start_all();
        }
        let mut ledger = Ledger::default();
        self.load
            .wait_for_answers(500, Deadline::seconds(PROGRESS_SECONDS));
        self.load.finish_into(&mut ledger);
        self.cluster.wait_until_ready();
        self.cluster.wait_until_caught_up();
        let keys: Vec<Bytes> = ledger.keys().cloned().collect();
        wait_for("three equal states", Deadline::seconds(PROGRESS_SECONDS), || {
            let states = self
                .cluster
                .nodes()
                .iter()
                .map(|node| read_stale(node, keys.clone()));
            let states: Vec<_> = states.collect();
            // Keys expire at any time, but the states are equal at some moment.
            match states.windows(2).all(|pair| pair[0] == pair[1]) {
                true => Ok(()),
                false => Err("they differ"),
            }
        });
        for node in self.cluster.nodes() {
            assert_all_keys(node, &ledger);
            let output = node.output();
            assert!(!output.contains("panicked"), "{}", node.output_tail());
        }
        let lagging = self.lagging;
        wait_for(
            "a clean data directory",
            Deadline::seconds(PROGRESS_SECONDS),
            || {
                let files = self.cluster.data_files(lagging);
                let current = *files.stores.last().expect("a store");
                let is_clean = files.stores.len() == 1
                    && files.memtables.iter().all(|(store, _)| *store == current)
                    && current > 1;
                if is_clean {
                    Ok(())
                } else {
                    Err(format!("{files:?}"))
                }
            },
        );
    }
}

#[test]
fn a_node_without_the_entries_of_the_log_catches_up_by_a_snapshot_while_writes_go_on() {
    let mut scene = Scene::start(Links::Direct);
    let rate = |answers: u64, since: Instant| answers as f64 / since.elapsed().as_secs_f64();
    let (before, since) = (scene.load.answered(), Instant::now());
    scene
        .load
        .wait_for_answers(keys() / 4, Deadline::seconds(PROGRESS_SECONDS));
    let alone = rate(scene.load.answered() - before, since);

    let (before, since) = (scene.load.answered(), Instant::now());
    let burst = scene.load.burst();
    scene.cluster.node_mut(scene.lagging).start();
    scene.wait_until_installed();
    drop(burst);
    let meanwhile = scene.load.answered() - before;
    println!(
        "{alone:.0} requests/s with a node down, {:.0} during its snapshot, which was complete {:?} after its start",
        rate(meanwhile, since),
        since.elapsed()
    );
    assert!(meanwhile > 0, "writes continue");
    let leader = scene.cluster.node(scene.leader);
    wait_for(
        "the message of the sender",
        Deadline::seconds(PROGRESS_SECONDS),
        || match leader.output().contains("the snapshot was delivered") {
            true => Ok(()),
            false => Err(leader.output_tail()),
        },
    );
    scene.end();
}

#[test]
fn a_receiver_killed_again_and_again_catches_up_at_last() {
    let mut scene = Scene::start(Links::Proxied);
    scene.receive_until("a new store", |files| files.stores.len() > 1);
    scene.cluster.node_mut(scene.lagging).kill9();
    scene.receive_until("rows in the new store", |files| {
        files.stores.len() > 1 && files.tables.0 > 0
    });
    scene.cluster.node_mut(scene.lagging).kill9();
    scene.receive_until("history in the new store", |files| {
        files.memtables.iter().any(|(store, _)| *store > 1)
    });
    scene.cluster.node_mut(scene.lagging).kill9();
    scene.cluster.network().heal();
    scene.cluster.node_mut(scene.lagging).start();
    scene.wait_until_installed();
    scene.end();
}

#[test]
fn a_sender_killed_in_the_middle_is_replaced_by_the_next_leader() {
    let mut scene = Scene::start(Links::Proxied);
    scene.receive_until("rows in the new store", |files| {
        files.stores.len() > 1 && files.tables.0 > 0
    });
    scene.cluster.node_mut(scene.leader).kill9();
    scene.wait_until_installed();
    scene.cluster.network().heal();
    scene.end();
}
