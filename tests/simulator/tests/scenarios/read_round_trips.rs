//! Latency and messages of linearizable reads under load, in virtual time.

use std::time::Duration;

use raftkv_protocol::Consistency;
use raftkv_raft::Time;
use raftkv_replica::{ReplicaSettings, Token};

use super::steps::{Cluster, add_held, config, found, get, is_ready, joiner, name, put};

const ROUND_TRIP: Duration = Duration::from_millis(30);

/// A ready cluster. With `has_learner`, its last machine is a learner.
fn cluster_of(voters: usize, has_learner: bool) -> Cluster {
    let listed: Vec<usize> = (1..=voters).collect();
    let settings = listed.iter().map(|number| config(*number, &listed));
    let settings = settings.chain(has_learner.then(|| joiner(voters + 1, 1)));
    let roomy = |settings| ReplicaSettings {
        max_pending_requests: 1000,
        ..settings
    };
    let mut cluster = Cluster::new(settings.map(roomy).collect(), 1);
    (0..voters).for_each(|machine| cluster.start(machine));
    cluster.run_until("the voters are ready", |cluster| {
        (0..voters).all(|machine| is_ready(cluster, machine))
    });
    if has_learner {
        cluster.start(voters);
        cluster.run_for(Duration::from_secs(1));
        assert!(cluster.call(0, add_held(name(voters + 1))).outcome.is_ok());
        cluster.run_until("the learner is ready", Cluster::all_ready);
    }
    cluster
}

/// Moves the nodes apart, and lets each of them notice that.
fn spread(cluster: &mut Cluster, machines: usize) {
    cluster.set_delays(|_, _| ROUND_TRIP / 2);
    cluster.run_for(Duration::from_secs(1));
    for machine in (0..machines).chain(0..machines) {
        assert!(
            cluster
                .call(machine, get("k", Consistency::Linearizable))
                .outcome
                .is_ok()
        );
    }
}

/// Runs callers that each send a get, wait for its answer, and pause for a random time. They take the machines in
/// turn. Returns the latencies.
fn load(cluster: &mut Cluster, machines: &[usize], callers: usize, duration: Duration) -> Vec<Duration> {
    let mut rng = fastrand::Rng::with_seed(1);
    let step = duration / 1000;
    // The time of the next get, or of the one in progress.
    let mut callers: Vec<(Time, Option<Token>)> = vec![(cluster.now, None); callers];
    let mut latencies = Vec::new();
    for _ in 0..1000 {
        let now = cluster.now;
        for ((start, token), machine) in callers.iter_mut().zip(machines.iter().cycle()) {
            if token.is_none() && *start <= now {
                (*start, *token) = (
                    now,
                    Some(cluster.ask(*machine, get("k", Consistency::Linearizable))),
                );
            } else if let Some(answer) = token.and_then(|token| cluster.answer(token)) {
                assert!(answer.outcome.is_ok(), "{answer:?}");
                latencies.push(now.since(*start));
                (*start, *token) = (now.after(step * rng.u32(..40)), None);
            }
        }
        cluster.run_for(step);
    }
    latencies
}

fn assert_one_round_trip(cluster: &mut Cluster, machines: &[usize], what: &str) {
    let latencies = load(cluster, machines, 64, ROUND_TRIP * 8);
    let trips = |latency: &Duration| latency.div_duration_f64(ROUND_TRIP);
    let mean = latencies.iter().map(trips).sum::<f64>() / latencies.len() as f64;
    let max = trips(latencies.iter().max().unwrap());
    println!("{what}: {mean:.2} round trips on average, at most {max:.2}");
    assert!(
        latencies.len() >= 64 && mean < 1.15 && max < 1.3,
        "{what}: {mean:.2}, at most {max:.2}"
    );
    cluster.run_for(ROUND_TRIP * 4);
}

#[test]
fn a_read_at_the_leader_takes_one_round_trip_under_load() {
    for voters in [3, 5] {
        let mut cluster = cluster_of(voters, false);
        spread(&mut cluster, voters);
        let leader = cluster.leader().unwrap();
        assert_one_round_trip(&mut cluster, &[leader], &format!("leader of {voters}"));
    }
}

#[test]
fn a_read_at_a_follower_takes_one_round_trip_under_load() {
    for voters in [3, 5] {
        let mut cluster = cluster_of(voters, false);
        spread(&mut cluster, voters);
        let follower = cluster.follower();
        assert_one_round_trip(&mut cluster, &[follower], &format!("follower of {voters}"));
        let all: Vec<usize> = (0..voters).collect();
        assert_one_round_trip(&mut cluster, &all, &format!("all {voters}"));
    }
}

#[test]
fn a_read_at_a_learner_takes_one_round_trip_under_load() {
    let mut cluster = cluster_of(3, true);
    spread(&mut cluster, 4);
    assert_one_round_trip(&mut cluster, &[3], "learner");
}

#[test]
fn near_nodes_confirm_one_batch_at_a_time() {
    let duration = Duration::from_millis(20);
    // A message takes 200 µs here. A round has two messages for each other voter, and a request has an answer.
    for (voters, at_leader, messages_per_batch, batch_us) in [
        (3, true, 4, 400),
        (3, false, 2, 400),
        (5, true, 8, 400),
        (5, false, 10, 800),
    ] {
        let mut cluster = cluster_of(voters, false);
        let machine = if at_leader {
            cluster.leader().unwrap()
        } else {
            cluster.follower()
        };
        cluster.senders.clear();
        let reads = load(&mut cluster, &[machine], 64, duration).len();
        let (messages, batches) = (cluster.senders.len(), 20_000 / batch_us);
        assert!(reads > 10 * batches, "{reads} reads");
        assert!(
            messages <= (batches + 4) * messages_per_batch,
            "{messages} messages of {voters} voters, reads at the leader: {at_leader}"
        );
    }
}

#[test]
fn a_follower_without_answers_keeps_at_most_16_batches_in_flight() {
    let mut cluster = cluster_of(3, false);
    spread(&mut cluster, 3);
    let follower = cluster.follower();
    cluster.isolate(follower);
    // Heartbeats that are on their way are still answered.
    cluster.run_for(ROUND_TRIP);
    cluster.senders.clear();
    for _ in 0..90 {
        cluster.ask(follower, get("k", Consistency::Linearizable));
        cluster.run_for(Duration::from_millis(1));
    }
    let requests = cluster.senders.iter().filter(|sender| **sender == follower);
    assert_eq!(requests.count(), 16);
}

#[test]
fn a_read_is_not_confirmed_by_a_batch_that_left_before_it() {
    let mut cluster = cluster_of(3, false);
    spread(&mut cluster, 3);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    assert!(cluster.call(leader, put("k", "old")).outcome.is_ok());
    let write = cluster.ask(leader, put("k", "new"));
    // The leader answers this request before the write is committed, and the answer arrives after that.
    cluster.run_for(ROUND_TRIP / 3);
    let first = cluster.ask(follower, get("k", Consistency::Linearizable));
    assert!(cluster.wait(write).outcome.is_ok());
    assert!(cluster.answer(first).is_none());
    let second = cluster.call(follower, get("k", Consistency::Linearizable));
    assert_eq!(found(&second).map(|record| &*record.value), Some(&b"new"[..]));
}
