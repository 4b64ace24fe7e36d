//! The searches. Each is exhaustive within its bounds, and stresses another part of the rules, because all parts together
//! have too many states. `docs/start/testing.md` states the bounds and the sum of the states.

use stateright::{Checker, HasDiscoveries, Model};

use crate::NodeId::{A, B, C};
use crate::{Bounds, Bug, LEASE_LASTS, NOT_MODELLED, NodeId, NodeSet, ONE_PROLONGATION, Renewals};

/// The bounds from which the searches depart. The lease can get a promise after one step, and end too early after two.
fn voters(ids: &[NodeId]) -> Bounds {
    let voters = NodeSet::of(ids);
    Bounds {
        voters,
        final_voters: voters,
        ttl_steps: 2,
        steps: 2,
        elections: 1,
        restarts: 1,
        records: 0,
        uncommitted: 2,
    }
}

fn change(from: &[NodeId], to: &[NodeId]) -> Bounds {
    Bounds {
        final_voters: NodeSet::of(to),
        ..voters(from)
    }
}

fn crash_loop() -> Bounds {
    Bounds {
        steps: 3,
        elections: 3,
        restarts: 3,
        ..voters(&[A])
    }
}

fn long_lease() -> Bounds {
    Bounds {
        ttl_steps: 3,
        steps: 3,
        ..voters(&[A, B])
    }
}

/// Searches breadth first, so that a trace is short, until a property is broken or no state is left.
fn search(bounds: Bounds, bug: Option<Bug>) -> impl Checker<Renewals> {
    Renewals { bounds, bug }
        .checker()
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join()
}

/// Checks that no state breaks a property, and that all expected situations occur.
fn check(bounds: Bounds) {
    let checker = search(bounds, None);
    println!("{} states with {bounds:?}", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn three_voters() {
    check(voters(&[A, B, C]));
}

#[test]
fn two_elections_and_two_restarts() {
    check(Bounds {
        elections: 2,
        restarts: 2,
        ..voters(&[A, B])
    });
}

#[test]
fn a_single_voter_in_a_crash_loop() {
    check(crash_loop());
}

/// With a third step, a promise can rest on an earlier one that is not committed.
#[test]
fn a_chain_of_promises() {
    check(Bounds {
        steps: 3,
        ..voters(&[A, B])
    });
}

#[test]
fn a_lease_that_outlasts_the_reach_of_a_promise() {
    check(long_lease());
}

#[test]
fn a_record_at_any_time() {
    check(Bounds {
        records: 1,
        uncommitted: 3,
        ..voters(&[A, B])
    });
}

#[test]
fn a_voter_is_added() {
    check(change(&[A], &[A, B]));
}

#[test]
fn a_voter_is_removed() {
    check(Bounds {
        restarts: 0,
        ..change(&[A, B, C], &[A, B])
    });
}

#[test]
fn the_leader_is_replaced() {
    check(change(&[A, B], &[B, C]));
}

/// Each bug, with the property that it breaks. The searches above pass with the same or wider bounds.
fn bugs() -> [(Bug, Bounds, &'static str); 14] {
    let (two, three, replacement) = (voters(&[A, B]), voters(&[A, B, C]), change(&[A, B], &[B, C]));
    [
        (Bug::NewLeaderForgetsPromises, two, LEASE_LASTS),
        (Bug::RestartedLeaderTrustsItsLog, two, LEASE_LASTS),
        (Bug::ForgottenPromisesTakenForKept, two, LEASE_LASTS),
        (Bug::RenewalAnsweredBeforeAllVotersKnow, three, LEASE_LASTS),
        (Bug::EntriesOvertakePromises, two, LEASE_LASTS),
        (Bug::PromisesStampedAfterAPause, two, LEASE_LASTS),
        (Bug::TakeoverKeepsTheTimeSinceTheLastEntry, two, LEASE_LASTS),
        (Bug::PromiseBeyondTheReachOfARestart, long_lease(), LEASE_LASTS),
        (Bug::ConfigurationDropsPromises, replacement, LEASE_LASTS),
        (Bug::EachRestartProlongsALease, crash_loop(), ONE_PROLONGATION),
        (Bug::ProlongedLeasePromised, crash_loop(), LEASE_LASTS),
        (Bug::PromiseBeforeTheMarkIsApplied, crash_loop(), LEASE_LASTS),
        (Bug::DeposedLeaderIsFollowed, two, LEASE_LASTS),
        (Bug::PromiseDuringAChangeOfMembers, replacement, LEASE_LASTS),
    ]
}

#[test]
fn the_checker_finds_each_bug() {
    for (bug, bounds, property) in bugs() {
        let trace = search(bounds, Some(bug)).discovery(property);
        let trace = trace.unwrap_or_else(|| panic!("{bug:?} does not break \"{property}\""));
        println!("{bug:?}: {:?}", trace.into_actions());
    }
}

#[test]
fn each_planted_bug_of_these_rules_has_a_switch_or_a_reason() {
    // The list of the server has the name of a bug on one line, and its description with the rule on the next.
    let list = include_str!("../../../server/replica/src/planted.rs");
    let planted = Vec::from_iter(
        list.lines()
            .zip(list.lines().skip(1))
            .filter(|(_, description)| description.contains("R106") || description.contains("R146"))
            .map(|(name, _)| name.trim_matches([' ', '"', ','])),
    );
    assert!(!planted.is_empty(), "the list has another form now");
    for name in planted {
        let is_switch = |bug: Bug| format!("{bug:?}").to_lowercase() == name.replace('_', "");
        let has_switch = bugs().into_iter().any(|(bug, ..)| is_switch(bug));
        let has_reason = NOT_MODELLED.iter().any(|(other, _)| *other == name);
        assert!(
            has_switch != has_reason,
            "{name} needs either a switch or a reason"
        );
    }
}
