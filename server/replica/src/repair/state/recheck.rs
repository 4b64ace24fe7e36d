//! Schedule for the verification of a state that has failed, while no other one can take its place (R100).
//!
//! Network storage returns `EIO` during an outage, often to all members at once, and an operator can put a file back. A final verdict
//! would then end a cluster whose files are intact. Resuming is as safe as a restart after a crash: the node has applied nothing
//! meanwhile, has kept its log and its vote (R82), and its files hold the state of one flush (R45).

use raftkv_raft::Time;
use raftkv_raft::simulation::planted;

use crate::state::shared::SharedState;

/// The pause after a failure begins with one election time-out, and doubles this many times.
const MAX_DOUBLINGS: u32 = 5;

/// The pause is at least this many times the duration of the verification, because the log uses the same disk.
const REST: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Recheck {
    is_due: bool,
    running_since: Option<Time>,
    /// The running verification has begun before the present damage was found, or on a former store.
    is_outdated: bool,
    not_before: Time,
    failures: u32,
    /// The reason of the last failure.
    failure: Option<String>,
}

impl Recheck {
    /// Forgets all results, also that of a running verification.
    pub(super) fn begin_anew(&mut self) {
        *self = Recheck {
            is_due: self.is_due,
            running_since: self.running_since,
            is_outdated: self.running_since.is_some(),
            ..Recheck::default()
        };
    }

    /// Requests a verification, unless one runs or has just failed.
    pub(super) fn want(&mut self, now: Time) {
        planted!("damage_tested_again_only_once" if self.failures > 0 => return);
        if self.running_since.is_none() && now >= self.not_before {
            (self.is_due, self.running_since) = (true, Some(now));
        }
    }

    pub(super) fn take_due(&mut self) -> bool {
        std::mem::take(&mut self.is_due)
    }

    /// Handles the result. Returns whether the state has passed.
    pub(super) fn ended(&mut self, shared: &SharedState, now: Time, result: Result<(), String>) -> bool {
        let Some(since) = self.running_since.take() else {
            return false;
        };
        if std::mem::take(&mut self.is_outdated) {
            return false;
        }
        let pause = shared.config.raft.election_timeout * (1 << self.failures);
        self.not_before = now.after(pause.max(now.since(since) * REST));
        self.failures = MAX_DOUBLINGS.min(self.failures + 1);
        self.failure = result.err();
        self.failure.is_none()
    }

    /// Returns whether the state has failed, and after a read error for so long that it is no outage.
    pub(super) fn is_final(&self, is_read_error: bool) -> bool {
        self.failure.is_some() && (!is_read_error || self.failures == MAX_DOUBLINGS)
    }

    /// Adds the last failure to the description of an obstacle.
    pub(super) fn added_to(&self, obstacle: String) -> String {
        match &self.failure {
            Some(failure) => {
                format!("{obstacle}. It resumes when its own files pass their checks, but {failure}")
            }
            None => obstacle,
        }
    }
}
