//! A replica is made from one value, takes each input through one method, and gives its outputs through another.
//!
//! ```text
//! start.rs          the value
//! input.rs          the inputs
//! uninitialized.rs  events of a node without a log
//! requests.rs       acceptance of requests
//! queries.rs        what a driver can read
//! ```

mod input;
mod queries;
mod requests;
mod start;
mod uninitialized;

use raftkv_raft::Time;
use raftkv_raft::simulation::mark;

use super::repair::donor::Donor;
use crate::io::input::Input;
use crate::io::output::Output;
use crate::membership::discovery::bootstrap::Bootstrapped;
use crate::membership::discovery::new_node::NewNode;
use crate::membership::rejoin::loss::RejoinProgress;
use crate::running::RunningNode;
use crate::settings::ReplicaSettings;
use crate::state::mode::Gate;
use crate::state::outbox::Outbox;
use crate::state::warnings::Reported;

pub use start::{Found, Start};

/// The deterministic part of a node, with or without a cluster.
#[derive(Debug)]
pub struct Replica {
    settings: ReplicaSettings,
    rng: fastrand::Rng,
    phase: Phase,
    /// Whether a graceful shutdown has begun.
    is_stopping: bool,
    /// The time until which the node counts as about to serve; `None`: it has passed, or the node has served.
    opening_until: Option<Time>,
    /// See `Input::WallClock`.
    wall_origin_us: Option<u64>,
    /// The last `Input::FreeSpace` before the log exists. The first report to the leader needs it, because the
    /// promotion can precede the next measurement (R64).
    early_space: Option<Input>,
    /// See `Input::Warning`.
    reported: Reported,
    /// The repair of a node that has lost its log and was admitted again.
    rejoin: Option<RejoinProgress>,
    donor: Donor,
    /// Whether [`Output::Restart`] was given.
    has_left: bool,
    out: Outbox,
}

#[derive(Debug)]
enum Phase {
    NewNode(Box<NewNode>),
    /// The log with the bootstrap entry is being created; the node sends nothing until that is durable.
    Creating {
        bootstrapped: Box<Bootstrapped>,
        author: Author,
    },
    Running(Box<RunningNode>),
}

/// Author of the bootstrap entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Author {
    /// This node, which then sends the entry to the other members.
    Itself,
    Another,
}

impl Phase {
    fn running_mut(&mut self) -> Option<&mut RunningNode> {
        match self {
            Phase::Running(running) => Some(running),
            Phase::NewNode(_) | Phase::Creating { .. } => None,
        }
    }
}

impl Replica {
    /// Appends one batch to `outputs`, for all inputs since the last poll.
    pub fn poll(&mut self, now: Time, outputs: &mut Vec<Output>) {
        match &mut self.phase {
            Phase::NewNode(new_node) => {
                if let Some(bootstrapped) = new_node.poll(now, &mut self.rng, &mut self.out) {
                    mark("cluster founded");
                    self.create_log(bootstrapped, Author::Itself);
                }
            }
            Phase::Creating { .. } => {}
            Phase::Running(running) => {
                if self.is_stopping && running.shared.could_hand_over() {
                    running.hand_over(now);
                }
                let released = running.poll(now, self.is_stopping, &mut self.out);
                if let Some(rejoin) = &mut self.rejoin {
                    rejoin.follow(&running.shared, || running.status(now).ready);
                }
                if !released.is_empty() {
                    released.into_iter().for_each(|asked| self.request(now, asked));
                    return self.poll(now, outputs);
                }
                self.out.prepend(running.repair.take_outputs());
            }
        }
        if let Some(until) = self.opening_until
            && (now >= until || self.gate() != Gate::Opening)
        {
            self.opening_until = None;
        }
        self.out.drain_into(outputs);
        if let Some(restart) = self.restart().filter(|_| !self.has_left) {
            self.has_left = true;
            outputs.push(Output::Restart(restart));
        }
    }

    /// Latest time at which [`Replica::poll`] must be called again. It must also be called after each
    /// [`Replica::handle`].
    #[must_use]
    pub fn next_deadline(&self) -> Time {
        if !self.out.is_empty() {
            return Time(0);
        }
        match &self.phase {
            Phase::NewNode(new_node) => new_node.next_deadline(),
            Phase::Creating { .. } => Time::NEVER,
            Phase::Running(running) => running.next_deadline(),
        }
    }

    /// Notes the checksum of the node's access file, which the members compare. A node without a log forgets it, so the
    /// driver repeats it in each batch.
    pub fn note_access_file(&mut self, checksum: u32) {
        if let Some(running) = self.phase.running_mut() {
            running.note_access_file(checksum);
        }
    }

    /// Makes the state deviate from the log, like a defect of memory or program. Only for tests.
    #[cfg(any(test, feature = "simulation"))]
    pub fn corrupt_state(&mut self) {
        if let Phase::Running(running) = &mut self.phase {
            running.shared.store.corrupt();
        }
    }

    pub(super) fn running(&self) -> Option<&RunningNode> {
        match &self.phase {
            Phase::Running(running) => Some(running),
            Phase::NewNode(_) | Phase::Creating { .. } => None,
        }
    }
}
