//! Commands that check the checks, with planted bugs.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;

use raftkv_simulator::reproducers::{self, Reproducer, Row};
use raftkv_simulator::{in_parallel, mutants, run_seed, thread_cpu_seconds};

use crate::Arguments;

/// CPU time of the blind search for one bug, unless `--seconds` gives another.
const BLIND_SECONDS: u32 = 90;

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
            match shown * profile.one_in() >= seeds {
                true => Ok(text),
                false => Err(text),
            }
        };
        // Among so many profiles, one would often be below its true rate by chance.
        measure(seeds).or_else(|_| measure(5 * seeds))
    }))
}

/// A miss is no verdict, so only a seed that fails without any planted bug is a failure.
pub(crate) fn hunt(arguments: &Arguments) -> Result<bool, String> {
    let names = mutants::known();
    let parts = arguments.only.split(',');
    let names = Vec::from_iter(names.filter(|name| parts.clone().any(|part| name.contains(part))));
    if let Some(part) = parts
        .clone()
        .find(|part| !names.iter().any(|name| name.contains(part)))
    {
        return Err(format!("no planted bug has {part:?} in its name"));
    }
    let max_seconds = arguments.seconds.unwrap_or(BLIND_SECONDS).into();
    let (results, hunts) = channel();
    in_parallel(names.into_iter(), arguments.jobs, ToString::to_string, |name| {
        let hunt = mutants::hunt(name, arguments.first_seed, max_seconds);
        let is_fault = hunt
            .find
            .is_some_and(|(seed, _)| run_seed(seed, None).broken().is_some());
        let result = match hunt.find {
            Some((seed, _)) if is_fault => {
                format!("FAILED without the bug too: cargo sim --seed {seed} --trace")
            }
            Some((seed, invariant)) => format!("{invariant}, seed {seed}"),
            None => "not found".to_owned(),
        };
        println!("{name:<52} {:>6.1} s  {result}", hunt.cpu_seconds);
        results.send((hunt, is_fault)).expect("the receiver lives");
    });
    let hunts = Vec::from_iter(hunts.try_iter());
    let found = hunts.iter().filter(|(hunt, _)| hunt.find.is_some()).count();
    // The clock of CPU time may not have moved during the first run.
    let logarithms = hunts.iter().map(|(hunt, _)| hunt.cpu_seconds.max(0.01).ln());
    let mean = (logarithms.sum::<f64>() / hunts.len() as f64).exp();
    println!(
        "{found} of {} planted bugs were found blindly; the geometric mean of the times is {mean:.2} s",
        hunts.len()
    );
    Ok(hunts.iter().all(|(_, is_fault)| !is_fault))
}
