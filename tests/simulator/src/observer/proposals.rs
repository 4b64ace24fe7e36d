//! Checks of the entries that carry a client's put (I13, I18).
//!
//! A put that is reported as failed, or proposed again, takes effect wrongly only if its first entry is committed
//! later. These checks fail as soon as that is possible.

use raftkv_protocol::{Command, decode_command};
use raftkv_raft::{Entry, EntryId, EntryKind};

use super::{Attempt, Observer};

/// Returns the attempt that an entry carries for a client with single-key operations. Others repeat their requests.
fn attempt_in(entry: &Entry) -> Option<Attempt> {
    (entry.kind == EntryKind::Command).then_some(())?;
    match decode_command(&entry.payload).ok()? {
        Command::Put { key, value, .. } if key.starts_with(b"key") || key.starts_with(b"ttl") => {
            Attempt::of_value(value)
        }
        _ => None,
    }
}

impl Observer {
    /// Checks an entry that a leader has just made.
    pub(super) fn proposed(&mut self, view: usize, entry: &Entry) {
        let Some(attempt) = attempt_in(entry) else {
            return;
        };
        if self.failed_attempts.contains(&attempt) {
            let what = format!("proposes {attempt:?}, which was reported as failed");
            self.violate_at("I18", view, what);
        }
        if let Some(first) = self.possible_entry_of(attempt) {
            let what = format!("proposes {attempt:?} as {}, although {first} has it", entry.id);
            self.violate_at("I13", view, what);
        }
        self.proposals.insert(attempt, entry.id);
    }

    /// Returns the entry of an attempt, if it has had an effect or still can. A committed one has none if its client has
    /// lost its rights.
    pub(super) fn possible_entry_of(&self, attempt: Attempt) -> Option<EntryId> {
        let id = *self.proposals.get(&attempt)?;
        let is_open =
            id.index.get() > self.decided.len() as u64 && self.decided_terms.last() <= Some(&id.term.0);
        (is_open || self.model.effect(attempt).is_some()).then_some(id)
    }
}
