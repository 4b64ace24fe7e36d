//! Command line of the simulator: replays, searches and shrinks runs, and tests the simulator itself.

mod planted;
mod searches;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use raftkv_simulator::{Profile, Scenario, mutants};

/// Simulates whole clusters in one thread. A seed reproduces every failure.
#[derive(Parser)]
#[command(name = "sim")]
#[command(group = clap::ArgGroup::new("what").required(true))]
struct Arguments {
    /// Run one seed.
    #[arg(long, group = "what")]
    seed: Option<u64>,
    /// Search the seeds `A..B`.
    #[arg(long, group = "what", value_parser = seeds)]
    seeds: Option<Range<u64>>,
    /// Replay a saved schedule.
    #[arg(long, group = "what", value_name = "FILE")]
    schedule: Option<PathBuf>,
    /// Run the profile or sweep of each planted bug, with the bug and without it.
    #[arg(long, group = "what")]
    reproducers: bool,
    /// Run the profile of each planted bug with so many seeds; fails if one finds its bug too rarely.
    #[arg(long, group = "what", value_name = "SEEDS", value_parser = clap::value_parser!(u64).range(1..1 << 32))]
    rates: Option<u64>,
    /// Search blindly for the planted bugs, and report how soon each is found.
    #[arg(long, group = "what")]
    mutants: bool,
    /// Run seeds until every required situation has occurred; fails if one never does.
    #[arg(long, group = "what")]
    marks: bool,
    /// Crash at every boundary of the scripted scenarios.
    #[arg(long, group = "what")]
    sweep: bool,
    /// Print one line per event to standard output.
    #[arg(long, conflicts_with_all = ["seeds", "reproducers", "rates", "mutants", "marks", "sweep"])]
    trace: bool,
    /// File for the shrunk schedule of a failure.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["reproducers", "rates", "mutants"])]
    save_schedule: Option<PathBuf>,
    /// Number of threads; default: one for each processor.
    #[arg(long, default_value_t = std::thread::available_parallelism().map_or(1, usize::from))]
    jobs: usize,
    /// Enable this planted bug.
    #[arg(long, value_name = "NAME", value_parser = mutants::named, conflicts_with_all = ["reproducers", "rates", "mutants", "marks"])]
    mutant: Option<&'static str>,
    /// Aim `--seed` or `--seeds` with a profile of tests/planted/profiles.toml.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["schedule", "reproducers", "rates", "mutants", "marks", "sweep"])]
    profile: Option<String>,
    /// Take only the sweeps, the planted bugs or the lines of their table that contain this text. `--mutants`
    /// takes several texts, separated by commas.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    #[arg(conflicts_with_all = ["seed", "seeds", "schedule", "marks"])]
    only: String,
    /// Another table of planted bugs than tests/planted/bugs.txt, to try profiles.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "seeds", "schedule", "mutants", "marks", "sweep"])]
    table: Option<PathBuf>,
    /// First seed of the searches for planted bugs. It also selects the crashes of a sweep with `--stride`.
    #[arg(long, value_name = "SEED", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..1 << 60))]
    #[arg(conflicts_with_all = ["seed", "seeds", "schedule", "marks"])]
    first_seed: u64,
    /// End `--seeds` or `--marks` after this time, or the search of `--mutants` for one bug after this CPU time.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: Option<u32>,
    /// End `--seeds` when so many seeds have failed.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    failures: u16,
    /// Test one in this many crashes of a sweep.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    stride: u16,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let parse = |number: &str| {
        number
            .trim()
            .parse()
            .map_err(|error| format!("{number:?}: {error}"))
    };
    let (from, to) = text.split_once("..").ok_or("expected A..B, such as 0..1000")?;
    let range: Range<u64> = parse(from)?..parse(to)?;
    (!range.is_empty())
        .then_some(range)
        .ok_or_else(|| "the range contains no seed".to_owned())
}

impl Arguments {
    fn profile(&self) -> Result<Option<Profile>, String> {
        let Some(name) = &self.profile else {
            return Ok(None);
        };
        let missing = || format!("tests/planted/profiles.toml has no profile {name}");
        Profile::all()?.remove(name).map(Some).ok_or_else(missing)
    }

    /// Returns a function that says whether `--seconds` have passed since this call.
    fn timer(&self) -> impl Fn() -> bool + Sync + use<> {
        let limit = self.seconds.map(|seconds| Duration::from_secs(seconds.into()));
        let start = Instant::now();
        move || limit.is_some_and(|limit| start.elapsed() >= limit)
    }
}

/// Returns whether all checks have passed, or the mistake in the arguments.
fn run(arguments: &Arguments) -> Result<bool, String> {
    if !raftkv_raft::simulation::HAS_HOOKS || !cfg!(debug_assertions) {
        return Err("this build lacks the assertions that the searches rely on; use: cargo sim".to_owned());
    }
    let folder = arguments.save_schedule.as_ref().and_then(|file| file.parent());
    if let Some(folder) = folder.filter(|folder| !Path::new(".").join(folder).is_dir()) {
        return Err(format!(
            "--save-schedule: there is no directory {}; create it first",
            folder.display()
        ));
    }
    if let Some(seed) = arguments.seed {
        searches::replay_seed(seed, arguments)
    } else if let Some(file) = &arguments.schedule {
        let scenario = Scenario::load(file).map_err(|error| error.to_string())?;
        Ok(searches::replay(&scenario, arguments))
    } else if let Some(seeds) = arguments.seeds.clone() {
        searches::search_seeds(seeds, arguments)
    } else if arguments.reproducers {
        planted::reproduce(arguments)
    } else if let Some(seeds) = arguments.rates {
        planted::measure_rates(seeds, arguments)
    } else if arguments.mutants {
        planted::hunt(arguments)
    } else if arguments.marks {
        Ok(searches::check_marks(arguments))
    } else {
        Ok(searches::sweep_all(arguments))
    }
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(mistake) => {
            eprintln!("{mistake}");
            ExitCode::from(2)
        }
    }
}
