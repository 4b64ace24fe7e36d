//! Runs the matrix of `tests/sick-node/README.md`, prints its figures, and fails if raftkv loses a cell.

mod report;
mod rust_client;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::thread;

use clap::Parser;
use raftkv_tests::sick_node::{self, Cell, Client, Column, Part, Row, persistent_losses};

/// Runs the same clients through the same faults on raftkv and on etcd. A row takes about a minute.
#[derive(Parser)]
#[command(name = "sick-node")]
struct Arguments {
    /// Run only the rows whose names begin like this, such as `cut-off` or `cut-off/leader/5s`.
    #[arg(long, value_name = "NAME")]
    row: Vec<String>,
    /// Run only these groups of rows.
    #[arg(long, value_enum)]
    part: Vec<Part>,
    /// Run only these clients.
    #[arg(long, value_enum)]
    column: Vec<Client>,
    /// Number of rows that run at the same time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
    /// Server program of etcd.
    #[arg(long, value_name = "FILE", default_value = "etcd")]
    etcd: PathBuf,
    /// Directory for the data of the nodes.
    #[arg(long, value_name = "DIR", default_value = ".")]
    directory: PathBuf,
    /// Be the client of the column `rust`.
    #[arg(long, hide = true)]
    be_rust_client: bool,
}

/// The runs of each cell of a row.
struct Outcome {
    row: Row,
    cells: Vec<Vec<Cell>>,
}

impl Outcome {
    /// The runs of the cells that have lost each time so far.
    fn losing(&self) -> impl Iterator<Item = &Vec<Cell>> {
        self.cells
            .iter()
            .filter(|runs| !persistent_losses(runs, self.row).is_empty())
    }
}

fn main() -> Result<ExitCode, Box<dyn std::error::Error>> {
    let mut arguments = Arguments::parse();
    if arguments.be_rust_client {
        return rust_client::run().map(|()| ExitCode::SUCCESS);
    }
    arguments.directory = std::path::absolute(&arguments.directory)?;
    let waiting = Mutex::new(arguments.rows()?.into_iter().enumerate());
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || Vec::from_iter(std::iter::from_fn(next).map(|(place, row)| (place, arguments.run(row))));
    let mut outcomes = thread::scope(|scope| {
        let jobs = Vec::from_iter((0..arguments.jobs).map(|_| scope.spawn(work)));
        Vec::from_iter(
            jobs.into_iter()
                .flat_map(|job| job.join().expect("each row runs to its end")),
        )
    });
    outcomes.sort_by_key(|(place, _)| *place);
    let outcomes = Vec::from_iter(outcomes.into_iter().map(|(_, outcome)| outcome));
    report::print_tables(&outcomes);
    Ok(
        match outcomes.iter().any(|outcome| outcome.losing().next().is_some()) {
            true => ExitCode::FAILURE,
            false => ExitCode::SUCCESS,
        },
    )
}

impl Arguments {
    fn rows(&self) -> Result<Vec<Row>, String> {
        let mut rows = Row::all();
        let has_name = |row: &Row, name: &String| row.to_string().starts_with(name);
        if let Some(name) = self
            .row
            .iter()
            .find(|name| !rows.iter().any(|row| has_name(row, name)))
        {
            let names = Vec::from_iter(rows.iter().map(Row::to_string)).join(", ");
            return Err(format!("there is no row {name}; the rows are {names}"));
        }
        rows.retain(|row| self.row.is_empty() || self.row.iter().any(|name| has_name(row, name)));
        rows.retain(|row| {
            (self.part.is_empty() || self.part.contains(&row.part)) && !self.columns(*row).is_empty()
        });
        match rows.is_empty() {
            true => Err("no cell matches all of --row, --part and --column".to_owned()),
            false => Ok(rows),
        }
    }

    fn columns(&self, row: Row) -> Vec<Column> {
        let mut columns = Column::all_in(row);
        columns.retain(|column| self.column.is_empty() || self.column.contains(&column.client));
        columns
    }

    /// Runs a row, and repeats it for the cells that lose.
    fn run(&self, row: Row) -> Outcome {
        let run = |columns: &[Column], number| {
            let cells = sick_node::run(row, columns, self.etcd.clone(), &self.directory);
            report::print_run(row, number, &cells);
            cells
        };
        let cells = Vec::from_iter(run(&self.columns(row), 1).into_iter().map(|cell| vec![cell]));
        let mut outcome = Outcome { row, cells };
        for number in 2.. {
            let mut losing = Vec::from_iter(outcome.losing().map(|runs| runs[0].column));
            losing.retain(|column| number <= column.runs_to_fail());
            if losing.is_empty() {
                break;
            }
            for cell in run(&losing, number) {
                let runs = outcome
                    .cells
                    .iter_mut()
                    .find(|runs| runs[0].column == cell.column);
                runs.expect("the cell has run before").push(cell);
            }
        }
        report::print_failures(&outcome);
        outcome
    }
}
