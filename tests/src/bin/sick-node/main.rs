//! Runs the matrix of `tests/sick-node/README.md`, prints its figures, and fails if a cell exceeds its bounds.

mod rust_client;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use raftkv_harness::Binaries;
use raftkv_tests::outages::{Program, Victim};
use raftkv_tests::sick_node::{self, Cell, Column, Route, Row};

/// The column of etcd's Go client, which also runs against etcd.
const GO: &str = "go";

/// Shows what clients notice of one sick node of three. A row takes half a minute.
#[derive(Parser)]
#[command(name = "sick-node")]
struct Arguments {
    /// Directory with the programs of the clients.
    #[arg(long, value_name = "DIR", default_value = "tests/sick-node/columns")]
    columns: PathBuf,
    /// Run only these rows.
    #[arg(long, value_enum)]
    row: Vec<Row>,
    /// Run only these clients.
    #[arg(long, value_name = "NAME")]
    column: Vec<String>,
    /// Let the leader fall sick instead of a follower.
    #[arg(long)]
    leader: bool,
    /// Server program of etcd, against which the Go client then runs too.
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// Directory for the data of the nodes.
    #[arg(long, value_name = "DIR", default_value = ".")]
    directory: PathBuf,
    /// Be the client of the column `rust`.
    #[arg(long, hide = true)]
    be_rust_client: bool,
}

fn main() -> Result<ExitCode, Box<dyn std::error::Error>> {
    let arguments = Arguments::parse();
    if arguments.be_rust_client {
        return rust_client::run().map(|()| ExitCode::SUCCESS);
    }
    let mut columns = Column::all_in(&arguments.columns)?;
    columns.retain(|column| arguments.column.is_empty() || arguments.column.contains(&column.name));
    if columns.is_empty() || columns.len() < arguments.column.len() {
        return Err(format!("{} lacks a client of --column", arguments.columns.display()).into());
    }
    let go = Vec::from_iter(columns.iter().filter(|column| column.name == GO).cloned());
    let victim = if arguments.leader {
        Victim::Leader
    } else {
        Victim::Follower
    };
    let directory = std::path::absolute(&arguments.directory)?;
    let (mut ours, mut theirs, mut has_failed) = (Vec::new(), Vec::new(), false);
    let is_wanted = |row: &&Row| arguments.row.is_empty() || arguments.row.contains(row);
    for &row in Row::value_variants().iter().filter(is_wanted) {
        let run = |program, columns| sick_node::run(program, (row, victim), columns, &directory);
        let cells = run(Program::Raftkv(Binaries::get().server.clone()), &columns);
        let of_etcd = match arguments
            .etcd
            .as_ref()
            .filter(|_| row.exists_in_etcd() && !go.is_empty())
        {
            Some(etcd) => run(Program::Etcd(std::path::absolute(etcd)?), &go),
            None => Vec::new(),
        };
        for cell in cells.iter().filter(|cell| !passes(row, cell, &of_etcd)) {
            has_failed = true;
            let Cell {
                column,
                route,
                figures,
            } = cell;
            let cause = figures.failures.first().or(figures.lost_lock.as_ref());
            eprintln!(
                "FAILED  {row}, {column}, {route}: {figures}; {}",
                cause.map_or("", String::as_str)
            );
        }
        eprintln!("done    {row}");
        ours.push((row, cells));
        theirs.extend((!of_etcd.is_empty()).then_some((row, of_etcd)));
    }
    print_table("raftkv", &ours);
    print_table("etcd", &theirs);
    Ok(if has_failed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

fn passes(row: Row, cell: &Cell, of_etcd: &[Cell]) -> bool {
    let figures = &cell.figures;
    match (row, &*cell.column, cell.route) {
        // The node must accept connections, and this client uses each one that is open.
        (Row::CutOff, GO, Route::AllNodes) => {
            let mut same = of_etcd.iter().filter(|other| other.route == cell.route);
            same.all(|other| figures.is_no_worse_than(&other.figures))
        }
        // A client notices a frozen node only by its own time-out, which can be too late for its lock.
        (Row::Frozen, ..) => figures.has_served_on(),
        _ => figures.has_served_on() && figures.lost_lock.is_none(),
    }
}

fn print_table(store: &str, rows: &[(Row, Vec<Cell>)]) {
    let Some((_, first)) = rows.first() else { return };
    let heads = Vec::from_iter(
        first
            .iter()
            .map(|cell| format!("{}, {}", cell.column, cell.route)),
    );
    println!(
        "\n| {store} | {} |\n|{}",
        heads.join(" | "),
        "---|".repeat(1 + heads.len())
    );
    for (row, cells) in rows {
        let cells = Vec::from_iter(cells.iter().map(|cell| cell.figures.to_string()));
        println!("| {row} | {} |", cells.join(" | "));
    }
}
