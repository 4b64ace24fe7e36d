//! Stores the commit index when no entry takes it to the disk, so that a restart finds the state that clients
//! have seen.

use std::time::Duration;

use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{Raft, Time};

/// Time without a log write after which the commit index gets a write of its own.
const IDLE_AFTER: Duration = Duration::from_millis(400);

/// The schedule of the next write without entries.
#[derive(Debug, Default)]
pub(super) struct CommitWrites {
    due: Option<Time>,
    /// The process can end after any batch, so nothing is delayed.
    pub(super) is_stopping: bool,
}

impl CommitWrites {
    /// Notes a log write, which has the commit index of its time.
    pub(super) fn note_written(&mut self) {
        self.due = None;
    }

    pub(super) fn propose(&mut self, raft: &mut Raft, now: Time) {
        if raft.is_commit_written() || mutant("restart_ignores_changes_of_users_in_the_log") {
            self.due = None;
        } else if self.is_stopping || now >= *self.due.get_or_insert(now.after(IDLE_AFTER)) {
            mark("commit index written without entries");
            raft.write_commit();
        }
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.due.unwrap_or(Time::NEVER)
    }
}
