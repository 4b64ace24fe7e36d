//! Lets real servers live through a year or a month, and compares the old nodes with the young ones.

mod plot;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use raftkv_tests::ageing::{DAY, Habit, Life, Record};
use raftkv_tests::harness::Binaries;

/// Lets a cluster live through many days of 288 flushes, and prints how it has aged. It needs root.
///
/// Exit code 0 means that nothing has grown beyond its limit. RAFTKV_BIN_DIR names the directory of the programs.
#[derive(Parser)]
#[command(name = "ageing")]
struct Arguments {
    /// What the clients do. Without a habit the cluster is only read and monitored.
    #[arg(value_delimiter = ',')]
    habits: Vec<Habit>,
    /// Number of nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: u8,
    /// Length of the life. Default: 365 for one node, and 30 for more.
    #[arg(long, value_parser = clap::value_parser!(u64).range(10..100_000))]
    days: Option<u64>,
    /// Restart all nodes every night.
    #[arg(long)]
    restarts: bool,
    /// Server of another version, which lives the same life for a month afterwards. It may fail.
    #[arg(long, value_name = "PROGRAM")]
    former: Option<PathBuf>,
    /// File for a plot of the lives, in SVG.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

fn live(life: &Life) -> Result<Record, String> {
    let began = Instant::now();
    let record = life.live();
    let record = record.map_err(|reason| format!("a life needs root, `unshare` and `ip`: {reason}"))?;
    let Life {
        nodes,
        days,
        habits,
        restarts,
        ..
    } = life;
    println!(
        "{nodes} node(s) of {} lived {days} days with the habits {habits:?} and {} restarts. That took {} flushes and {:.0?}.\n\n{record}",
        life.server.display(),
        if *restarts { "nightly" } else { "no" },
        record.flushes_made,
        began.elapsed(),
    );
    Ok(record)
}

fn run(arguments: Arguments) -> Result<bool, Box<dyn std::error::Error>> {
    let life = Life {
        server: Binaries::get().server.clone(),
        planted_bug: None,
        nodes: arguments.nodes.into(),
        days: arguments
            .days
            .unwrap_or(if arguments.nodes == 1 { 365 } else { 30 }),
        day: DAY,
        habits: arguments.habits,
        restarts: arguments.restarts,
    };
    let former = arguments.former.map(std::fs::canonicalize).transpose();
    let former = former.map_err(|error| format!("--former: {error}"))?;
    let mut records = vec![("this version", live(&life)?)];
    if let Some(server) = former {
        records.push((
            "former version",
            live(&Life {
                server,
                days: 30,
                ..life
            })?,
        ));
    }
    if let Some(file) = &arguments.plot {
        plot::draw(file, &records)?;
    }
    Ok(records[0].1.failures().is_empty())
}

fn main() -> ExitCode {
    match run(Arguments::parse()) {
        Ok(true) => return ExitCode::SUCCESS,
        Ok(false) => eprintln!("failed: something has grown too much"),
        Err(error) => eprintln!("error: {error}"),
    }
    ExitCode::FAILURE
}
