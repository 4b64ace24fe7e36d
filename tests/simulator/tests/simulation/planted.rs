//! The table of planted bugs is complete, and its checks can fail. `tests/planted/run` runs its reproducers.

use std::collections::BTreeSet;
use std::path::Path;

use raftkv_simulator::reproducers::{self, Reproducer, Row};
use raftkv_simulator::{Profile, mutants, sweep};

fn rows() -> Vec<Row> {
    reproducers::read(&reproducers::table()).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns the result of a line with the profile `idle`, which has no faults, and these further fields.
fn reproduce(line: &str, fields: &str) -> Result<String, String> {
    let idle = "[idle]\nnodes = 3\nlength_us = 1_000_000\nkinds = []\nwith = []\nending = 'Abrupt'";
    Row::parse(line, &Profile::parse(&format!("{idle}\n{fields}"))?)?.reproduce(0)
}

#[test]
fn each_planted_bug_has_a_description_and_a_reproducer() {
    let server = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../server");
    let names =
        |name| raftkv_raft::simulation::names_in_sources(&server.join(name).join("src"), "mutant").unwrap();
    let planted = BTreeSet::from_iter(
        ["raft", "log", "store", "replica", "node"]
            .into_iter()
            .flat_map(names),
    );
    let described = BTreeSet::from_iter(mutants::known().map(str::to_owned));
    let reproduced = BTreeSet::from_iter(rows().iter().map(|row| row.bug.to_owned()));
    for listed in [described, reproduced] {
        let wrong = Vec::from_iter(planted.symmetric_difference(&listed));
        assert!(
            wrong.is_empty(),
            "the code and tests/planted/bugs.txt differ in {wrong:?}"
        );
    }
}

#[test]
fn each_sweep_finds_a_planted_bug() {
    let rows = rows();
    for sweep in sweep::all() {
        let is_its = |row: &Row| matches!(row.reproducer, Reproducer::Sweep(_)) && row.name == sweep.name;
        assert!(rows.iter().any(is_its), "{}", sweep.name);
    }
}

#[test]
fn each_invariant_of_the_table_is_a_rule_of_the_manual() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let rules = std::fs::read_to_string(workspace.join("docs/internals/rules.md"));
    let rules = rules.expect("the page");
    let words = BTreeSet::from_iter(rules.split(|letter: char| !letter.is_alphanumeric()));
    for row in rows().iter().filter(|row| row.invariant != "panic") {
        assert!(words.contains(row.invariant.as_str()), "{}", row.invariant);
    }
}

#[test]
fn a_reproducer_needs_its_invariant_and_its_words() {
    let found = |rest: &str| reproduce(&format!("X10_ack_before_durable {rest}"), "");
    assert!(
        found("I11 profile idle").is_ok(),
        "{:?}",
        found("I11 profile idle")
    );
    for other in ["I23 profile idle", "I11 profile idle other words"] {
        assert_eq!(found(other), Err("survives 50 seeds from 0".to_owned()));
    }
}

#[test]
fn a_run_that_also_fails_without_the_bug_proves_nothing() {
    // A calm run permits no election.
    let fields = "[disturbed]\nlike = 'idle'\nending = 'Calm'\nlength_us = 6_000_000\n\
        steps = [{ at_us = 5_500_000, do.leader = { fault = 'Isolated', for_us = 400_000 } }]";
    let error = reproduce("increment_done_twice I21 profile disturbed", fields).expect_err("a broken run");
    assert!(error.contains("also fails without the bug"), "{error}");
}

#[test]
fn a_mistake_in_a_line_or_a_profile_is_named() {
    let line = "increment_done_twice I7 profile idle";
    for (line, fields, expected) in [
        (
            "increment_done_twice I7 profile",
            "",
            "expected BUG INVARIANT KIND NAME",
        ),
        ("typo I7 profile idle", "", "there is no planted bug typo"),
        ("increment_done_twice I7 sweep idle", "", "there is no sweep idle"),
        ("increment_done_twice I7 seed 7", "", "the kind seed is not"),
        (
            line,
            "plan.store.typo = 1",
            "profile idle: a plan has no field store.typo",
        ),
        (line, "typo = 1", "profile idle: unknown field `typo`"),
        (line, "like = 'idle'", "leads in a circle"),
        (line, "like = 'typo'", "there is no profile typo"),
        (line, "schedule = 'typo.json'", "typo.json"),
    ] {
        let error = reproduce(line, fields).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}
