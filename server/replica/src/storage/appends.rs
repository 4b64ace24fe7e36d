//! Keeps the leader's entries from filling this node's disk (R104).
//!
//! An append is cut before the first put that would leave less than half of the reserve, and the following appends are dropped
//! for a while. To the leader that is a loss of messages, so it can be of any release. Heartbeats and votes continue.
//!
//! If the put is still uncommitted when it comes again, the cluster needs this node, and deletes wait behind the put.
//! Then the node stores it, down to an eighth of the reserve.
//!
//! At the floor the append is cut before its first new entry, because even a delete takes space until the next merge.

use std::time::Duration;

use raftkv_protocol::decode_command;
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{Entry, EntryKind, Envelope, Index, Message, Term, Time};

use crate::state::shared::SharedState;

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
fn takes_space(shared: &SharedState, entry: &Entry) -> bool {
    let grows = || decode_command(&entry.payload).is_ok_and(|command| command.grows_the_store());
    !shared.mode().applies || (entry.kind == EntryKind::Command && grows())
}

/// The first new entry that would leave less than the fraction `1 / kept` of the reserve free, together with those before it.
/// The leader repeats a cut append with as many entries as it can, so a node that took all or nothing might never continue.
fn first_without_free_space(shared: &SharedState, entries: &[Entry], kept: u64) -> Option<Index> {
    let is_at_min_free = shared.space.is_at_min_free() && !mutant("entries_stored_at_the_floor");
    let (last, mut bytes) = (shared.raft.last().index, 0);
    let lacks_free_space = |entry: &&Entry| {
        bytes += entry.size_bytes() as u64;
        let fits = shared.space.can_append(bytes, kept) || mutant("full_follower_keeps_appending");
        is_at_min_free || (!fits && takes_space(shared, entry))
    };
    let mut new = entries.iter().filter(|entry| entry.id.index > last);
    new.find(lacks_free_space).map(|entry| entry.id.index)
}

impl Appends {
    /// Removes the entries without free space from a consensus message. Returns `false` if it is to be dropped.
    pub(crate) fn limit(&mut self, shared: &mut SharedState, now: Time, envelope: &mut Envelope) -> bool {
        let (term, last) = (envelope.term, shared.raft.last().index);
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
        if term < shared.raft.term() || prev.index > last {
            return true;
        }
        let mut held_back = first_without_free_space(shared, entries, KEPT);
        if let Some(index) = held_back.filter(|index| *commit < *index) {
            if cut.is_some_and(|cut| cut.index == index) {
                self.needed_until = now.after(PAUSE);
            }
            if now < self.needed_until {
                held_back = first_without_free_space(shared, entries, KEPT_IF_NEEDED);
            }
        }
        if let Some(index) = held_back {
            mark("append cut for lack of space");
            entries.retain(|entry| entry.id.index < index);
            self.cut = Some(Cut { index, term, at: now });
        }
        let new = entries.iter().filter(|entry| entry.id.index > last);
        shared
            .space
            .note_appended(new.map(|entry| entry.size_bytes() as u64).sum());
        true
    }

    /// Returns whether the node lacks the entry before which it has cut an append.
    pub(crate) fn lacks_entry(&self, shared: &SharedState) -> bool {
        self.cut.is_some_and(|cut| cut.index > shared.raft.last().index)
    }
}
