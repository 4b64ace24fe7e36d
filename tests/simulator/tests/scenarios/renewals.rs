//! Renewals of leases are answered from memory, and the log gets them later (R106).

use std::time::Duration;

use raftkv_protocol::{Answer, Command, Force, LeaseId, MemberCommand, Request};
use raftkv_replica::{Input, Token};

use super::steps::{Cluster, Moves, config, granted, lease, name, put, with_lease, write_request};

/// Longer than a round trip, and shorter than the time for which promises gather.
const AT_ONCE: Duration = Duration::from_millis(2);

const SECOND: Duration = Duration::from_secs(1);

/// Starts a node that knows the time of day, like the server.
fn start(cluster: &mut Cluster, machine: usize) {
    cluster.start(machine);
    let origin_us = 1 << 50;
    cluster.tell(machine, Input::WallClock { origin_us });
}

/// Like [`with_lease`], for any number of such nodes.
fn nodes_with_lease(nodes: usize, ttl_ms: u64) -> (Cluster, usize, LeaseId) {
    let all = Vec::from_iter(1..=nodes);
    let mut cluster = Cluster::new(all.iter().map(|number| config(*number, &all)).collect(), 1);
    (0..nodes).for_each(|machine| start(&mut cluster, machine));
    cluster.run_until("all are ready", Cluster::all_ready);
    let id = granted(&cluster.call(0, write_request(&Command::GrantLease { id: None, ttl_ms })));
    let leader = cluster.leader().unwrap();
    (cluster, leader, id)
}

fn renewal(id: LeaseId) -> Request {
    write_request(&Command::RenewLeases { ids: vec![id] })
}

fn is_renewed(cluster: &Cluster, token: Token) -> bool {
    let outcome = cluster.answer(token).map(|response| &response.outcome);
    matches!(outcome, Some(Ok(Answer::LeasesRenewed(times))) if times[0].is_some())
}

fn is_renewed_at_once(cluster: &mut Cluster, machine: usize, id: LeaseId) -> bool {
    let token = cluster.ask(machine, renewal(id));
    cluster.run_for(AT_ONCE);
    is_renewed(cluster, token)
}

/// The remaining time by the next leader, after the log has all renewals.
fn remaining_ms(cluster: &mut Cluster, id: LeaseId) -> u64 {
    cluster.run_until("a node leads", |cluster| cluster.leader().is_some());
    let leader = cluster.leader().unwrap();
    cluster.call(leader, put("k", "v")).outcome.unwrap();
    lease(cluster, leader, id).map_or(0, |lease| lease.remaining_ms)
}

#[test]
fn two_thousand_renewals_a_second_wait_for_no_sync_and_cause_few() {
    let (mut cluster, _, id) = with_lease(1, 600_000);
    cluster.syncs.clear();
    let mut streams = [None; 6];
    for number in 0..2_000 {
        let previous = streams[number % 6].replace(cluster.ask(number % 3, renewal(id)));
        assert!(previous.is_none_or(|previous| is_renewed(&cluster, previous)));
        cluster.run_for(Duration::from_micros(500));
    }
    assert_eq!(cluster.syncs.len(), 3);
    let max = cluster.syncs.values().max().unwrap();
    assert!(*max <= 60, "{:?}", cluster.syncs);
}

#[test]
fn a_lease_outlasts_a_stall_of_all_disks_and_then_ends() {
    let mut alone = Cluster::new(vec![config(1, &[])], 2);
    alone.start(0);
    alone.run_until("it is ready", Cluster::all_ready);
    for (mut cluster, nodes) in [(alone, 1), (Cluster::ready(2), 3)] {
        let id = granted(&cluster.call(
            0,
            write_request(&Command::GrantLease {
                id: None,
                ttl_ms: 5_000,
            }),
        ));
        (0..nodes).for_each(|machine| cluster.stall_disk(machine));
        cluster.ask(0, put("under", "way"));
        for second in 0..12 {
            cluster.run_for(SECOND);
            assert!(is_renewed_at_once(&mut cluster, second % nodes, id), "{second}");
            assert!(
                lease(&mut cluster, (second + 1) % nodes, id)
                    .unwrap()
                    .remaining_ms
                    > 4_900
            );
        }
        (0..nodes).for_each(|machine| cluster.resume_disk(machine));
        cluster.run_for(4 * SECOND);
        assert!((900..1_050).contains(&remaining_ms(&mut cluster, id)));
        cluster.run_for(SECOND * 11 / 10);
        assert_eq!(lease(&mut cluster, 0, id), None);
    }
}

#[test]
fn a_power_cut_forgets_no_renewal_and_prolongs_no_lease_by_more_than_a_minute() {
    let (mut cluster, leader, idle) = with_lease(3, 3_600_000);
    cluster.run_for(100 * SECOND);
    let id = granted(&cluster.call(
        0,
        write_request(&Command::GrantLease {
            id: None,
            ttl_ms: 600_000,
        }),
    ));
    (0..3).for_each(|machine| cluster.stall_disk(machine));
    cluster.run_for(30 * SECOND);
    assert!(is_renewed_at_once(&mut cluster, leader, id));
    assert!(
        !is_renewed_at_once(&mut cluster, leader, idle),
        "its last renewal is too old"
    );
    (0..3).for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.resume_disk(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    assert!(remaining_ms(&mut cluster, id) > 599_900);
    assert!(remaining_ms(&mut cluster, idle) <= 3_500_000);
}

#[test]
fn an_election_renews_only_the_leases_whose_renewals_the_log_lacks() {
    let (mut cluster, leader, id) = with_lease(4, 10_000);
    let other = granted(&cluster.call(
        0,
        write_request(&Command::GrantLease {
            id: None,
            ttl_ms: 10_000,
        }),
    ));
    assert!(is_renewed_at_once(&mut cluster, leader, other));
    cluster.run_for(6 * SECOND);
    assert!(is_renewed_at_once(&mut cluster, leader, id));
    cluster.kill(leader);
    assert!(remaining_ms(&mut cluster, id) > 9_900);
    assert!((3_900..4_600).contains(&remaining_ms(&mut cluster, other)));
}

#[test]
fn a_rolling_restart_and_later_elections_restart_no_lease() {
    let (mut cluster, _, id) = with_lease(8, 600_000);
    for machine in [0, 1, 2, 0, 1, 2] {
        cluster.run_for(5 * SECOND);
        cluster.kill(machine);
        cluster.run_until("a node leads", |cluster| cluster.leader().is_some());
        cluster.start(machine);
    }
    assert!((565_000..572_000).contains(&remaining_ms(&mut cluster, id)));
}

#[test]
fn restarted_followers_renew_a_lease_whose_renewal_no_log_has() {
    let (mut cluster, leader, id) = with_lease(9, 20_000);
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.run_for(10 * SECOND);
    assert!(is_renewed_at_once(&mut cluster, leader, id));
    for follower in followers {
        cluster.kill(follower);
        cluster.start(follower);
    }
    cluster.run_for(Duration::from_millis(10));
    cluster.kill(leader);
    assert!(remaining_ms(&mut cluster, id) > 19_900);
}

#[test]
fn the_log_answers_while_a_voter_is_silent() {
    let (mut cluster, leader, id) = with_lease(5, 10_000);
    cluster.isolate((leader + 1) % 3);
    let token = cluster.ask(leader, renewal(id));
    cluster.run_for(AT_ONCE);
    assert!(cluster.answer(token).is_none());
    cluster.run_for(Duration::from_millis(25));
    assert!(is_renewed(&cluster, token));
    // Later the leader no longer asks it.
    cluster.run_for(2 * SECOND);
    assert!(is_renewed_at_once(&mut cluster, leader, id));
}

#[test]
fn a_revoked_lease_is_not_renewed() {
    let (mut cluster, leader, id) = with_lease(6, 10_000);
    assert!(is_renewed_at_once(&mut cluster, leader, id));
    cluster
        .call(leader, write_request(&Command::RevokeLease { id }))
        .outcome
        .unwrap();
    let outcome = cluster.call(leader, renewal(id)).outcome;
    assert_eq!(outcome, Ok(Answer::LeasesRenewed(vec![None])));
}

#[test]
fn waiting_renewals_follow_the_leadership() {
    let (mut cluster, leader, id) = with_lease(7, 10_000);
    cluster.run_for(SECOND);
    let token = cluster.ask(leader, renewal(id));
    cluster.shut_down(leader);
    cluster.wait(token);
    assert!(is_renewed(&cluster, token));
    cluster.run_until("another node leads", |cluster| {
        cluster.leader().is_some_and(|next| next != leader)
    });
    assert!(remaining_ms(&mut cluster, id) > 9_950);
}

#[test]
fn a_lease_outlasts_disks_that_stall_in_any_order() {
    const STEP: Duration = Duration::from_millis(100);
    // The distances lie around the time after which a leader gives way, which is 12 steps.
    let cases = [(3, 2), (3, 3), (5, 3), (5, 5)]
        .into_iter()
        .flat_map(|(nodes, stalled)| {
            let firsts = (0..nodes).flat_map(|first| [0, 3, 11, 14].map(|distance| (first, distance)));
            firsts.map(move |(first, distance)| (nodes, stalled, first, distance))
        });
    for case @ (nodes, stalled, first, distance) in cases {
        let (mut cluster, leader, id) = nodes_with_lease(nodes, 2_000);
        // It ends after work counts as stuck.
        for step in 0..stalled * distance + 56 {
            for place in (0..stalled).filter(|place| place * distance == step) {
                cluster.stall_disk((leader + first + place) % nodes);
            }
            if step % 4 == 0 {
                cluster.ask(step % nodes, put("k", "v"));
            }
            let token = cluster.ask(step % nodes, renewal(id));
            cluster.run_for(STEP);
            assert!(
                is_renewed(&cluster, token),
                "no renewal in step {step} of {case:?}"
            );
        }
        let leader = cluster.leader().unwrap();
        assert!(
            lease(&mut cluster, leader, id).unwrap().remaining_ms > 1_800,
            "{case:?}"
        );
    }
}

#[test]
fn renewals_continue_after_a_failed_transfer() {
    let (mut cluster, leader, id) = with_lease(10, 10_000);
    (0..3).for_each(|machine| cluster.stall_disk(machine));
    cluster.ask(leader, put("under", "way"));
    assert!(is_renewed_at_once(&mut cluster, leader, id));
    let to = Some(name(cluster.follower() + 1));
    cluster.ask(leader, Request::Member(MemberCommand::TransferLeader { to }));
    let token = cluster.ask(leader, renewal(id));
    cluster.run_for(cluster.settings(leader).raft.election_timeout - AT_ONCE);
    assert!(cluster.answer(token).is_none(), "it waits for the transfer");
    cluster.run_for(3 * AT_ONCE);
    assert!(is_renewed(&cluster, token), "it waits for the disks");
}

#[test]
fn a_change_of_members_follows_the_promises() {
    // A forced change waits for no probe, so it finds the promise still in memory.
    for force in [Force::No, Force::Yes] {
        let (mut cluster, leader, id) = nodes_with_lease(5, 10_000);
        cluster.run_for(6 * SECOND);
        assert!(is_renewed_at_once(&mut cluster, leader, id));
        let name = name(cluster.follower() + 1);
        let removal = Request::Member(MemberCommand::Remove { name, force });
        cluster.call(leader, removal).outcome.unwrap();
        cluster.kill(leader);
        assert!(remaining_ms(&mut cluster, id) > 9_900, "the renewal is lost");
    }
}

#[test]
fn the_lease_of_a_dead_client_ends_in_a_series_of_restarts() {
    // The nodes, those that run, whether each of them stops gracefully in turn, and the time to live in seconds.
    for case @ (nodes, running, is_rolling, ttl) in [
        (1, 1, false, 6),
        (1, 1, false, 50),
        (3, 2, false, 6),
        (3, 3, true, 6),
    ] {
        let (mut cluster, _, id) = nodes_with_lease(nodes, 1_000 * ttl);
        (running..nodes).for_each(|machine| cluster.kill(machine));
        // A crash loses up to half a second of these two.
        for _ in 0..ttl * 2 / 3 + 2 {
            cluster.run_until("a node leads", |cluster| cluster.leader().is_some());
            cluster.run_for(2 * SECOND);
            let leader = cluster.leader().unwrap();
            let restarted = if is_rolling {
                vec![(leader + 1) % 3, (leader + 2) % 3, leader]
            } else {
                vec![leader]
            };
            for machine in restarted {
                if is_rolling {
                    cluster.shut_down(machine);
                    cluster.run_until("it has handed over", |cluster| {
                        !cluster.node(machine).is_handing_over()
                    });
                }
                cluster.kill(machine);
                start(&mut cluster, machine);
                cluster.run_until("it is ready", |cluster| {
                    cluster.node(machine).status(cluster.now).ready
                });
            }
        }
        assert_eq!(remaining_ms(&mut cluster, id), 0, "the lease lives in {case:?}");
    }
}

#[test]
fn a_prolonged_lease_gets_promises_only_after_a_renewal_in_the_log() {
    let (mut cluster, _, id) = nodes_with_lease(1, 10_000);
    let restart = |cluster: &mut Cluster| {
        cluster.kill(0);
        cluster.resume_disk(0);
        start(cluster, 0);
        cluster.run_until("it leads", |cluster| cluster.leader().is_some());
    };
    let is_promised = |cluster: &mut Cluster| {
        cluster.stall_disk(0);
        let token = cluster.ask(0, renewal(id));
        is_renewed(cluster, token)
    };
    cluster.run_for(SECOND);
    restart(&mut cluster);
    cluster.run_until("it has applied its log", |cluster| {
        let node = cluster.node(0);
        let raft = node.raft().unwrap();
        node.store().unwrap().applied() == Some(raft.commit())
    });
    assert!(
        !is_promised(&mut cluster),
        "it is promised before the mark is applied"
    );
    restart(&mut cluster);
    cluster.run_for(3 * SECOND);
    assert!(!is_promised(&mut cluster), "it is promised with its mark");
    cluster.resume_disk(0);
    cluster.run_for(3 * SECOND);
    assert!(is_promised(&mut cluster));
    restart(&mut cluster);
    assert!(remaining_ms(&mut cluster, id) > 9_900);
}
