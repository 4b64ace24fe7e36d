//! Stores the commit index when no entry takes it to the disk, so that a restart finds the state that clients
//! have seen (R81). Entries that only advance the log time cause no such write.

use std::time::Duration;

use raftkv_protocol::Revision;
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{Entry, EntryKind, Index, Time, Write};
use raftkv_store::Store;

use crate::state::shared::SharedState;

/// Time without a log write after which the commit index gets a write of its own.
const IDLE_AFTER: Duration = Duration::from_millis(400);

/// The numbers of a store that change with its keys, its readable history and its users.
type Visible = (Revision, Revision, u64, bool);

fn visible(store: &Store) -> Visible {
    let users = store.auth();
    (
        store.revision(),
        store.compacted(),
        users.revision(),
        users.is_enabled(),
    )
}

/// The schedule of the next write without entries.
#[derive(Debug)]
pub(crate) struct CommitWrites {
    visible: Visible,
    /// An applied entry after which clients have seen no change.
    needed: Index,
    /// Commit index of the last write.
    written: Index,
    due: Option<Time>,
    /// The process can end after any batch, so nothing is delayed.
    pub(crate) is_stopping: bool,
}

impl CommitWrites {
    pub(crate) fn new(shared: &SharedState) -> CommitWrites {
        CommitWrites {
            visible: visible(&shared.store),
            needed: shared.applied(),
            written: shared.raft.commit(),
            due: None,
            is_stopping: false,
        }
    }

    pub(crate) fn note_written(&mut self, write: &Write) {
        (self.written, self.due) = (write.hard_state.commit, None);
    }

    pub(crate) fn note_applied(&mut self, entry: &Entry) {
        if entry.kind == EntryKind::Configuration {
            self.needed = entry.id.index;
        }
    }

    /// Notes that these entries have to be cut, which the log does only up to its stored commit index.
    pub(crate) fn note_damaged(&mut self, through: Index) {
        planted!("cut_waits_for_an_unstored_commit" => return);
        self.needed = self.needed.max(through);
    }

    pub(crate) fn propose(&mut self, shared: &mut SharedState, now: Time) {
        let present = visible(&shared.store);
        if std::mem::replace(&mut self.visible, present) != present {
            self.needed = shared.applied();
        }
        // The member list is that of the commit index, also while entries wait to be applied.
        let is_needed = self.needed > self.written || shared.applied() < shared.raft.commit();
        if !is_needed
            || shared.raft.is_commit_written()
            || mutant("restart_ignores_changes_of_users_in_the_log")
        {
            self.due = None;
        } else if self.is_stopping || now >= *self.due.get_or_insert(now.after(IDLE_AFTER)) {
            mark("commit index written without entries");
            shared.raft.write_commit();
        }
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.due.unwrap_or(Time::NEVER)
    }
}
