//! The smaller world of the simulator. `SIM_SEEDS` makes its search longer too.

use raftkv_simulator::simulation::{Options, run_founding};

#[test]
fn the_same_seed_gives_the_same_trace() {
    let run = || run_founding(4, Options::default()).expect("this seed has such a world");
    assert_eq!(run(), run());
}

#[test]
#[cfg_attr(
    not(debug_assertions),
    ignore = "a release build with the server has no planted bugs"
)]
fn the_search_finds_each_planted_bug_by_its_own_check() {
    for (name, what) in [
        ("founded_beside_known_members", "calls it"),
        ("founded_beside_known_members", "is in its former directory"),
        ("second_cluster_of_several_serves_on", "accepts writes beside"),
        ("copy_inferred_from_announcements", "is no voter"),
        ("copy_ignores_its_original", "has run beside its original"),
        ("copy_forgotten_by_the_members", "has run beside its original"),
        ("commit_beyond_the_log_ignored", "keeps its identity"),
    ] {
        let mutant = Some(name);
        let runs = (0..2000).filter_map(|seed| run_founding(seed, Options { mutant, trace: None }));
        let mut violations = runs.flat_map(|run| run.violations);
        assert!(
            violations.any(|found| found.what.contains(what)),
            "{name} survived"
        );
    }
}
