//! Is any client worse off with raftkv than with etcd? `tests/sick-node/README.md` describes the matrix and its clients.
//!
//! ```text
//! rows.rs      the faults
//! clients.rs   the columns, and the rows in which each has a cell
//! patient.rs   brings a cluster into the state of a row
//! process.rs   the process of a client, and its lines
//! balancer.rs  one address for all nodes
//! writer.rs    writes the watched keys, and compacts
//! figures.rs   what a client has noticed
//! bounds.rs    the fixed bounds of clients that can move
//! verdict.rs   compares the two stores
//! giving_up/   a second matrix, of clients that give up and continue at another node
//! ```

mod balancer;
mod bounds;
mod clients;
mod figures;
pub mod giving_up;
mod patient;
mod process;
mod rows;
mod verdict;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_harness::{Binaries, Deadline};
use serde_json::{Value, json};

use self::balancer::Balancer;
pub use self::bounds::Aftermath;
use self::bounds::LONGEST_DELAY;
pub use self::clients::{Client, Column, Route};
pub use self::figures::Figures;
pub use self::patient::Patient;
use self::process::{Addresses, Running};
pub use self::rows::{Fault, Part, Row};
pub use self::verdict::{Cell, Loss, losses, persistent_losses};
use self::writer::Writer;
use crate::outages::Program;
use crate::pace::SetAtEnd;

/// Number of clients that start together. All at once would take the CPU from the nodes, and time out.
const STARTS_AT_ONCE: usize = 5;

/// Time from the first compaction to the fault. raftkv keeps compacted revisions for a few seconds.
const WARM_UP: Duration = Duration::from_secs(7);

/// Time for which the clients run after a node knows that it is sick for good. It is longer than their leases.
const OBSERVED: Duration = Duration::from_secs(12);

/// Longest wait for the clients after a repair.
const LONGEST_RETURN: Duration = Duration::from_secs(30);

/// Time for which the clients run on when all are back.
const AFTERWARDS: Duration = Duration::from_secs(5);

/// Runs these columns through a row, on a new cluster of each store at the same time. The data are in subdirectories
/// of `parent`, which also gets a file with the lines of each client.
///
/// # Panics
/// Panics if a cluster or a client does not start, or if the node does not stay in the state of the row.
#[must_use]
pub fn run(row: Row, columns: &[Column], etcd: PathBuf, parent: &Path) -> Vec<Cell> {
    let compared = Vec::from_iter(
        columns
            .iter()
            .copied()
            .filter(|column| column.is_compared_in(row)),
    );
    let (ours, theirs) = thread::scope(|scope| {
        let theirs = scope.spawn(|| match compared.is_empty() {
            true => Vec::new(),
            false => observe(Program::Etcd(etcd), row, &compared, parent),
        });
        let ours = observe(
            Program::Raftkv(Binaries::get().server.clone()),
            row,
            columns,
            parent,
        );
        (ours, theirs.join().expect("the run with etcd succeeds"))
    });
    let cell = |ours: Observation| {
        let theirs = theirs.iter().find(|theirs| theirs.column == ours.column);
        Cell {
            column: ours.column,
            compared: theirs.map(|theirs| (ours.figures, theirs.figures.clone())),
            bounded: ours.aftermath.filter(|_| ours.column.is_bounded_in(row)),
        }
    };
    ours.into_iter().map(cell).collect()
}

/// What one client has noticed of one store.
struct Observation {
    column: Column,
    figures: Figures,
    aftermath: Option<Aftermath>,
}

fn observe(program: Program, row: Row, columns: &[Column], parent: &Path) -> Vec<Observation> {
    let mut patient = Patient::admit(program, (row.fault, row.victim), parent);
    let (http, native) = patient.ports();
    let (balancer, doors) = (Balancer::start(&http), [http[1], http[2]].map(Balancer::closed));
    let (balanced, staged) = ([balancer.port()], [http[0], doors[0].port(), doors[1].port()]);
    let directory = patient.directory().to_owned();
    let start = |&column: &Column| {
        let (http, native, staged) = match column.route {
            Route::Patient => (&http[..1], &[][..], &http[..1]),
            Route::Bystander => (&http[1..2], &[][..], &http[1..2]),
            Route::AllNodes => (&http[..], &native[..], &staged[..]),
            Route::Balancer => (&balanced[..], &[][..], &balanced[..]),
        };
        Running::start(column, Addresses { http, native, staged }, &directory)
    };
    let mut clients = Vec::new();
    let (writer, is_over) = (Writer::new(http[1]), AtomicBool::new(false));
    let (begun, aftermaths) = thread::scope(|scope| {
        scope.spawn(|| writer.run(&is_over));
        let _ending = SetAtEnd(&is_over);
        for group in columns.chunks(STARTS_AT_ONCE) {
            let group = Vec::from_iter(group.iter().map(start));
            group.iter().for_each(Running::wait_until_working);
            clients.extend(group);
        }
        doors.iter().for_each(Balancer::open);
        writer.begin_to_compact();
        thread::sleep(WARM_UP);
        sleep_until_between_calls();
        (
            Instant::now(),
            suffer(&mut patient, row, &clients, (&writer, &balancer)),
        )
    });
    // An event that has not arrived after this time is too late in any case.
    thread::sleep(LONGEST_DELAY);
    let (period, ticks) = (begun..Instant::now(), writer.ticks());
    let mut aftermaths = aftermaths.into_iter();
    let store = if patient.is_raftkv() { "raftkv" } else { "etcd" };
    let observation = |client: &Running| {
        let file = format!("{row}.{}.{store}", client.column).replace('/', "-");
        client.save_lines(&parent.join(file), begun);
        let ticks = if client.column.client.watches() {
            &ticks[..]
        } else {
            &[]
        };
        Observation {
            column: client.column,
            figures: Figures::of(&client.lines(), ticks, &period),
            aftermath: aftermaths.next(),
        }
    };
    clients.iter().map(observation).collect()
}

/// Takes the cluster through the fault. If the row has fixed bounds, returns what each client has noticed while the node knew
/// its state.
fn suffer(
    patient: &mut Patient,
    row: Row,
    clients: &[Running],
    (writer, balancer): (&Writer, &Balancer),
) -> Vec<Aftermath> {
    let (begun, mut aftermaths) = (Instant::now(), Vec::new());
    if row.length().is_none() || (row.has_bounds() && patient.is_raftkv()) {
        let known = patient.fall_sick();
        let end = row
            .length()
            .map_or(known + OBSERVED + LONGEST_DELAY, |length| begun + length);
        sleep_until(end - LONGEST_DELAY);
        let ticks = writer.ticks();
        // The probe of a frozen node takes a second, which must not prolong the fault.
        patient.assert_is_sick();
        sleep_until(end);
        // Until its next probe, the balancer leads each attempt of a client to the patient.
        let dropped = balancer.first_dropped().expect("the patient is not ready");
        aftermaths.extend(clients.iter().map(|client| {
            let known = if client.column.route == Route::Balancer {
                known.max(dropped)
            } else {
                known
            };
            Aftermath::of(&client.lines(), &ticks, known, end)
        }));
    } else {
        patient.begin();
    }
    if let Some(length) = row.length() {
        patient.recover(begun..begun + length);
        wait_until_back(clients, writer);
        writer.write_quiet_key();
        thread::sleep(AFTERWARDS - LONGEST_DELAY);
    } else {
        writer.write_quiet_key();
    }
    aftermaths
}

/// A client that does not come back is no error of the test: its figures show that.
fn wait_until_back(clients: &[Running], writer: &Writer) {
    let (since, tick) = (Instant::now(), writer.ticks().len() + 1);
    let deadline = Deadline::after(LONGEST_RETURN);
    for client in clients {
        let tick = client.column.client.watches().then_some(tick);
        while !figures::is_back(&client.lines(), since, tick) && !deadline.has_passed() {
            thread::sleep(Duration::from_millis(100));
        }
    }
}

fn put_request(key: &str, value: &str) -> Value {
    json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)})
}

/// The clients call at each full and half second of the clock. A fault that begins at a fixed point between these hits the
/// same calls in both stores.
fn sleep_until_between_calls() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    thread::sleep(Duration::from_millis(u64::from(
        (1100 - now.subsec_millis()) % 1000,
    )));
}

fn sleep_until(time: Instant) {
    thread::sleep(time.saturating_duration_since(Instant::now()));
}
