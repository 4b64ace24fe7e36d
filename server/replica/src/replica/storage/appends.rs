//! Keeps the leader's entries from filling this node's disk (R104).
//!
//! Below half of the reserve, an append is cut before its first put, and the following appends are dropped for a
//! while. To the leader that is a loss of messages, so it can be of any release. Heartbeats and votes continue.
//!
//! If the put is still uncommitted when it comes again, the cluster needs this node, and deletes wait behind the put.
//! Then the node stores it, down to an eighth of the reserve.
//!
//! At the floor the append is cut before its first new entry, because even a delete takes space until the next merge.

use std::time::Duration;

use raftkv_protocol::decode_command;
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{Entry, EntryKind, Envelope, Index, Message, Term, Time};

use crate::replica::shared::core::Core;

/// Fraction of the reserve that puts leave free, and the fraction if the cluster needs this node.
const KEPT: u64 = 2;
const KEPT_IF_NEEDED: u64 = 8;

// A needed node must store more than it would otherwise, and leave room for deletes (R104).
const _: () = assert!(1 < KEPT && KEPT < KEPT_IF_NEEDED);

/// Time for which appends are dropped after a cut, and for which a needed node makes no further cut.
const PAUSE: Duration = Duration::from_secs(1);

/// The entry before which an append was cut.
#[derive(Clone, Copy, Debug)]
struct Cut {
    index: Index,
    /// Term of the sender.
    term: Term,
    at: Time,
}

/// The decisions about appends.
#[derive(Debug, Default)]
pub(crate) struct Appends {
    cut: Option<Cut>,
    needed_until: Time,
}

/// Returns whether an entry takes space for good. A node that does not apply never cuts its log.
fn takes_space(core: &Core, entry: &Entry) -> bool {
    let grows = || decode_command(&entry.payload).is_ok_and(|command| command.grows_the_store());
    !core.mode().applies || (entry.kind == EntryKind::Command && grows())
}

impl Appends {
    /// Removes the entries without room from a consensus message. Returns `false` if it is to be dropped.
    pub(crate) fn limit(&mut self, core: &mut Core, now: Time, envelope: &mut Envelope) -> bool {
        let (term, last) = (envelope.term, core.raft.last().index);
        let Message::Append {
            prev,
            commit,
            entries,
            ..
        } = &mut envelope.message
        else {
            return true;
        };
        let cut = self.cut.filter(|cut| cut.term == term && cut.index > last);
        if cut.is_some_and(|cut| now.since(cut.at) < PAUSE) {
            return false;
        }
        // Raft refuses these.
        if term < core.raft.term() || prev.index > last {
            return true;
        }
        let new = || entries.iter().filter(|entry| entry.id.index > last);
        let bytes: u64 = new().map(|entry| entry.size_bytes() as u64).sum();
        let fits = core.space.can_append(bytes, KEPT) || mutant("full_follower_keeps_appending");
        let is_at_floor = core.space.is_at_floor() && !mutant("entries_stored_at_the_floor");
        let is_held_back = |entry: &&Entry| is_at_floor || (!fits && takes_space(core, entry));
        if let Some(index) = new().find(is_held_back).map(|entry| entry.id.index) {
            let is_uncommitted = *commit < index;
            if is_uncommitted && cut.is_some_and(|cut| cut.index == index) {
                self.needed_until = now.after(PAUSE);
            }
            let is_needed = is_uncommitted && now < self.needed_until;
            if is_at_floor || !is_needed || !core.space.can_append(bytes, KEPT_IF_NEEDED) {
                mark("append cut for lack of space");
                entries.retain(|entry| entry.id.index < index);
                self.cut = Some(Cut { index, term, at: now });
                return true;
            }
        }
        core.space.note_appended(bytes);
        true
    }

    /// Returns whether the node lacks the entry before which it has cut an append.
    pub(crate) fn lacks_entry(&self, core: &Core) -> bool {
        self.cut.is_some_and(|cut| cut.index > core.raft.last().index)
    }
}
