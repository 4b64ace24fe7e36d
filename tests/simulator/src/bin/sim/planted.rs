//! Commands that check the checks, with planted bugs.

use std::sync::atomic::{AtomicUsize, Ordering};

use raftkv_simulator::simulation::reproducers::{self, LEAST_RATE, Reproducer, Row};
use raftkv_simulator::simulation::speed::thread_cpu_seconds;
use raftkv_simulator::simulation::{in_parallel, mutants};

use crate::Arguments;

/// The blind search for one bug ends after so many seeds.
const MOST_BLIND_SEEDS: u64 = 4_000;

/// Returns the selected rows of the kinds that `is_wanted` accepts.
fn rows(arguments: &Arguments, is_wanted: fn(&Reproducer) -> bool) -> Result<Vec<Row>, String> {
    let mut rows = reproducers::read(&arguments.table.clone().unwrap_or_else(reproducers::table))?;
    let only = &arguments.only;
    rows.retain(|row| is_wanted(&row.reproducer) && (row.bug.contains(only) || row.name.contains(only)));
    match rows.is_empty() {
        true => Err(format!("the simulator has no reproducer for {only:?}")),
        false => Ok(rows),
    }
}

/// Prints one line for each row, and returns whether all have passed.
fn check_each(rows: &[Row], jobs: usize, check: impl Fn(&Row) -> Result<String, String> + Sync) -> bool {
    let failed = AtomicUsize::new(0);
    let name = |row: &&Row| row.bug.to_owned();
    in_parallel(rows.iter(), jobs, name, |row| {
        let before = thread_cpu_seconds();
        let result = check(row);
        let seconds = thread_cpu_seconds() - before;
        failed.fetch_add(result.is_err().into(), Ordering::Relaxed);
        let (word, text) = result.map_or_else(|text| ("FAILED", text), |text| ("ok", text));
        let (bug, invariant, name) = (row.bug, &row.invariant, &row.name);
        println!("{word:<7} {bug:<46} {invariant:<5} {name:<26} {seconds:>6.1} s  {text}");
    });
    let failed = failed.into_inner();
    println!("reproducers: {} passed, {failed} failed", rows.len() - failed);
    failed == 0
}

pub(crate) fn reproduce(arguments: &Arguments) -> Result<bool, String> {
    let rows = rows(arguments, |kind| !matches!(kind, Reproducer::Test))?;
    let check = |row: &Row| row.reproduce(arguments.first_seed);
    Ok(check_each(&rows, arguments.jobs, check))
}

pub(crate) fn measure_rates(seeds: u64, arguments: &Arguments) -> Result<bool, String> {
    let rows = rows(arguments, |kind| matches!(kind, Reproducer::Profile(_)))?;
    Ok(check_each(&rows, arguments.jobs, |row| {
        let Reproducer::Profile(profile) = &row.reproducer else {
            unreachable!("only profiles are selected");
        };
        let measure = |seeds| {
            let (shown, others) = row.count(profile, arguments.first_seed..arguments.first_seed + seeds);
            let text = format!("{shown} of {seeds}; other invariants: {others:?}");
            match shown as f64 >= LEAST_RATE * seeds as f64 {
                true => Ok(text),
                false => Err(text),
            }
        };
        // Among so many profiles, one would often be below its true rate by chance.
        measure(seeds).or_else(|_| measure(5 * seeds))
    }))
}

/// A rate is no verdict, so only a seed that fails without any planted bug is a failure.
pub(crate) fn hunt(arguments: &Arguments) -> Result<bool, String> {
    let names = mutants::known().into_iter().map(|(name, _)| name);
    let names = Vec::from_iter(names.filter(|name| name.contains(&arguments.only)));
    if names.is_empty() {
        return Err(format!("no planted bug has {:?} in its name", arguments.only));
    }
    let seeds = arguments.first_seed..arguments.first_seed + MOST_BLIND_SEEDS;
    let hunts = mutants::hunt(&names, seeds, arguments.jobs, &arguments.timer());
    println!(
        "{:<48} {:>5} {:>6} {:>8}  first find",
        "planted bug", "finds", "seeds", "CPU s"
    );
    for hunt in &hunts {
        let first = hunt.finds.first();
        let first = first.map_or(String::new(), |(seed, invariant)| {
            format!("{invariant}, seed {seed}")
        });
        let (name, finds) = (hunt.name, hunt.finds.len());
        println!(
            "{name:<48} {finds:>5} {:>6} {:>8.1}  {first}",
            hunt.runs, hunt.cpu_seconds
        );
        for seed in &hunt.faults {
            println!("FAILED  a seed fails without any planted bug: cargo sim --seed {seed} --trace");
        }
    }
    let found = hunts.iter().filter(|hunt| !hunt.finds.is_empty()).count();
    println!("{found} of {} planted bugs were found blindly", hunts.len());
    Ok(hunts.iter().all(|hunt| hunt.faults.is_empty()))
}
