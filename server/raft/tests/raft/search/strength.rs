//! Tests of the searches: they must find the planted bugs, and reach the marked situations.

use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::path::Path;

use raftkv_raft::simulation::{names_in_sources, set_mutant, take_marks};

use super::{exhaustive, random, scenarios};

/// Number of runs within which the random search finds each planted bug, and reaches each mark.
const RUNS: u64 = 30_000;

/// The planted bug that changes no answer, so no search can find it. Joint consensus is safe without this part of
/// R57: two configurations that follow the same committed one both need its majority.
const HARMLESS: &str = "X15_change_before_own_term_commit";

/// Marks that no run reaches.
const NOT_REACHED: &[&str] = &[
    // Caused only by faulty peers.
    "ack beyond the log dropped",
    "early hand-over ignored",
    "malformed append dropped",
    "message for another node or garbage dropped",
    "snapshot refused as garbage",
    // A target whose log is complete knows that it votes.
    "hand-over to a node that does not vote ignored",
];

#[test]
#[ignore = "a blind search over thousands of seeds"]
fn the_random_search_finds_every_planted_bug() {
    let mut survivors = Vec::new();
    let names = names_in_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), "mutant").unwrap();
    for name in names.into_iter().filter(|name| name != HARMLESS) {
        let name: &str = name.leak();
        set_mutant(Some(name));
        match (0..RUNS).find(|seed| catch_unwind(|| random::run(*seed, false)).is_err()) {
            Some(seed) => println!("{name} is found by seed {seed}"),
            None => survivors.push(name),
        }
    }
    assert!(survivors.is_empty(), "{survivors:?} survive {RUNS} runs");
}

#[test]
fn the_exhaustive_search_finds_a_planted_bug_of_each_subject() {
    for name in [
        "X04_log_check_skipped",
        "X10_ack_before_durable",
        "X20_log_reset_counts_before_it_is_durable",
        "X23_early_index_needs_no_witness",
        "X23_read_ids_reused_after_restart",
        "X23_rounds_restart_in_each_term",
        "X23_witness_of_a_higher_term_counts",
    ] {
        set_mutant(Some(name));
        let mut scenarios = scenarios::SMALL.iter();
        let finder =
            scenarios.find(|scenario| catch_unwind(|| exhaustive::search(scenario, |_| false)).is_err());
        let finder = finder.unwrap_or_else(|| panic!("{name} survives"));
        println!("{name} is found by {:?}", finder.name);
    }
}

#[test]
#[ignore = "a blind search over thousands of seeds"]
fn the_random_search_reaches_every_situation() {
    let expected: BTreeSet<String> = NOT_REACHED.iter().map(|mark| (*mark).to_owned()).collect();
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut missing = names_in_sources(&sources, "mark").unwrap();
    for seed in 0..RUNS {
        if missing.is_subset(&expected) {
            break;
        }
        random::run(seed, false);
        for reached in take_marks().keys() {
            missing.remove(*reached);
        }
    }
    assert_eq!(missing, expected);
}
