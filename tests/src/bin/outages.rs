//! Runs a series of faults against raftkv and etcd, and prints the time without writes after each kind.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use clap::Parser;
use raftkv_tests::outages::{Fault, Outage, Program, Store, Victim};

/// Time between two faults.
const REST: Duration = Duration::from_secs(2);

/// The faults of one round, with their lengths in milliseconds. A restart of all nodes ends the round.
const SERIES: [(Fault, Victim, u64); 10] = [
    (Fault::Pause, Victim::Follower, 1_500),
    (Fault::Pause, Victim::Leader, 700),
    (Fault::Partition, Victim::Leader, 5_000),
    (Fault::Partition, Victim::Follower, 3_000),
    (Fault::Pause, Victim::Leader, 5_000),
    (Fault::Kill, Victim::Follower, 1_500),
    (Fault::Partition, Victim::Leader, 5_000),
    (Fault::Kill, Victim::Leader, 3_000),
    (Fault::PowerCut, Victim::Leader, 5_000),
    (Fault::Partition, Victim::Leader, 5_000),
];

/// Measures the time without writes in a series of faults. A round takes a minute for each store.
#[derive(Parser)]
#[command(name = "outages")]
struct Arguments {
    /// Server program of raftkv.
    #[arg(long, value_name = "FILE")]
    server: PathBuf,
    /// Server program of etcd. Without it only raftkv is measured.
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// Number of rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Directory for the data of the nodes. It should be on a disk.
    #[arg(long, value_name = "DIR", default_value = ".")]
    directory: PathBuf,
}

/// The gaps after each kind of fault, in the order of the series.
type Gaps = Vec<(String, Vec<Duration>)>;

fn main() -> std::io::Result<()> {
    let arguments = Arguments::parse();
    // The nodes run in another working directory.
    let mut programs = vec![("raftkv", Program::Raftkv(std::path::absolute(&arguments.server)?))];
    if let Some(etcd) = &arguments.etcd {
        programs.push(("etcd", Program::Etcd(std::path::absolute(etcd)?)));
    }
    let (mut head, mut columns) = ("| time without writes: median, longest |".to_owned(), Vec::new());
    for (name, program) in programs {
        head += &format!(" {name} |");
        let mut store = Store::start(program, &arguments.directory);
        columns.push(measure(name, &mut store, arguments.rounds));
    }
    println!("{head}\n|{}", "---|".repeat(1 + columns.len()));
    for (row, (fault, _)) in columns[0].iter().enumerate() {
        let cells = Vec::from_iter(columns.iter().map(|column| summary(&column[row].1)));
        println!("| {fault} | {} |", cells.join(" | "));
    }
    Ok(())
}

fn measure(name: &str, store: &mut Store, rounds: u32) -> Gaps {
    let mut gaps = Gaps::new();
    let mut note = |fault: String, gap: Duration| {
        eprintln!("{name}: {fault}: {gap:.2?}");
        match gaps.iter_mut().find(|(known, _)| *known == fault) {
            Some((_, earlier)) => earlier.push(gap),
            None => gaps.push((fault, vec![gap])),
        }
        sleep(REST);
    };
    for _ in 0..rounds {
        for (fault, victim, length_ms) in SERIES {
            let length = Duration::from_millis(length_ms);
            let outage = Outage {
                fault,
                victim,
                length,
            };
            note(outage.to_string(), store.suffer(outage));
        }
        note("restart of all nodes".to_owned(), store.restart());
    }
    gaps
}

fn summary(gaps: &[Duration]) -> String {
    let mut seconds = Vec::from_iter(gaps.iter().map(Duration::as_secs_f64));
    seconds.sort_by(f64::total_cmp);
    let (median, longest) = (seconds[seconds.len() / 2], seconds[seconds.len() - 1]);
    format!("{median:.2} s, {longest:.2} s")
}
