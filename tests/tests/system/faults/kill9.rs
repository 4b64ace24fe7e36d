//! Tests of `kill -9` under load: no acknowledged write is ever lost.
//!
//! Each scenario runs in both kinds of [`Setup`].
//!
//! `KILL_ROUNDS` sets the number of rounds per test (default 3; the long test uses 20).

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raftkv_client::Client;
use raftkv_harness::{Cluster, Deadline, Links, Node, wait_for};
use raftkv_tests::linearizability::SharedRecorder;
use raftkv_tests::pace::Pace;
use raftkv_tests::workload::{
    AcknowledgedPut, Compactor, Keys, Mix, Plan, Setup, Workload, acknowledged_puts, assert_linearizable,
    client, interfaces,
};
use serde_json::Value;
use tokio::task::JoinSet;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const PROGRESS_SECONDS: u64 = 60;
const WRITERS: u32 = 8;

fn rounds() -> u64 {
    let rounds = std::env::var("KILL_ROUNDS").ok();
    rounds.map_or(3, |rounds| rounds.parse().expect("KILL_ROUNDS is a number"))
}

fn compactor(setup: Setup, cluster: &Cluster) -> Option<Compactor> {
    (setup == Setup::Secured).then(|| Compactor::start(cluster, 50))
}

fn writers(cluster: &Cluster, setup: Setup, round: u64, recorder: Arc<SharedRecorder>) -> Workload {
    let plan = Plan {
        clients: WRITERS,
        keys: Keys::OwnEach,
        mix: Mix::PUTS,
        // All values stay, and each node returns them several times.
        value_bytes: setup.value_bytes() / 4,
        seed: round,
    };
    Workload::resume(plan, recorder, |client| {
        interfaces(cluster, client, REQUEST_TIMEOUT)
    })
}

/// Reads acknowledged writes back from this node: all of them in listings, and a sample one by one.
#[track_caller]
fn assert_nothing_missing(node: &Node, puts: &[AcknowledgedPut]) {
    assert!(!puts.is_empty(), "a load without writes tests nothing");
    let list = |writer| {
        let listing = node.http().get_path(&format!("/v1/kv?prefix=key{writer}-"));
        let mut body = listing.expect("an answer").body;
        serde_json::from_value::<Vec<Value>>(body["kvs"].take()).expect("a listing")
    };
    let records = Vec::from_iter((0..WRITERS).flat_map(list));
    let records = HashMap::<_, _>::from_iter(records.iter().map(|record| (record["key"].as_str(), record)));
    for (number, put) in puts.iter().enumerate() {
        let text = |bytes| Some(std::str::from_utf8(bytes).expect("keys and values are text"));
        let expected = (text(&put.value), Some(put.revision.0));
        let listed = records.get(&text(&put.key));
        let listed = listed.map(|record| (record["value"].as_str(), record["mod_revision"].as_u64()));
        assert_eq!(listed, Some(expected), "{} lost {put:?}", node.name());
        if number % 50 == 0 {
            let got = node.http().get(&put.key).expect("an answer");
            assert_eq!((got.body["value"].as_str(), got.revision()), expected, "{got:?}");
        }
    }
    println!(
        "{}: all {} acknowledged writes are present",
        node.name(),
        puts.len()
    );
}

fn killed_leader_under_load_costs_no_acknowledged_write(setup: Setup) {
    let (mut cluster, anonymous) = setup.start(Links::Direct);
    let compactor = compactor(setup, &cluster);
    let recorder: Arc<SharedRecorder> = Arc::default();
    let mut checked = 0;
    for round in 0..rounds() {
        let load = writers(&cluster, setup, round, Arc::clone(&recorder));
        let burst = load.burst();
        load.wait_for_answers(1000, Deadline::seconds(PROGRESS_SECONDS));
        let killed = cluster.wait_for_leader(Deadline::seconds(PROGRESS_SECONDS));
        cluster.node_mut(killed).kill9();
        drop(burst);
        let leader = wait_for("a new leader", Deadline::seconds(PROGRESS_SECONDS), || {
            cluster.leader().and_then(|leader| {
                if leader == killed {
                    Err("the old leader".into())
                } else {
                    Ok(leader)
                }
            })
        });
        load.wait_for_answers(300, Deadline::seconds(PROGRESS_SECONDS));
        let puts = acknowledged_puts(&load.finish().history());
        for survivor in (0..3).filter(|&node| node != killed) {
            assert_nothing_missing(cluster.node(survivor), &puts[checked..]);
        }
        cluster.node_mut(killed).start();
        cluster.wait_until_ready();
        cluster.wait_until_caught_up();
        assert_nothing_missing(cluster.node(killed), &puts[checked..]);
        checked = puts.len();
        println!(
            "round {round}: {} was killed, {} took over",
            cluster.node(killed).name(),
            cluster.node(leader).name()
        );
    }
    for node in cluster.nodes() {
        assert_nothing_missing(node, &acknowledged_puts(&recorder.history()));
    }
    assert_linearizable(&recorder.history());
    compactor.map(Compactor::finish);
    Setup::assert_held(&cluster, anonymous);
}

fn killing_all_nodes_at_once_under_load_costs_no_acknowledged_write(setup: Setup) {
    let (mut cluster, anonymous) = setup.start(Links::Direct);
    let compactor = compactor(setup, &cluster);
    let recorder: Arc<SharedRecorder> = Arc::default();
    let mut checked = 0;
    for round in 0..rounds() {
        let load = writers(&cluster, setup, round, Arc::clone(&recorder));
        load.wait_for_answers(1000, Deadline::seconds(PROGRESS_SECONDS));
        cluster.kill9_all();
        let puts = acknowledged_puts(&load.finish().history());
        cluster.start_all();
        cluster.wait_until_ready();
        cluster.wait_until_caught_up();
        for node in cluster.nodes() {
            assert_nothing_missing(node, &puts[checked..]);
        }
        checked = puts.len();
        println!("round {round}: all nodes were killed and restarted");
    }
    for node in cluster.nodes() {
        assert_nothing_missing(node, &acknowledged_puts(&recorder.history()));
    }
    assert_linearizable(&recorder.history());
    compactor.map(Compactor::finish);
    Setup::assert_held(&cluster, anonymous);
}

/// Number of tasks that add to one key.
const TASKS: u32 = 16;

/// Adds 1 to one key from many tasks until it is stopped, and returns the answers in ascending order.
fn count_up(client: &Client, is_over: &Arc<AtomicBool>, pace: &Arc<Pace>) -> Vec<i64> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let mut tasks = JoinSet::new();
        for _ in 0..TASKS {
            let (client, is_over, pace) = (client.clone(), Arc::clone(is_over), Arc::clone(pace));
            tasks.spawn(async move {
                let mut sums = Vec::new();
                while !is_over.load(Ordering::Relaxed) {
                    let sum = client.increment("counter", 1).await;
                    sums.push(sum.expect("the client retries until it gets an answer"));
                    pace.count();
                    pace.rest().await;
                }
                sums
            });
        }
        let mut all = tasks.join_all().await.concat();
        all.sort_unstable();
        all
    })
}

fn each_increment_of_a_client_as_it_comes_is_applied_once_though_leaders_are_killed(setup: Setup) {
    let (mut cluster, anonymous) = setup.start(Links::Direct);
    let client = client(
        &cluster.native_ports(),
        Duration::from_secs(PROGRESS_SECONDS),
        cluster.token(),
    );
    let (is_over, pace) = (Arc::<AtomicBool>::default(), Arc::new(Pace::new(TASKS)));
    let load = std::thread::spawn({
        let (is_over, pace) = (Arc::clone(&is_over), Arc::clone(&pace));
        move || count_up(&client, &is_over, &pace)
    });
    let wait_for_answers = |more| pace.wait_for_answers(more, Deadline::seconds(PROGRESS_SECONDS));
    for _ in 0..rounds() {
        let burst = pace.burst();
        wait_for_answers(500);
        let leader = cluster.wait_for_leader(Deadline::seconds(PROGRESS_SECONDS));
        cluster.node_mut(leader).kill9();
        drop(burst);
        wait_for_answers(300);
        cluster.node_mut(leader).start();
        cluster.wait_until_ready();
    }
    is_over.store(true, Ordering::Relaxed);
    let sums = load.join().expect("the load does not panic");
    // Each increment was applied once, and its answer is the result at that time.
    let expected: Vec<i64> = (1..=sums.len() as i64).collect();
    assert_eq!(sums, expected);
    println!("{} increments, each applied once", sums.len());
    if let Some(anonymous) = anonymous {
        anonymous.assert_refused();
    }
}

in_both_setups! {
    killed_leader_under_load_costs_no_acknowledged_write,
    killing_all_nodes_at_once_under_load_costs_no_acknowledged_write,
    each_increment_of_a_client_as_it_comes_is_applied_once_though_leaders_are_killed,
}
