//! Comparison of stores. Each store is started, loaded and stopped in turn, so that
//! no other store runs beside it.

mod arguments;
mod cell;
mod disk;
mod fail_over;
mod ports;
mod process;
mod statistics;
mod store;
mod table;

use std::process::ExitCode;

use tokio::signal::unix::{SignalKind, signal};

pub(crate) use arguments::CompareArguments;
use arguments::Plan;
use cell::Cell;
use statistics::{Outcome, Statistics};
use store::{Running, StoreName};

use crate::error::CommandError;
use crate::machine::Machine;
use crate::run;
use crate::stop::Stop;

/// Result of a comparison.
#[derive(Debug)]
pub(crate) struct Comparison {
    plan: Plan,
    machine: Machine,
    /// Results of each store of the plan, in its order.
    results: Vec<StoreResults>,
}

#[derive(Debug)]
struct StoreResults {
    store: StoreName,
    version: String,
    cells: Vec<Statistics>,
}

impl Comparison {
    pub(crate) fn exit_code(&self) -> ExitCode {
        let mut cells = self.results.iter().flat_map(|results| &results.cells);
        match cells.any(|statistics| statistics.failure().is_some()) {
            true => ExitCode::from(3),
            false => ExitCode::SUCCESS,
        }
    }
}

/// Runs the comparison within a `LocalSet`. In every case the stores are stopped and their files removed.
pub(crate) async fn run(arguments: &CompareArguments) -> Result<Comparison, CommandError> {
    let plan = arguments.plan()?;
    let stop = |kind| signal(kind).map_err(CommandError::Runtime);
    let (mut interrupt, mut terminate) = (stop(SignalKind::interrupt())?, stop(SignalKind::terminate())?);
    tokio::select! {
        outcome = rounds(plan) => outcome,
        _ = interrupt.recv() => Err(CommandError::Interrupted),
        _ = terminate.recv() => Err(CommandError::Interrupted),
    }
}

async fn rounds(plan: Plan) -> Result<Comparison, CommandError> {
    let mut results: Vec<StoreResults> = plan
        .stores
        .iter()
        .map(|binary| StoreResults {
            store: binary.store,
            version: String::new(),
            cells: vec![Statistics::default(); plan.cells.len()],
        })
        .collect();
    // An interrupt ends the whole comparison, not a single load.
    let never = Stop::default();
    // Every cell is measured once before any is repeated, so that a slow minute
    // does not affect one cell alone.
    for round in 1..=plan.rounds {
        for (binary, results) in plan.stores.iter().zip(&mut results) {
            eprintln!("round {round} of {}: {}", plan.rounds, binary.store);
            let mut running = Running::start(binary, &plan.directory).await?;
            results.version = run::run(cell::preload(&plan, &running), &never)
                .await?
                .server_version;
            for (cell, statistics) in plan.cells.iter().zip(&mut results.cells) {
                if cell.is_for(binary.store) {
                    eprintln!("    {cell}");
                    statistics.add(measure(cell, &plan, &mut running).await);
                }
            }
        }
    }
    Ok(Comparison {
        plan,
        machine: Machine::here(),
        results,
    })
}

/// Measures a cell. A failure is a result too, and the other cells continue.
async fn measure(cell: &Cell, plan: &Plan, running: &mut Running) -> Outcome {
    let outcome = match cell {
        Cell::FailOver { trials } => fail_over::gaps(running, *trials).await.map(Outcome::Gaps),
        Cell::Load(load) => {
            let report = run::run(load.settings(plan, running), &Stop::default()).await;
            report.map(|report| Outcome::load(&report))
        }
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("    failed: {error}");
        Outcome::Failed(error.to_string())
    })
}
