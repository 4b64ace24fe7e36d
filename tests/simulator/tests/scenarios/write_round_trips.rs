//! The number of round trips, messages and syncs of writes between distant nodes.

use std::time::Duration;

use raftkv_raft::Time;

use super::steps::{Cluster, Moves, put};

const ROUND_TRIP: Duration = Duration::from_millis(30);
const SYNC: Duration = Duration::from_millis(2);

/// Callers at one machine, each of which makes a number of puts.
#[derive(Clone, Copy)]
struct Load {
    callers: usize,
    puts: usize,
    /// The pause before each put is a random time up to this one.
    longest_pause_us: u64,
}

const WITH_PAUSES: Load = Load {
    callers: 64,
    puts: 4,
    longest_pause_us: 200_000,
};

/// Returns the longest time of a put.
fn slowest_put(cluster: &mut Cluster, machine: usize, load: Load) -> Duration {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut paused = |now: Time| Time(now.0 + rng.u64(..=load.longest_pause_us));
    let first = |_| (paused(cluster.now), load.puts);
    let mut pausing: Vec<_> = (0..load.callers).map(first).collect();
    let (mut waiting, mut slowest) = (Vec::new(), Duration::ZERO);
    while !pausing.is_empty() || !waiting.is_empty() {
        cluster.step(pausing.iter().map(|(due, _)| *due).min().unwrap_or(Time::NEVER));
        let now = cluster.now;
        waiting.retain(|(token, asked, left)| {
            let Some(response) = cluster.answer(*token) else {
                return true;
            };
            assert!(response.outcome.is_ok(), "{response:?}");
            slowest = slowest.max(now.since(*asked));
            pausing.extend((*left > 0).then(|| (paused(now), *left)));
            false
        });
        for (_, left) in pausing.extract_if(.., |(due, _)| *due <= now) {
            let token = cluster.ask(machine, put("k", "v"));
            waiting.push((token, now, left - 1));
        }
    }
    slowest
}

/// A cluster with equal distances, its leader and a follower.
fn three_zones(round_trip: Duration) -> (Cluster, usize, usize) {
    let mut cluster = Cluster::ready(1);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.set_sync_time(SYNC);
    cluster.set_delays(|_, _| round_trip / 2);
    cluster.senders.clear();
    cluster.syncs.clear();
    (cluster, leader, follower)
}

#[track_caller]
fn assert_round_trips(took: Duration, round_trips: u32) {
    // A write can wait for the sync in progress before its own.
    let limit = ROUND_TRIP * round_trips + SYNC * 2;
    assert!(took <= limit, "{took:?}, expected at most {limit:?}");
}

#[test]
fn a_put_takes_one_round_trip_at_the_leader_and_two_at_a_follower() {
    let (mut cluster, leader, follower) = three_zones(ROUND_TRIP);
    assert_round_trips(slowest_put(&mut cluster, leader, WITH_PAUSES), 1);
    assert_round_trips(slowest_put(&mut cluster, follower, WITH_PAUSES), 2);
}

#[test]
fn a_burst_of_puts_does_not_wait_for_the_acknowledgement_of_its_first_ones() {
    let (mut cluster, leader, follower) = three_zones(ROUND_TRIP);
    let burst = Load {
        callers: 99,
        puts: 1,
        longest_pause_us: 10_000,
    };
    assert_round_trips(slowest_put(&mut cluster, leader, burst), 1);
    assert_round_trips(slowest_put(&mut cluster, follower, burst), 2);
}

#[test]
fn a_put_at_a_far_follower_takes_one_round_trip_if_a_majority_is_near_the_leader() {
    let (mut cluster, _, far) = three_zones(Duration::ZERO);
    cluster.set_delays(|from, to| match [from, to].contains(&far) {
        true => ROUND_TRIP / 2,
        false => Duration::ZERO,
    });
    assert_round_trips(slowest_put(&mut cluster, far, WITH_PAUSES), 1);
}

#[test]
fn callers_without_pauses_in_one_zone_share_their_syncs_and_cause_few_messages() {
    let saturating = Load {
        callers: 64,
        puts: 8,
        longest_pause_us: 100,
    };
    // The script sends each put in its own append, which both followers acknowledge.
    for (is_at_leader, max_messages) in [(true, 4.1), (false, 10.1)] {
        let (mut cluster, leader, follower) = three_zones(Duration::from_micros(400));
        slowest_put(
            &mut cluster,
            if is_at_leader { leader } else { follower },
            saturating,
        );
        let (messages, syncs) = (
            cluster.senders.len() as u32,
            cluster.syncs.values().sum::<usize>(),
        );
        assert!(f64::from(messages) / 512.0 <= max_messages, "{messages} messages");
        assert!(syncs <= 48, "{syncs} syncs");
    }
}
