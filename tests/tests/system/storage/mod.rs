//! Tests of the state on disk under `kill -9`. Flushes, compactions, and trims of log and history run all the
//! time. Every key and the retained history must match the acknowledged writes.
//!
//! `KILL_ROUNDS` sets the number of rounds per test (default 3; the long test uses 30).

mod ageing;
mod damaged_history;
mod disk;
mod flips;
mod interrupted_flush;
mod memory;
mod partial_repair;
mod random_faults;
mod refetch;
mod salvage;
mod scrub;
mod short_writes;
mod starts;
mod verdicts;

pub(crate) use short_writes::compiled;

use std::time::Duration;

use raftkv_harness::{Cluster, DataFiles, Deadline, Links, wait_for};
use raftkv_tests::ledger::{Ledger, Load, LoadPlan, StoppedNode, assert_all_keys, read_stale};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const PROGRESS_SECONDS: u64 = 60;
/// Approximate number of answered requests per round before the nodes are killed.
const ROUND_ANSWERS: u64 = 6000;
/// Number of revisions at which history is compared.
const LOOKS_BACK: u64 = 9;

/// Flags with the smallest possible limits.
const TINY: [&str; 14] = [
    "--overlay-mib",
    "1",
    "--cache-mib",
    "1",
    "--log-segment-mib",
    "1",
    "--log-tail-mib",
    "1",
    "--history-mib",
    "3",
    "--history-events",
    "8000",
    "--disk-reserve-mib",
    "16",
];

fn rounds() -> u64 {
    let rounds = std::env::var("KILL_ROUNDS").ok();
    rounds.map_or(3, |rounds| rounds.parse().expect("KILL_ROUNDS is a number"))
}

/// Runs the load of a round, and kills all nodes at some moment.
fn load_and_kill(cluster: &mut Cluster, round: u64, ledger: &mut Ledger) {
    let plan = LoadPlan {
        writers: 48,
        keys_each: 60,
        value_bytes: 600,
        round,
    };
    let load = Load::start(plan, &cluster.native_ports(), REQUEST_TIMEOUT);
    let more = ROUND_ANSWERS + fastrand::u64(0..ROUND_ANSWERS / 2);
    load.wait_for_answers(more, Deadline::seconds(PROGRESS_SECONDS));
    cluster.kill9_all();
    load.finish_into(ledger);
}

/// Checks that flushes, compactions and trims have occurred, which this test is about.
#[track_caller]
fn assert_storage_worked(files: &DataFiles) {
    println!("{files:?}");
    let (_, last) = *files.memtables.last().expect("history is kept");
    assert!(last >= 10, "flushes: {files:?}");
    assert!(files.memtables[0].1 > 1, "trims of history: {files:?}");
    assert!(files.segments[0] > 1, "trims of the log: {files:?}");
    let (tables, newest) = files.tables;
    assert!(tables as u64 + 1 < newest, "compactions: {files:?}");
}

#[track_caller]
fn wait_until_expired(cluster: &Cluster, ledger: &Ledger) {
    for node in cluster.nodes() {
        let deadline = Deadline::seconds(PROGRESS_SECONDS);
        wait_for("the expiring keys to be deleted", deadline, || match read_stale(
            node,
            ledger.expiring().cloned(),
        )
        .len()
        {
            0 => Ok(()),
            left => Err(format!("{left} are left")),
        });
    }
}

fn killed_again_and_again(nodes: usize) {
    let mut cluster = Cluster::prepare_with(nodes, Links::Direct, &TINY);
    cluster.start_all();
    cluster.wait_until_ready();
    let mut ledger = Ledger::default();
    for round in 0..rounds() {
        load_and_kill(&mut cluster, round, &mut ledger);
        cluster.start_all();
        cluster.wait_until_ready();
        cluster.wait_until_caught_up();
        for node in cluster.nodes() {
            assert_all_keys(node, &ledger);
        }
        println!("round {round}: all nodes were killed and restarted");
    }
    wait_until_expired(&cluster, &ledger);
    load_and_kill(&mut cluster, rounds(), &mut ledger);
    ledger.assert_revisions_differ();
    for node in 0..nodes {
        assert_storage_worked(&cluster.data_files(node));
        let stopped = StoppedNode::open(&cluster.data_directory(node));
        let stopped = stopped.expect("a readable data directory after kill -9");
        stopped.assert_past(&ledger, LOOKS_BACK);
    }
    // Reading the directory did not change it.
    cluster.start_all();
    cluster.wait_until_ready();
    cluster.wait_until_caught_up();
    for node in cluster.nodes() {
        assert_all_keys(node, &ledger);
        let output = node.output();
        assert!(
            !output.contains("panicked") && !output.contains("ERROR"),
            "{}",
            node.output_tail()
        );
    }
}

#[test]
fn a_node_killed_while_it_flushes_keeps_every_key_and_the_past() {
    killed_again_and_again(1);
}

#[test]
fn three_nodes_killed_while_they_flush_keep_every_key_and_the_past() {
    killed_again_and_again(3);
}
