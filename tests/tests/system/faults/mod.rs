//! Tests of real processes with real faults. Clients record their answers while nodes are killed, paused, and
//! separated from each other. Afterwards an order must explain all answers. The clients use the HTTP API, the
//! client library and the etcd API. Further etcd clients watch all keys and compact the history.
//!
//! Each scenario runs in both kinds of [`Setup`].
//!
//! `FAULT_ROUNDS` sets the number of faults of each kind per test (default 3).

mod catch_up;
mod distance;
mod gate;
mod giving_up;
mod hanging_syncs;
mod kill9;
mod partitions;
pub(crate) mod stalls;

use std::time::Duration;

use raftkv_harness::{Cluster, Deadline, Kvctl, Links, ok, wait_for};
use raftkv_tests::workload::{
    AnonymousClients, EtcdWatchers, Keys, Mix, Plan, Setup, Workload, assert_linearizable, interfaces,
};

/// Short timeout, so that clients of a paused node soon contact another one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const CLIENTS: u32 = 6;
const PROGRESS_SECONDS: u64 = 60;

fn rounds() -> usize {
    let rounds = std::env::var("FAULT_ROUNDS").ok();
    rounds.map_or(3, |rounds| rounds.parse().expect("FAULT_ROUNDS is a number"))
}

/// Cluster with proxies, under a mixed load on few keys.
struct Scene {
    cluster: Cluster,
    load: Workload,
    watchers: EtcdWatchers,
    anonymous: Option<AnonymousClients>,
}

impl Scene {
    fn start(setup: Setup, seed: u64) -> Scene {
        let (cluster, anonymous) = setup.start(Links::Proxied);
        let watchers = EtcdWatchers::start(&cluster).compacting_every(100);
        let plan = Plan {
            clients: CLIENTS,
            keys: Keys::Shared(4),
            mix: Mix::EVERYTHING,
            value_bytes: setup.value_bytes(),
            seed,
        };
        let load = Workload::start(plan, |client| interfaces(&cluster, client, REQUEST_TIMEOUT));
        let scene = Scene {
            cluster,
            load,
            watchers,
            anonymous,
        };
        scene.wait_for_progress();
        scene
    }

    /// Returns the leader, with the load at full speed for the fault that follows.
    #[track_caller]
    fn leader(&self) -> usize {
        let _burst = self.load.burst();
        self.cluster.wait_for_leader(Deadline::seconds(PROGRESS_SECONDS))
    }

    /// Waits until the cluster has answered another batch of requests.
    #[track_caller]
    fn wait_for_progress(&self) {
        self.load
            .wait_for_answers(200, Deadline::seconds(PROGRESS_SECONDS));
    }

    /// Waits until one of the nodes other than `node` leads.
    #[track_caller]
    fn wait_for_other_leader(&self, node: usize) {
        wait_for(
            "another leader",
            Deadline::seconds(PROGRESS_SECONDS),
            || match self.cluster.leader() {
                Ok(leader) if leader != node => Ok(()),
                Ok(_) => Err("still the same".to_owned()),
                Err(seen) => Err(seen),
            },
        );
    }

    /// Ends all faults, waits until the nodes agree, and checks the history.
    #[track_caller]
    fn end(mut self) {
        self.cluster.network().heal();
        self.cluster.start_all();
        self.wait_for_progress();
        let recorder = self.load.finish();
        self.cluster.wait_until_ready();
        self.cluster.wait_until_caught_up();
        let history = recorder.history();
        for client in 0..CLIENTS {
            let mut own = history
                .operations()
                .iter()
                .filter(|operation| operation.client.0 == client);
            assert!(
                own.any(|operation| operation.outcome().is_some()),
                "client {client} got no answer"
            );
        }
        assert_linearizable(&history);
        self.watchers.assert_consistent(&history);
        Setup::assert_held(&self.cluster, self.anonymous);
    }
}

fn killed_leaders_leave_a_linearizable_history(setup: Setup) {
    let mut scene = Scene::start(setup, 1);
    for _ in 0..rounds() {
        let leader = scene.leader();
        scene.cluster.node_mut(leader).kill9();
        scene.wait_for_other_leader(leader);
        scene.wait_for_progress();
        scene.cluster.start_all();
        scene.cluster.wait_until_ready();
    }
    scene.end();
}

fn paused_leaders_leave_a_linearizable_history(setup: Setup) {
    let scene = Scene::start(setup, 2);
    for _ in 0..rounds() {
        let leader = scene.leader();
        scene.cluster.node(leader).pause();
        scene.wait_for_other_leader(leader);
        scene.wait_for_progress();
        // The node resumes and still considers itself leader.
        scene.cluster.node(leader).resume();
        scene.wait_for_progress();
    }
    scene.end();
}

fn isolated_leaders_leave_a_linearizable_history(setup: Setup) {
    let scene = Scene::start(setup, 3);
    for _ in 0..rounds() {
        let leader = scene.leader();
        scene.cluster.network().isolate(leader);
        scene.wait_for_other_leader(leader);
        scene.wait_for_progress();
        scene.cluster.network().heal();
        scene.wait_for_progress();
    }
    scene.end();
}

fn leaders_that_can_not_be_heard_leave_a_linearizable_history(setup: Setup) {
    let scene = Scene::start(setup, 4);
    for _ in 0..rounds() {
        let leader = scene.leader();
        for other in (0..3).filter(|&node| node != leader) {
            scene.cluster.network().cut(leader, other);
        }
        scene.wait_for_other_leader(leader);
        scene.wait_for_progress();
        scene.cluster.network().heal();
        scene.wait_for_progress();
    }
    scene.end();
}

fn leaders_that_can_not_hear_leave_a_linearizable_history(setup: Setup) {
    let scene = Scene::start(setup, 5);
    for _ in 0..rounds() {
        let leader = scene.leader();
        for other in (0..3).filter(|&node| node != leader) {
            scene.cluster.network().cut(other, leader);
        }
        // The heartbeats of the leader keep arriving. Without replies it must step down automatically
        // (check-quorum).
        scene.wait_for_other_leader(leader);
        scene.wait_for_progress();
        scene.cluster.network().heal();
        scene.wait_for_progress();
    }
    scene.end();
}

fn node_that_only_the_leader_can_not_reach_does_not_stop_the_cluster(setup: Setup) {
    let scene = Scene::start(setup, 6);
    for _ in 0..rounds() {
        let leader = scene.leader();
        let other = (leader + 1) % 3;
        scene.cluster.network().cut(leader, other);
        scene.wait_for_progress();
        scene.cluster.network().heal();
        scene.wait_for_progress();
    }
    scene.end();
}

fn slow_and_reset_connections_leave_a_linearizable_history(setup: Setup) {
    let scene = Scene::start(setup, 7);
    let mut rng = fastrand::Rng::with_seed(7);
    for _ in 0..rounds() {
        for (from, to) in [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)] {
            scene
                .cluster
                .network()
                .delay(from, to, Duration::from_millis(rng.u64(0..60)));
        }
        scene.wait_for_progress();
        let (from, step) = (rng.usize(0..3), rng.usize(1..3));
        scene.cluster.network().reset(from, (from + step) % 3);
        scene.wait_for_progress();
        scene.cluster.network().heal();
    }
    scene.end();
}

fn mixed_faults_leave_a_linearizable_history(setup: Setup) {
    let mut scene = Scene::start(setup, 8);
    let mut rng = fastrand::Rng::with_seed(8);
    for _ in 0..2 * rounds() {
        let node = rng.usize(0..3);
        let other = (node + rng.usize(1..3)) % 3;
        match rng.u32(0..5) {
            0 => scene.cluster.node_mut(node).kill9(),
            1 => scene.cluster.network().isolate(node),
            2 => scene.cluster.network().cut(node, other),
            3 => scene
                .cluster
                .network()
                .delay(node, other, Duration::from_millis(rng.u64(1..400))),
            _ => {
                scene.cluster.node(node).pause();
                scene.wait_for_progress();
                scene.cluster.node(node).resume();
            }
        }
        scene.wait_for_progress();
        // At most one node is down at a time, so there is always a majority.
        scene.cluster.network().heal();
        scene.cluster.start_all();
        scene.cluster.wait_until_ready();
    }
    scene.end();
}

/// A node that misses the end of the log needs a snapshot, and so does a new one.
fn stopped_and_joining_nodes_leave_a_linearizable_history(setup: Setup) {
    let mut scene = Scene::start(setup, 9);
    for node in (0..3).cycle().take(rounds()) {
        scene.cluster.stop(node);
        for _ in 0..4 {
            scene.wait_for_progress();
        }
        scene.cluster.start_all();
        scene.cluster.wait_until_ready();
    }
    let new = scene.cluster.prepare_joining(0);
    if let Some(anonymous) = &mut scene.anonymous {
        anonymous.add(scene.cluster.node(new));
    }
    scene.cluster.start_node(new);
    let token = scene.cluster.token().map(|token| format!("--token={token}"));
    let add = ["member", "add", scene.cluster.node(new).name(), "--timeout=60s"];
    let add: Vec<&str> = add.into_iter().chain(token.as_deref()).collect();
    ok(Kvctl::new(&scene.cluster.native_ports()[..new]).run(&add));
    scene.end();
}

in_both_setups! {
    killed_leaders_leave_a_linearizable_history,
    paused_leaders_leave_a_linearizable_history,
    isolated_leaders_leave_a_linearizable_history,
    leaders_that_can_not_be_heard_leave_a_linearizable_history,
    leaders_that_can_not_hear_leave_a_linearizable_history,
    node_that_only_the_leader_can_not_reach_does_not_stop_the_cluster,
    slow_and_reset_connections_leave_a_linearizable_history,
    mixed_faults_leave_a_linearizable_history,
    stopped_and_joining_nodes_leave_a_linearizable_history,
}

/// Without this test, clients that can read nothing anyway would pass for refused ones.
#[test]
fn anonymous_clients_read_in_each_way_while_users_are_disabled() {
    let cluster = Cluster::start(1);
    assert_eq!(cluster.set(0, "key0", "open").status, 200);
    AnonymousClients::start(&cluster).assert_served();
}
