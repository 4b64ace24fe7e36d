//! Keeps the leader's entries from filling this node's disk (R104).
//!
//! Below half of the reserve, an append is cut before its first put, and the following appends are dropped for a
//! while. To the leader that is a loss of messages, so it can be of any release. Heartbeats and votes continue.
//!
//! If the put is still uncommitted when it comes again, the cluster needs this node, and deletes wait behind the put.
//! Then the node stores it, down to an eighth of the reserve.
//!
//! Below that, and without room for a merge, deletes only take space too. The node then stores a few more entries, which
//! suffice for elections and trims, and treats all further commands as puts.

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

/// Fraction of the reserve for those last entries, and the space that each write takes at least.
const LAST_ENTRIES: u64 = 64;
const BLOCK_BYTES: u64 = 4096;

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
    /// Size of the last entries so far.
    last_bytes: u64,
}

/// Returns whether an entry takes space for good. A node that does not apply never cuts its log.
fn takes_space(core: &Core, entry: &Entry, is_spent: bool) -> bool {
    let grows = || decode_command(&entry.payload).is_ok_and(|command| command.grows_the_store());
    !core.mode().applies || (entry.kind == EntryKind::Command && (is_spent || grows()))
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
        let disk = core.space.statistics();
        let reserve_bytes = core.config.retention.reserve_bytes;
        let is_last =
            core.space.lacks_room_for_merges() && disk.free_bytes < Some(reserve_bytes / KEPT_IF_NEEDED);
        let last_bytes = u64::from(is_last) * (self.last_bytes + bytes.next_multiple_of(BLOCK_BYTES));
        let is_spent =
            last_bytes > reserve_bytes / LAST_ENTRIES && !mutant("full_follower_stores_all_deletes");
        if !fits
            && let Some(index) = new()
                .find(|entry| takes_space(core, entry, is_spent))
                .map(|entry| entry.id.index)
        {
            let is_uncommitted = *commit < index;
            if is_uncommitted && cut.is_some_and(|cut| cut.index == index) {
                self.needed_until = now.after(PAUSE);
            }
            if !(is_uncommitted && now < self.needed_until && core.space.can_append(bytes, KEPT_IF_NEEDED)) {
                mark("append cut for lack of space");
                entries.retain(|entry| entry.id.index < index);
                self.cut = Some(Cut { index, term, at: now });
                return true;
            }
        }
        self.last_bytes = last_bytes;
        core.space.note_appended(bytes);
        true
    }

    /// Describes the wait for disk space, while the node lacks the entry before which it has cut an append.
    pub(crate) fn shortage(&self, core: &Core) -> Option<String> {
        self.cut.filter(|cut| cut.index > core.raft.last().index)?;
        let disk = core.space.statistics();
        Some(format!(
            "this node has stopped storing new entries, because they would take half of its disk reserve of {} MiB: \
             {} MiB are free. Free disk space or delete keys; the node keeps voting, and continues by itself",
            disk.reserve_bytes >> 20,
            disk.free_bytes.unwrap_or(0) >> 20,
        ))
    }
}
