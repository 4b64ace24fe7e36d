//! Floods under the simulator (I40).

use raftkv_simulator::simulation::{Options, Scenario, run};

/// Seeds with a flood and no faults. The followers of the second are slower than their leader.
const EVEN: u64 = 27;
const SLOW_FOLLOWERS: u64 = 59;

#[test]
#[cfg_attr(
    not(debug_assertions),
    ignore = "a release build with the server has no planted bugs"
)]
fn a_flood_is_contained_and_each_planted_bug_lets_it_through() {
    for (seed, mutant) in [
        (EVEN, None),
        (SLOW_FOLLOWERS, None),
        (EVEN, Some("ranges_cost_nothing")),
        (EVEN, Some("largest_share_admitted_first")),
        (EVEN, Some("excess_writes_never_refused")),
        (SLOW_FOLLOWERS, Some("backlog_of_follower_ignored")),
    ] {
        let outcome = run(&Scenario::from_seed(seed), Options { mutant, trace: None });
        let expected = mutant.map(|_| "I40");
        assert_eq!(outcome.broken(), expected, "{mutant:?}: {:?}", outcome.violations);
    }
}
