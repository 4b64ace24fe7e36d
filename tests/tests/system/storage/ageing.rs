//! Short lives with all habits, whose days have 24 flushes. `.ci/run ageing` lives whole years.

use raftkv_harness::{Binaries, skip};
use raftkv_tests::ageing::{Habit, Life, Quantity, Record};

fn short_life(restarts: bool, planted_bug: Option<&'static str>) -> Option<Record> {
    let life = Life {
        server: Binaries::get().server.clone(),
        planted_bug,
        nodes: 1,
        days: 50,
        day: 24,
        habits: Habit::ALL.into(),
        restarts,
    };
    let record = life.live();
    let record = record
        .map_err(|reason| skip(format!("a life needs a mount and a network namespace ({reason})")))
        .ok()?;
    println!("{record}");
    assert!(
        record.flushes_made >= life.days * life.day,
        "only {} flushes",
        record.flushes_made
    );
    assert!(record.comparisons().len() >= 25, "few things were compared");
    Some(record)
}

/// A fault shows in each life, but the tests that run beside this one disturb a measurement only now and then. So a quantity
/// must grow too much in three lives in a row.
fn assert_stays_young(restarts: bool) {
    let live = || short_life(restarts, None).map_or_else(Vec::new, |record| record.failures());
    let mut failures = live();
    for _ in 0..2 {
        if !failures.is_empty() {
            let again = live();
            failures.retain(|failure| again.iter().any(|other| other.quantity == failure.quantity));
        }
    }
    assert_eq!(failures, []);
}

#[test]
fn a_node_that_never_restarts_stays_young() {
    assert_stays_young(false);
}

#[test]
fn a_node_that_restarts_every_night_stays_young() {
    assert_stays_young(true);
}

fn assert_found(restarts: bool, planted_bug: &'static str, quantity: Quantity) {
    if let Some(record) = short_life(restarts, Some(planted_bug)) {
        assert!(
            record
                .failures()
                .iter()
                .any(|failure| failure.quantity == quantity)
        );
    }
}

#[test]
#[ignore = "a further life, to show that the comparison can fail"]
fn a_life_finds_memtables_that_pile_up() {
    assert_found(false, "small_memtables_pile_up", Quantity::Cpu("list 500 keys"));
}

#[test]
#[ignore = "a further life, to show that the comparison can fail"]
fn a_life_finds_empty_ranges_without_a_limit() {
    assert_found(
        false,
        "empty_ranges_split_without_a_limit",
        Quantity::Cpu("add 250 jobs to a backlog"),
    );
}

#[test]
#[ignore = "a further life, to show that the comparison can fail"]
fn a_life_finds_a_log_that_is_never_cut() {
    assert_found(true, "log_before_a_restart_not_counted", Quantity::Disk);
}
