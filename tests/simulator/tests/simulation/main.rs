//! Tests of the simulator, and short searches with it. The program `sim` has the longer ones.

mod outages;
mod planted;
mod rejoins;

use std::path::{Path, PathBuf};

use raftkv_simulator::sweep::{self, Sample};
use raftkv_simulator::{Options, Scenario, run, search, shrink};

#[test]
fn no_seed_breaks_an_invariant() {
    let found = search(0..12, 2, 1, None);
    if let Some((seed, outcome)) = found.failures.first() {
        let violation = &outcome.violations[0];
        panic!("{violation}\nreplay: cargo sim --seed {seed} --trace");
    }
    assert!(found.total.answered > 0, "{:?}", found.total);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..12 {
        let scenario = Scenario::from_seed(seed);
        let first = run(&scenario, Options::default());
        let second = run(&scenario, Options::default());
        assert_eq!(first, second, "I22: seed {seed}");
    }
}

/// A trace that differs from run to run would spoil the comparison of two versions of the code.
#[test]
fn the_same_seed_prints_the_same_trace() {
    let print = || {
        let mut sim = std::process::Command::new(env!("CARGO_BIN_EXE_sim"));
        let printed = sim.args(["--seed", "0", "--trace"]).output();
        String::from_utf8(printed.expect("the program runs").stdout).expect("text")
    };
    let (first, second) = (print(), print());
    assert!(first.contains("FlushMemtable"));
    assert_eq!(
        first
            .lines()
            .zip(second.lines())
            .find(|(one, other)| one != other),
        None
    );
}

#[test]
fn different_seeds_give_different_traces() {
    let hash = |seed| run(&Scenario::healthy(seed, 1), Options::default()).trace_hash;
    assert_ne!(hash(1), hash(2));
}

#[test]
fn saved_schedules_hold() {
    for file in saved_schedules() {
        let scenario = Scenario::load(&file).expect("readable");
        let outcome = run(&scenario, Options::default());
        assert_eq!(outcome.violations, [], "{}", file.display());
    }
}

fn saved_schedules() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("schedules");
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder)
        .expect("the folder of saved schedules")
        .map(|entry| entry.expect("a directory entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        .collect();
    files.sort();
    files
}

#[test]
fn a_sample_of_the_crashes_of_each_sweep_breaks_nothing() {
    for sweep in sweep::all() {
        match sweep.run(
            Sample {
                stride: 100,
                seed: 99,
            },
            1,
            None,
        ) {
            Ok(crashes) => assert!(crashes > 0, "{}", sweep.name),
            Err(failure) => {
                let point = failure.scenario.plan.crash_point;
                panic!("{}: {point:?}: {}", sweep.name, failure.what);
            }
        }
    }
}

#[test]
fn the_samples_of_a_sweep_make_up_all_its_crashes() {
    let sweep = sweep::named("one_node").expect("the sweep");
    let sampled = (0..7).map(|seed| sweep.run(Sample { stride: 7, seed }, 1, None).ok());
    let all = sweep.crashes(None).ok().map(Iterator::count);
    assert!(all > Some(7));
    assert_eq!(sampled.sum::<Option<usize>>(), all);
}

#[test]
fn a_shrunk_failure_fails_alike_and_is_smaller() {
    let mutant = Some("X10_ack_before_durable");
    let (seed, outcome) = search(0..400, 1, 1, mutant).failures.remove(0);
    let scenario = Scenario::from_seed(seed);
    let kept = std::cell::Cell::new(None);
    let smallest = shrink(&scenario, mutant, 60, &|smaller| kept.set(Some(smaller.clone())));
    assert_eq!(kept.take().as_ref(), Some(&smallest));
    assert_eq!(run(&smallest, Options::with(mutant)).broken(), outcome.broken());
    assert!(smallest.steps.len() < scenario.steps.len());
}

#[test]
fn a_shrunk_failure_cannot_be_shrunk_further() {
    let mutant = Some("X08_hint_taken_for_match");
    let (seed, _) = search(0..400, 1, 1, mutant).failures.remove(0);
    let smallest = shrink(&Scenario::from_seed(seed), mutant, usize::MAX, &|_| {});
    assert_eq!(
        shrink(&smallest, mutant, usize::MAX, &|_| {}).steps,
        smallest.steps
    );
}
