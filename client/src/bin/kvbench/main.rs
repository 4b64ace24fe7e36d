//! `kvbench`: a load generator for raftkv, and for the stores it is compared with.
//!
//! The program has one thread, and one task per connection. Each task drives many logical clients as a state
//! machine: a task and a channel per operation would cost more than the operation itself, and the load shares
//! the machine with the servers that it measures.

mod amount;
mod arguments;
mod clean;
mod compare;
mod cpu;
mod describe;
mod distribution;
mod driver;
mod error;
mod help;
mod ledger;
mod load;
mod machine;
mod measured;
mod once;
mod operation;
mod pacer;
mod plot;
mod progress;
mod recorder;
mod report;
mod run;
mod schedule;
mod series;
mod settings;
mod stop;
mod target;
mod watch;
mod work;

use std::io::{self, Write};
use std::process::ExitCode;

use raftkv_client::command_line;

use crate::arguments::{Arguments, CommandLine, Format};
use crate::compare::CompareArguments;
use crate::error::CommandError;
use crate::settings::WorkloadName;
use crate::stop::{INTERRUPTED, Stop};
use crate::watch::WatchArguments;

fn main() -> ExitCode {
    let line: CommandLine = command_line::parse(&help::LAYOUT);
    let outcome = match &line {
        CommandLine::Put(arguments) => benchmark(WorkloadName::Put, arguments),
        CommandLine::Get(arguments) => benchmark(WorkloadName::Get, arguments),
        CommandLine::Mixed(arguments) => benchmark(WorkloadName::Mixed, arguments),
        CommandLine::Cas(arguments) => benchmark(WorkloadName::Cas, arguments),
        CommandLine::Txn(arguments) => benchmark(WorkloadName::Txn, arguments),
        CommandLine::Lease(arguments) => benchmark(WorkloadName::Lease, arguments),
        CommandLine::Watch(arguments) => watch(arguments),
        CommandLine::Scan(arguments) => benchmark(WorkloadName::Scan, arguments),
        CommandLine::Compare(arguments) => compare(arguments),
        CommandLine::Clean(arguments) => on_one_thread(clean::run(arguments)).map(|()| ExitCode::SUCCESS),
        CommandLine::Describe(describe) => describe.run().map(|()| ExitCode::SUCCESS),
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("kvbench: {error}");
        error.exit_code()
    })
}

fn benchmark(workload: WorkloadName, arguments: &Arguments) -> Result<ExitCode, CommandError> {
    let settings = arguments.settings(workload)?;
    let stop = Stop::default();
    let report = on_one_thread(async {
        tokio::task::spawn_local(stop.clone().ask_by_interrupt());
        run::run(settings, &stop).await
    })?;
    match arguments.output {
        Format::Text => tell(&report.text())?,
        Format::Json => tell(&format!("{}\n", report.json()))?,
    }
    if let Some(path) = &arguments.report {
        report::write_file(path, &report.html().map_err(CommandError::Plot)?)?;
    }
    Ok(match stop.was_asked() {
        true if !report.is_violated() => ExitCode::from(INTERRUPTED),
        true | false => report.exit_code(),
    })
}

fn watch(arguments: &WatchArguments) -> Result<ExitCode, CommandError> {
    tell(&on_one_thread(watch::run(arguments))?)?;
    Ok(ExitCode::SUCCESS)
}

fn compare(arguments: &CompareArguments) -> Result<ExitCode, CommandError> {
    let comparison = on_one_thread(compare::run(arguments))?;
    if let Some(path) = &arguments.out {
        comparison.write(path)?;
    }
    tell(&comparison.markdown())?;
    Ok(comparison.exit_code())
}

/// Prints the result. A closed pipe is not an error: the reader has seen enough.
fn tell(text: &str) -> Result<(), CommandError> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(CommandError::Tell(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn on_one_thread<T>(work: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(CommandError::Runtime)?;
    tokio::task::LocalSet::new().block_on(&runtime, work)
}
