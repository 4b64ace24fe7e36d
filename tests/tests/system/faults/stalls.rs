//! Three servers with links that stall. These links hold back the bytes of one direction, and deliver all of them later.
//! Leadership is transferred all the time, and each node has a client that reads and one that also writes.
//!
//! Random stalls rarely keep a message across several terms of the same leader. So each round of the nemesis has random
//! faults, and then [`Nemesis::answer_old_heartbeats`] with random roles.
//!
//! `FAULT_ROUNDS` sets the number of rounds, and `STALL_SEED` the first seed. A new cluster with the next seed follows
//! every three rounds, which limits the size of a history.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::Duration;

use bytes::Bytes;
use raftkv_harness::{Cluster, Deadline, HttpClient, Links, Status};
use raftkv_protocol::Condition;
use raftkv_tests::linearizability::{Action, ClientId, SharedRecorder};
use raftkv_tests::workload::{
    Ended, HttpInterface, Interface, Keys, Mix, Plan, Workload, assert_linearizable,
};
use serde_json::json;

use super::{PROGRESS_SECONDS, REQUEST_TIMEOUT, rounds};

const NODES: usize = 3;
const ROUNDS_PER_CLUSTER: usize = 3;

/// Number of random faults in a round.
const RANDOM_FAULTS: usize = 12;

/// Number of attempts at a schedule. One fails if the nodes hold an election of their own, as on a busy machine.
const ATTEMPTS: usize = 20;

/// Time limit for one step of a schedule. It exceeds the longest election timeout.
const STEP_SECONDS: u64 = 8;

/// Time for which the nemesis waits for the answer to a transfer, which a stalled link can hold back.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(200);

/// Three heartbeat intervals.
const HEARTBEATS: Duration = Duration::from_millis(150);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The nemesis follows the clients: a reader for each node, and then a writer for each.
const NEMESIS: ClientId = ClientId(6);

/// The client of one node, which the nemesis can pause.
struct Pausable {
    http: HttpInterface,
    only_reads: bool,
    is_paused: Arc<AtomicBool>,
}

impl Interface for Pausable {
    fn execute(&mut self, key: &Bytes, action: &Action) -> Ended {
        if self.is_paused.load(Ordering::Relaxed) || (self.only_reads && *action != Action::Get) {
            return Ended::Failed;
        }
        self.http.execute(key, action)
    }
}

fn http(cluster: &Cluster, node: usize, timeout: Duration) -> HttpClient {
    HttpClient::new(cluster.node(node).http_port(), timeout)
}

/// Sends a request of the nemesis, which becomes part of the history. `None`: it was not answered.
fn call(recorder: &SharedRecorder, http: HttpClient, action: &Action) -> Option<()> {
    let key = Bytes::from("key0");
    let id = recorder.invoke(NEMESIS, key.clone(), action.clone());
    match HttpInterface(http).execute(&key, action) {
        Ended::Answered(outcome) => {
            recorder.answered(id, outcome);
            return Some(());
        }
        Ended::Failed => recorder.failed(id),
        Ended::Unknown => {}
    }
    None
}

/// Waits for a step of a schedule; `None`: it has not happened in time.
fn step<T>(mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Deadline::seconds(STEP_SECONDS);
    while !deadline.has_passed() {
        match look() {
            Some(found) => return Some(found),
            None => sleep(POLL_INTERVAL),
        }
    }
    None
}

/// Causes the faults. Its sleeps are the durations of stalls.
struct Nemesis<'a> {
    cluster: &'a Cluster,
    recorder: Arc<SharedRecorder>,
    are_clients_paused: Arc<AtomicBool>,
    rng: fastrand::Rng,
}

impl Nemesis<'_> {
    fn status(&self, node: usize) -> Option<Status> {
        self.cluster.node(node).http().status().ok()
    }

    /// The term in which a node believes to lead.
    fn term_led_by(&self, node: usize) -> Option<u64> {
        let status = self.status(node)?;
        (status.role == "leader").then_some(status.term)
    }

    /// Returns the request for a transfer, which any thread can send. The status shows its outcome.
    fn transfer_request(&self, at: usize, to: usize) -> impl FnOnce() + Send + use<> {
        let http = http(self.cluster, at, TRANSFER_TIMEOUT);
        let body = json!({ "to": self.cluster.node(to).name() }).to_string();
        move || drop(http.post("/v1/members/transfer-leader", body.as_bytes()))
    }

    /// Transfers leadership, and returns the new term.
    fn transfer(&self, at: usize, to: usize) -> Option<u64> {
        step(|| {
            self.transfer_request(at, to)();
            self.term_led_by(to)
        })
    }

    fn heal(&self) {
        self.cluster.network().heal();
        self.are_clients_paused.store(false, Ordering::Relaxed);
    }

    /// Stalls and restores random links, with a transfer after each change.
    fn random_faults(&mut self) {
        let mut stalled = Vec::new();
        for _ in 0..RANDOM_FAULTS {
            let node = self.rng.usize(..NODES);
            if self.rng.usize(..3) < stalled.len() {
                let (from, to) = stalled.swap_remove(self.rng.usize(..stalled.len()));
                self.cluster.network().restore(from, to);
            } else {
                let link = (node, (node + self.rng.usize(1..NODES)) % NODES);
                self.cluster.network().cut(link.0, link.1);
                stalled.push(link);
            }
            let successor = self.rng.usize(..NODES);
            self.transfer_request(self.cluster.leader().unwrap_or(node), successor)();
            sleep(Duration::from_millis(self.rng.u64(..60)));
        }
        self.heal();
    }

    /// Lets a deposed leader receive answers to the heartbeats of its former term while a read waits. They must not
    /// confirm that read. `None`: the cluster has left the schedule.
    fn answer_old_heartbeats(&self, [leader, slow, rival]: [usize; NODES]) -> Option<()> {
        let network = self.cluster.network();
        self.transfer(step(|| self.cluster.leader().ok())?, rival)?;

        // The heartbeats of a whole term gather in the link to the slow node, until that node asks for votes.
        network.isolate(slow);
        self.transfer(rival, leader)?;
        step(|| self.status(slow).filter(|status| status.role == "candidate"))?;

        // The leader returns two terms later. Without clients, this term has fewer heartbeats than the former one.
        self.are_clients_paused.store(true, Ordering::Relaxed);
        self.transfer(leader, rival)?;
        let term = self.transfer(rival, leader)?;

        // The slow node learns the term from the rival, and then answers the old heartbeats into a stalled link.
        network.restore(slow, rival);
        network.restore(rival, slow);
        step(|| self.status(slow).filter(|status| status.term >= term))?;
        network.restore(leader, slow);
        let name = self.cluster.node(leader).name();
        step(|| self.status(slow)?.leader.filter(|known| known == name))?;
        network.cut(leader, slow);

        // The rival takes over and writes, but the leader hears nothing of it.
        network.cut(rival, leader);
        thread::spawn(self.transfer_request(leader, rival));
        step(|| self.term_led_by(rival))?;
        let put = Action::Put {
            value: Bytes::from(format!("nemesis-{term}")),
            condition: Condition::Always,
        };
        call(&self.recorder, http(self.cluster, rival, REQUEST_TIMEOUT), &put)?;

        // The answers arrive while a read waits at the leader.
        thread::scope(|scope| {
            let (recorder, http) = (&self.recorder, http(self.cluster, leader, REQUEST_TIMEOUT));
            scope.spawn(move || call(recorder, http, &Action::Get));
            sleep(HEARTBEATS);
            let is_unaware = self.term_led_by(leader) == Some(term);
            network.restore(slow, leader);
            sleep(HEARTBEATS);
            self.heal();
            is_unaware.then_some(())
        })
    }

    /// Tries the schedule until it has run to its end, with one of `leaders` as the deposed leader.
    fn complete_schedule(&mut self, leaders: &[usize]) {
        for attempt in 1..=ATTEMPTS {
            let (leader, turn) = (leaders[self.rng.usize(..leaders.len())], self.rng.usize(1..NODES));
            let roles = [leader, (leader + turn) % NODES, (leader + 2 * turn) % NODES];
            let outcome = self.answer_old_heartbeats(roles);
            self.heal();
            if outcome.is_some() {
                return println!(
                    "old heartbeats were answered at attempt {attempt}, with the roles {roles:?}"
                );
            }
        }
        panic!("the schedule has not run to its end in {ATTEMPTS} attempts");
    }
}

/// Runs the rounds, and checks each history. `start` starts the nodes of a cluster. Only `leaders` get the answers to
/// their old heartbeats on purpose.
pub(crate) fn stall_links(start: impl Fn(&mut Cluster), leaders: &[usize]) {
    let seed = std::env::var("STALL_SEED").ok();
    let seed: u64 = seed.map_or(1, |seed| seed.parse().expect("STALL_SEED is a number"));
    for (done, seed) in (0..rounds()).step_by(ROUNDS_PER_CLUSTER).zip(seed..) {
        println!("seed {seed}");
        let mut cluster = Cluster::prepare_with(NODES, Links::Proxied, &["--log-segment-mib=1"]);
        start(&mut cluster);
        cluster.wait_until_ready();
        run_rounds(&cluster, ROUNDS_PER_CLUSTER.min(rounds() - done), leaders, seed);
    }
}

fn run_rounds(cluster: &Cluster, rounds: usize, leaders: &[usize], seed: u64) {
    let mut nemesis = Nemesis {
        cluster,
        recorder: Arc::default(),
        are_clients_paused: Arc::default(),
        rng: fastrand::Rng::with_seed(seed),
    };
    let plan = Plan {
        clients: NEMESIS.0,
        keys: Keys::Shared(2),
        mix: Mix::EVERYTHING,
        value_bytes: 0,
        seed,
    };
    let load = Workload::resume(plan, nemesis.recorder.clone(), |client| {
        let number = client.0 as usize;
        vec![Box::new(Pausable {
            http: HttpInterface(http(cluster, number % NODES, REQUEST_TIMEOUT)),
            only_reads: number < NODES,
            is_paused: nemesis.are_clients_paused.clone(),
        })]
    });
    let wait_for_progress = || load.wait_for_answers(100, Deadline::seconds(PROGRESS_SECONDS));
    for _ in 0..rounds {
        let burst = load.burst();
        nemesis.random_faults();
        drop(burst);
        wait_for_progress();
        nemesis.complete_schedule(leaders);
        wait_for_progress();
    }
    let history = load.finish().history();
    println!("{} terms", nemesis.status(0).map_or(0, |status| status.term));
    assert_linearizable(&history);
    for reader in (0..NEMESIS.0).take(NODES) {
        let mut operations = history.operations().iter();
        assert!(
            operations.any(|it| it.client.0 == reader),
            "reader {reader} got no answer"
        );
    }
}

#[test]
fn stalled_links_and_transfers_leave_a_linearizable_history() {
    stall_links(Cluster::start_all, &[0, 1, 2]);
}
