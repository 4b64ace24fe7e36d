//! Do clients notice one sick node of three? `tests/sick-node/README.md` describes the matrix and its clients.
//!
//! ```text
//! rows.rs      the states of a node
//! patient.rs   brings a node into such a state
//! column.rs    the process of a client, and its lines
//! balancer.rs  one address for all nodes
//! figures.rs   what a client has noticed, and the bounds for that
//! ```

mod balancer;
mod column;
mod figures;
mod patient;
mod rows;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_harness::HttpClient;
use serde_json::json;

use self::balancer::Balancer;
use self::column::Running;
pub use self::column::{Column, Route};
pub use self::figures::Figures;
use self::figures::LONGEST_DELAY;
pub use self::patient::Patient;
pub use self::rows::Row;
use crate::outages::{Program, Victim};
use crate::pace::SetAtEnd;

/// Time for which the clients run after the node knows its state. It is longer than the time to live of their locks.
const OBSERVED: Duration = Duration::from_secs(12);

/// Interval between two writes of the watched key.
const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// What one client has noticed in one row.
#[derive(Clone, Debug)]
pub struct Cell {
    /// The name of its [`Column`].
    pub column: String,
    /// How it reaches the nodes.
    pub route: Route,
    /// The result.
    pub figures: Figures,
}

/// Runs one row on a new cluster, with its files in a subdirectory of `parent`.
///
/// # Panics
/// Panics if the cluster or a client does not start, or if the node does not stay in the state of the row.
#[must_use]
pub fn run(program: Program, (row, victim): (Row, Victim), columns: &[Column], parent: &Path) -> Vec<Cell> {
    let mut patient = Patient::admit(program, (row, victim), parent);
    let (http, native) = patient.ports();
    let balancer = Balancer::start(&http);
    let mut clients = Vec::new();
    for column in columns {
        clients.push(Running::start(
            column,
            Route::AllNodes,
            (&http, &native),
            patient.directory(),
        ));
        clients.push(Running::start(
            column,
            Route::Balancer,
            (&[balancer.port()], &[]),
            patient.directory(),
        ));
    }
    let (healthy, is_over) = (
        HttpClient::new(http[1], Duration::from_secs(1)),
        AtomicBool::new(false),
    );
    let (known, ticks) = thread::scope(|scope| {
        let ticks = scope.spawn(|| write_ticks(&healthy, &is_over));
        let ending = SetAtEnd(&is_over);
        clients.iter().for_each(Running::wait_until_working);
        let known = patient.fall_sick();
        thread::sleep((known + OBSERVED).saturating_duration_since(Instant::now()));
        drop(ending);
        (known, ticks.join().expect("the writer does not panic"))
    });
    // An event that has not arrived after this time is too late in any case.
    thread::sleep(LONGEST_DELAY);
    patient.assert_is_sick();
    let cell = |client: Running| Cell {
        figures: Figures::of(&client.lines(), &ticks, known, Instant::now()),
        column: client.column.clone(),
        route: client.route,
    };
    clients.into_iter().map(cell).collect()
}

/// Writes 1, 2, 3 and so on to the watched key. Returns the time at which each was acknowledged.
fn write_ticks(node: &HttpClient, is_over: &AtomicBool) -> Vec<Instant> {
    let mut ticks = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let value = (ticks.len() + 1).to_string();
        let put = json!({"key": STANDARD.encode("tick"), "value": STANDARD.encode(value)});
        let reply = node.post("/v3/kv/put", put.to_string().as_bytes());
        if reply.is_ok_and(|reply| reply.status == 200) {
            ticks.push(Instant::now());
        }
        thread::sleep(TICK_INTERVAL);
    }
    ticks
}
