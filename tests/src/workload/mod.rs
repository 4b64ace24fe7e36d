//! Is the history of a cluster under load linearizable?
//!
//! Clients load a cluster and record all answers for the linearizability checker. Each client is a thread
//! that sends one request at a time. It changes its node from time to time. Every value is unique, so each
//! answer identifies the write that it shows.
//!
//! ```text
//! interface.rs         interface to a node, and the HTTP API
//! native_interface.rs  the client library
//! etcd_interface.rs    the etcd API
//! etcd_watchers.rs     etcd clients that watch and compact
//! etcd_cache.rs        rules for their events
//! anonymous.rs         clients without a login
//! setup.rs             clusters for tests with faults
//! mix.rs               distribution of the operations
//! tests.rs             clients with a simulated store
//! ```

mod anonymous;
mod etcd_cache;
pub(crate) mod etcd_interface;
mod etcd_watchers;
mod interface;
mod mix;
mod native_interface;
mod setup;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::Revision;

use crate::harness::{Cluster, Deadline, HttpClient};
use crate::linearizability::{
    Action, ClientId, History, Operation, Outcome, SharedRecorder, StepLimit, check,
};
use crate::pace::{Burst, Pace};

pub use anonymous::AnonymousClients;
pub use etcd_interface::EtcdInterface;
use etcd_interface::Port;
pub use etcd_watchers::{Compactor, EtcdWatchers};
pub use interface::{Ended, HttpInterface, Interface};
pub use mix::Mix;
pub use native_interface::{NativeInterface, client};
pub use setup::Setup;

/// Load from the clients.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Number of clients.
    pub clients: u32,
    /// Keys that they use.
    pub keys: Keys,
    /// Operations that they draw.
    pub mix: Mix,
    /// Every second value has a random length up to this one. The others have a few bytes.
    pub value_bytes: usize,
    /// Seed of all random decisions of the clients. Their answers do not depend on it.
    pub seed: u64,
}

/// Selection of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// This number of keys, shared by all clients. Few keys cause many conflicts.
    Shared(u64),
    /// A new key for each operation, so that each acknowledged write can be read back.
    OwnEach,
}

/// Running clients.
#[derive(Debug)]
pub struct Workload {
    recorder: Arc<SharedRecorder>,
    stop: Arc<AtomicBool>,
    pace: Arc<Pace>,
    clients: Vec<JoinHandle<()>>,
}

impl Workload {
    /// Starts the clients. `open` returns the interfaces of each: one per node, or one that finds the right
    /// node itself.
    ///
    /// # Panics
    /// Panics if threads cannot be started.
    #[must_use]
    pub fn start(plan: Plan, open: impl Fn(ClientId) -> Vec<Box<dyn Interface>>) -> Workload {
        Workload::resume(plan, Arc::default(), open)
    }

    /// Continues a history like [`Workload::start`], after the clients of the last round have stopped.
    ///
    /// # Panics
    /// Panics if threads cannot be started.
    #[must_use]
    pub fn resume(
        plan: Plan,
        recorder: Arc<SharedRecorder>,
        open: impl Fn(ClientId) -> Vec<Box<dyn Interface>>,
    ) -> Workload {
        let (stop, pace) = (
            Arc::new(AtomicBool::new(false)),
            Arc::new(Pace::new(plan.clients)),
        );
        let start = |number| {
            let client = Client {
                id: ClientId(number),
                interfaces: open(ClientId(number)),
                plan,
                rng: fastrand::Rng::with_seed(plan.seed ^ (u64::from(number) << 32)),
                recorder: Arc::clone(&recorder),
                pace: Arc::clone(&pace),
            };
            let stop = Arc::clone(&stop);
            let thread = std::thread::Builder::new().name(format!("client {number}"));
            thread
                .spawn(move || client.run(&stop))
                .expect("a thread for a client")
        };
        let clients = (0..plan.clients).map(start).collect();
        Workload {
            recorder,
            stop,
            pace,
            clients,
        }
    }

    /// Waits until `more` further requests were answered.
    ///
    /// # Panics
    /// Panics if they are not answered before the deadline.
    #[track_caller]
    pub fn wait_for_answers(&self, more: u64, deadline: Deadline) {
        self.pace.wait_for_answers(more, deadline);
    }

    /// Keeps the clients at full speed, which they otherwise have only in and just after a wait for answers.
    pub fn burst(&self) -> Burst<'_> {
        self.pace.burst()
    }

    /// Stops each client after its current answer, and returns the recorded history.
    ///
    /// # Panics
    /// Panics if a client did.
    #[must_use]
    pub fn finish(mut self) -> Arc<SharedRecorder> {
        self.stop.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            client.join().expect("a client that only records its answers");
        }
        Arc::clone(&self.recorder)
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

struct Client {
    id: ClientId,
    interfaces: Vec<Box<dyn Interface>>,
    plan: Plan,
    rng: fastrand::Rng,
    recorder: Arc<SharedRecorder>,
    pace: Arc<Pace>,
}

/// Probability that a client changes its node after an answer.
const MOVES: f64 = 0.1;

/// Delay after a refusal, so that refused requests do not become the main load.
const REFUSED_WAIT: Duration = Duration::from_millis(5);

impl Client {
    /// Returns a value that begins with `unique`. The rest cannot be compressed.
    fn value(&mut self, mut unique: String) -> Bytes {
        if self.plan.value_bytes > 0 && self.rng.bool() {
            let more = self
                .rng
                .usize(..self.plan.value_bytes)
                .saturating_sub(unique.len());
            unique.extend(std::iter::repeat_with(|| self.rng.alphanumeric()).take(more));
        }
        Bytes::from(unique)
    }

    fn run(mut self, stop: &AtomicBool) {
        let mut interface = self.rng.usize(0..self.interfaces.len());
        let mut seen_revision = 0;
        let mut number = 0_u64;
        while !stop.load(Ordering::Relaxed) {
            number += 1;
            let unique = format!("{}-{number}-{:x}", self.id.0, self.plan.seed);
            let key = Bytes::from(match self.plan.keys {
                Keys::Shared(keys) => format!("key{}", self.rng.u64(0..keys)),
                Keys::OwnEach => format!("key{unique}"),
            });
            let value = self.value(unique);
            let action = self.plan.mix.draw(&mut self.rng, value, seen_revision);
            let id = self.recorder.invoke(self.id, key.clone(), action.clone());
            match self.interfaces[interface].execute(&key, &action) {
                Ended::Answered(outcome) => {
                    seen_revision = mix::revision_of(&outcome).unwrap_or(seen_revision);
                    self.recorder.answered(id, outcome);
                    self.pace.count();
                }
                Ended::Failed => {
                    self.recorder.failed(id);
                    interface = self.rng.usize(0..self.interfaces.len());
                    std::thread::sleep(REFUSED_WAIT);
                }
                // The recorder treats the operation as unknown until an answer is recorded.
                Ended::Unknown => interface = self.rng.usize(0..self.interfaces.len()),
            }
            if self.rng.f64() < MOVES {
                interface = self.rng.usize(0..self.interfaces.len());
            }
            self.pace.rest_thread();
        }
    }
}

/// Returns the interfaces of one client, each with this timeout. A third of the clients each use the HTTP API
/// of all nodes, the client library, which knows the whole cluster, and the etcd API of all nodes.
#[must_use]
pub fn interfaces(cluster: &Cluster, client: ClientId, timeout: Duration) -> Vec<Box<dyn Interface>> {
    let (ports, token) = (Port::all(cluster).into_iter(), cluster.token());
    let http = |port: Port| {
        Box::new(HttpInterface(HttpClient::with_token(port.number, timeout, token))) as Box<dyn Interface>
    };
    let etcd = |port| Box::new(EtcdInterface::new(port, timeout)) as Box<dyn Interface>;
    match client.0 % 3 {
        0 => ports.map(http).collect(),
        1 => vec![Box::new(NativeInterface::with_token(
            &cluster.native_ports(),
            timeout,
            token,
        ))],
        _ => ports.map(etcd).collect(),
    }
}

/// Acknowledged put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcknowledgedPut {
    /// Key of the put.
    pub key: Bytes,
    /// Written value.
    pub value: Bytes,
    /// Revision in the acknowledgement.
    pub revision: Revision,
}

/// Returns all acknowledged puts of a history.
#[must_use]
pub fn acknowledged_puts(history: &History) -> Vec<AcknowledgedPut> {
    let acknowledged = |operation: &Operation| match (&operation.action, operation.outcome()) {
        (Action::Put { value, .. }, Some(Outcome::Put { revision })) => Some(AcknowledgedPut {
            key: operation.key.clone(),
            value: value.clone(),
            revision: *revision,
        }),
        _ => None,
    };
    history.operations().iter().filter_map(acknowledged).collect()
}

/// Checks that the history is linearizable, and prints its size.
///
/// # Panics
/// Panics if the history is not linearizable, or if the check did not finish.
#[track_caller]
pub fn assert_linearizable(history: &History) {
    let operations = history.operations();
    let unknown = operations
        .iter()
        .filter(|operation| operation.outcome().is_none())
        .count();
    let changes = operations.iter().filter_map(Operation::change).count();
    println!(
        "{} operations, {changes} known changes, {unknown} with an unknown outcome",
        operations.len()
    );
    if let Err(error) = check(history, StepLimit::default()).into_result() {
        panic!("{error}");
    }
}
