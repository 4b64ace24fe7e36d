//! A replica is made from one value, takes each input through one method, and gives its outputs through another.
//!
//! ```text
//! start.rs     the value
//! input.rs     the inputs
//! unformed.rs  events of a node without a log
//! requests.rs  acceptance of requests
//! queries.rs   what a driver can read
//! ```

mod input;
mod queries;
mod requests;
mod start;
mod unformed;

use raftkv_raft::Time;
use raftkv_raft::simulation::mark;

use super::formed::Formed;
use super::peers::standing::bootstrap::Bootstrapped;
use super::peers::standing::loss::RejoinProgress;
use super::peers::standing::newcomer::Newcomer;
use super::repair::donor::Donor;
use super::shared::input::Input;
use super::shared::mode::Gate;
use super::shared::outbox::Outbox;
use super::shared::warnings::Reported;
use super::types::config::ReplicaSettings;
use super::types::output::Output;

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
    Newcomer(Box<Newcomer>),
    /// The log with the bootstrap entry is being created; the node sends nothing until that is durable.
    Creating {
        bootstrapped: Box<Bootstrapped>,
        author: Author,
    },
    Formed(Box<Formed>),
}

/// Author of the bootstrap entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Author {
    /// This node, which then sends the entry to the other members.
    Itself,
    Another,
}

impl Phase {
    fn formed_mut(&mut self) -> Option<&mut Formed> {
        match self {
            Phase::Formed(formed) => Some(formed),
            Phase::Newcomer(_) | Phase::Creating { .. } => None,
        }
    }
}

impl Replica {
    /// Appends one batch to `outputs`, for all inputs since the last poll.
    pub fn poll(&mut self, now: Time, outputs: &mut Vec<Output>) {
        match &mut self.phase {
            Phase::Newcomer(newcomer) => {
                if let Some(bootstrapped) = newcomer.poll(now, &mut self.rng, &mut self.out) {
                    mark("cluster founded");
                    self.create_log(bootstrapped, Author::Itself);
                }
            }
            Phase::Creating { .. } => {}
            Phase::Formed(formed) => {
                if self.is_stopping && formed.core.could_hand_over() {
                    formed.hand_over(now);
                }
                let released = formed.poll(now, self.is_stopping, &mut self.out);
                if let Some(rejoin) = &mut self.rejoin {
                    rejoin.follow(&formed.core, || formed.status(now).ready);
                }
                if !released.is_empty() {
                    released.into_iter().for_each(|asked| self.request(now, asked));
                    return self.poll(now, outputs);
                }
                self.out.prepend(formed.repair.take_outputs());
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
            Phase::Newcomer(newcomer) => newcomer.next_deadline(),
            Phase::Creating { .. } => Time::NEVER,
            Phase::Formed(formed) => formed.next_deadline(),
        }
    }

    /// Notes the checksum of the node's access file, which the members compare. A node without a log forgets it, so the
    /// driver repeats it in each batch.
    pub fn note_access_file(&mut self, checksum: u32) {
        if let Some(formed) = self.phase.formed_mut() {
            formed.note_access_file(checksum);
        }
    }

    /// Makes the state deviate from the log, like a defect of memory or program. Only for tests.
    #[cfg(any(test, feature = "simulation"))]
    pub fn corrupt_state(&mut self) {
        if let Phase::Formed(formed) = &mut self.phase {
            formed.core.store.corrupt();
        }
    }

    pub(super) fn formed(&self) -> Option<&Formed> {
        match &self.phase {
            Phase::Formed(formed) => Some(formed),
            Phase::Newcomer(_) | Phase::Creating { .. } => None,
        }
    }
}
