//! Runs a secured cluster for hours under load and faults, checks its answers, and plots its resources.
//!
//! ```text
//! machine.rs  a directory here or on another machine, and a process in it
//! site.rs     three voters, a standby and an archiver, with TLS and users
//! faults.rs   one fault for each round
//! loads.rs    steady loads of kvbench and curl
//! checks.rs   checked histories, and the keys that each round leaves
//! report.rs   measurements, plots and the summary
//! ```

mod checks;
mod faults;
mod loads;
mod machine;
mod report;
mod site;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Parser;
use raftkv_tests::harness::Deadline;

use checks::Checks;
use loads::Load;
use report::Report;
use site::{PATIENCE, Site};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Interval between two measurements of the processes.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

const LONGEST_FAULT: Duration = Duration::from_secs(20);

/// Runs three voters, a standby and an archiver under load, with a fault in each round.
///
/// Exit code 0 means that all checks have passed. All processes end with this one.
#[derive(Parser)]
#[command(name = "long-run")]
struct Arguments {
    /// Directory with the programs server, kvctl and kvbench.
    #[arg(long, value_name = "DIR")]
    programs: PathBuf,
    /// New directory for the report, and for the data of processes on this machine.
    #[arg(long, value_name = "DIR")]
    directory: PathBuf,
    /// Length of the run.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..100_000))]
    minutes: u64,
    /// Time between two faults.
    #[arg(long, default_value_t = 180, value_parser = clap::value_parser!(u64).range(9..100_000))]
    round_seconds: u64,
    /// Native operations per second. The other loads add 15 %.
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u64).range(100..))]
    rate: u64,
    /// Number of keys, each with a value of 1 KiB.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Machines for the nodes and the archiver, in turn. Each gets the programs, in a new directory below /var/tmp.
    #[arg(long, value_name = "[USER@]HOST,...", value_delimiter = ',')]
    ssh: Vec<String>,
    /// First of the eight ports of the nodes.
    #[arg(long, default_value_t = 7201, value_parser = clap::value_parser!(u16).range(1..65_528))]
    first_port: u16,
    /// Seed of the checked clients.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("long-run: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<()> {
    let directory = &arguments.directory;
    // It gets keys and tokens.
    DirBuilder::new().mode(0o700).create(directory).map_err(|error| {
        format!(
            "{}: {error}; name a new directory in an existing one",
            directory.display()
        )
    })?;
    let mut site = Site::start(arguments)?;
    loads::preload(&site, arguments)?;
    let report = Mutex::new(Report::new());
    let machines = site.machines();
    let outcome = std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        let report = &report;
        scope.spawn(move || {
            while ended.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let usages = Vec::from_iter(machines.iter().map(|machine| (&machine.name, machine.usage())));
                let mut report = report.lock().expect("no thread panics");
                for (name, usage) in usages {
                    report.note_usage(name, usage);
                }
            }
        });
        run_rounds(&mut site, arguments, report)
    });
    let report = report.into_inner().expect("no thread panics");
    print!(
        "{}",
        report.write(directory, outcome.as_ref().err().map(ToString::to_string))?
    );
    eprintln!("{}", site.whereabouts());
    outcome
}

fn run_rounds(site: &mut Site, arguments: &Arguments, report: &Mutex<Report>) -> Result<()> {
    let length = Duration::from_secs(arguments.round_seconds);
    let end = Instant::now() + Duration::from_secs(60 * arguments.minutes);
    let mut checks = Checks::new(site, arguments.seed)?;
    for round in (0..).take_while(|_| Instant::now() < end) {
        let fault = faults::of_round(round);
        let loads = loads::start(site, arguments)?;
        let clients = checks.start_clients(site, round)?;
        sleep(length / 3);
        eprintln!("round {round}: {}", fault.description());
        let victim = fault.aim(site, round)?;
        // The fault meets requests in flight.
        clients.wait_for_answers(checks::BURST, Deadline::after(PATIENCE));
        fault.strike(site, victim, (length / 6).min(LONGEST_FAULT))?;
        let began = Instant::now();
        site.wait_until_healthy()?;
        let recovery = began.elapsed();
        let measured = loads.into_iter().map(Load::finish).collect::<Result<Vec<_>>>()?;
        site.check_processes()?;
        let checked = checks.end_round(site, round, clients)?;
        let mut report = report.lock().expect("no thread panics");
        report.note_round(fault.description(), recovery, checked, &measured);
    }
    checks.check_archive(site)
}
