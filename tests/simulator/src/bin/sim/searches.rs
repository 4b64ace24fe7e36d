//! Commands that look for violations, and replay them.

use std::io::{BufWriter, IsTerminal, Write};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use raftkv_simulator::sweep::{self, Sample};
use raftkv_simulator::{Found, Options, Outcome, Profile, Scenario, marks, run, search_until, shrink};

use crate::Arguments;

/// `--marks` runs at least this number of seeds, and then more until every mark is reached.
const MIN_SEEDS: u64 = 2_500;
const MAX_SEEDS: u64 = 40_000;

fn options(arguments: &Arguments) -> Options {
    let output = || Box::new(BufWriter::new(std::io::stdout())) as Box<dyn Write>;
    Options {
        mutant: arguments.mutant,
        trace: arguments.trace.then(output),
    }
}

/// Prints the violations of a run, and returns whether it has none.
fn has_held(outcome: &Outcome) -> bool {
    println!("trace hash {:016x}", outcome.trace_hash);
    for violation in &outcome.violations {
        println!("{violation}");
    }
    outcome.violations.is_empty()
}

pub(crate) fn replay_seed(seed: u64, arguments: &Arguments) -> Result<bool, String> {
    let profile = arguments.profile()?.unwrap_or_default();
    Ok(replay(&profile.scenario(seed)?, arguments))
}

pub(crate) fn replay(scenario: &Scenario, arguments: &Arguments) -> bool {
    if arguments.trace {
        println!("{:#?}", scenario.plan);
    }
    if let Some(only) = &scenario.plan.only_invariant {
        println!("only violations of {only:?} are reported, because the plan has `only_invariant`");
    }
    let outcome = run(scenario, options(arguments));
    println!(
        "seed {}: {:?}, end: {:?}",
        scenario.plan.seed, outcome.statistics, outcome.end
    );
    let is_fine = has_held(&outcome);
    if !is_fine {
        save_shrunk(scenario, arguments);
    }
    is_fine
}

fn save_shrunk(scenario: &Scenario, arguments: &Arguments) {
    let Some(file) = &arguments.save_schedule else {
        return;
    };
    if let Err(error) = scenario.save(file) {
        return eprintln!("{error}");
    }
    let save = |smaller: &Scenario| smaller.save(file).unwrap_or_else(|error| eprintln!("{error}"));
    let smallest = shrink(scenario, arguments.mutant, 1_000, &save);
    let (from, to, file) = (scenario.steps.len(), smallest.steps.len(), file.display());
    let mutant = String::from_iter(arguments.mutant.map(|name| format!(" --mutant {name}")));
    println!("shrunk from {from} to {to} steps\n  replay: cargo sim --schedule {file}{mutant} --trace");
}

pub(crate) fn search_seeds(seeds: Range<u64>, arguments: &Arguments) -> Result<bool, String> {
    let (profile, is_over) = (arguments.profile()?.unwrap_or_default(), arguments.timer());
    Ok(search(seeds, &profile, arguments, &|_| is_over())
        .failures
        .is_empty())
}

pub(crate) fn check_marks(arguments: &Arguments) -> bool {
    let is_over = arguments.timer();
    let is_enough =
        |found: &Found| is_over() || found.runs >= MIN_SEEDS && marks::missing(&found.marks).is_empty();
    let found = search(0..MAX_SEEDS, &Profile::default(), arguments, &is_enough);
    for (mark, runs) in &found.marks {
        println!("{runs:>7} runs  {mark}");
    }
    let (all, missing) = (marks::all().len(), marks::missing(&found.marks));
    for mark in &missing {
        println!("       NEVER  {mark}");
    }
    println!("marks: {} of {all} reached", all - missing.len());
    missing.is_empty() && found.failures.is_empty()
}

/// Searches with a count on the terminal. Each failure is printed at once, and the first one is saved at once, so a
/// search that is interrupted loses nothing.
fn search(
    seeds: Range<u64>,
    profile: &Profile,
    arguments: &Arguments,
    is_enough: &(dyn Fn(&Found) -> bool + Sync),
) -> Found {
    let is_watched = std::io::stderr().is_terminal();
    let is_enough = |found: &Found| {
        if is_watched {
            eprint!("{} runs, {} failed\r", found.runs, found.failures.len());
        }
        found.failures.len() >= arguments.failures.into() || is_enough(found)
    };
    let named = arguments.profile.iter().map(|name| format!(" --profile {name}"));
    let flags = String::from_iter(named.chain(arguments.mutant.map(|name| format!(" --mutant {name}"))));
    let is_saved = AtomicBool::new(false);
    let run_and_report = |seed| {
        let scenario = profile.scenario(seed).expect("the profile was checked");
        let outcome = run(&scenario, Options::with(arguments.mutant));
        if !outcome.violations.is_empty() {
            let lines = outcome
                .violations
                .iter()
                .map(|one| format!("seed {seed}: {one}\n"));
            println!(
                "{}  replay: cargo sim --seed {seed}{flags} --trace",
                String::from_iter(lines)
            );
            if !is_saved.swap(true, Ordering::Relaxed) {
                save_shrunk(&scenario, arguments);
            }
        }
        outcome
    };
    let found = search_until(seeds, arguments.jobs, &is_enough, &run_and_report);
    summarize(&found);
    found
}

fn summarize(found: &Found) {
    let total = &found.total;
    println!(
        "{} runs, {:.1} simulated hours in {:.1} CPU seconds; {} elections, {} entries committed",
        found.runs,
        total.simulated_us as f64 / 3.6e9,
        found.cpu_seconds,
        total.elections,
        total.entries,
    );
    println!(
        "operations: {} answered, {} refused without effect, {} with an unknown outcome",
        total.answered, total.failed, total.unknown,
    );
    let percent = |part: u64, whole: u64| 100 * part / whole.max(1);
    let service = &total.service;
    println!(
        "service: members were connected to a healthy quorum for {} % of their time, and could refuse no client for {} %, \
         in {} % of the runs; {} % of the calls had a time limit",
        percent(service.connected_us, service.running_us),
        percent(service.established_us, service.running_us),
        percent(found.runs_with_service, found.runs),
        percent(service.timed_calls, service.calls),
    );
    for (end, runs) in &found.ends {
        println!("{runs:>7} runs {}", end.description());
    }
    println!("{:>7} failing seeds", found.failures.len());
}

pub(crate) fn sweep_all(arguments: &Arguments) -> bool {
    let sample = Sample {
        stride: arguments.stride.into(),
        seed: arguments.first_seed,
    };
    let only = &arguments.only;
    let mut sweeps = sweep::all();
    sweeps.retain(|sweep| sweep.name.contains(only));
    let mut is_fine = !sweeps.is_empty();
    if !is_fine {
        println!("no sweep has {only:?} in its name");
    }
    for sweep in sweeps {
        match sweep.run(sample, arguments.jobs, arguments.mutant) {
            Ok(0) => {
                is_fine = false;
                println!("{}: no crash was tested; use a smaller --stride", sweep.what);
            }
            Ok(crashes) => println!("{}: {crashes} crashes, no invariant broken", sweep.what),
            Err(failure) => {
                is_fine = false;
                println!("{}: {:?}", sweep.what, failure.scenario.plan.crash_point);
                println!("  {}", failure.what);
                save_shrunk(&failure.scenario, arguments);
            }
        }
    }
    is_fine
}
