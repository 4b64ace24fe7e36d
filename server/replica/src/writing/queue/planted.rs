//! Wrong logic of the planted bugs in writes.

use raftkv_protocol::{Answer, Response, Revision};

use super::{Outbox, SharedState, WaitingWrite};

/// Takes the writes out of a batch that was only proposed, and answers them as if they were applied.
pub(super) fn answer_at_once(shared: &SharedState, batch: &mut Vec<WaitingWrite>, out: &mut Outbox) {
    for (number, write) in (0_u64..).zip(batch.drain(..)) {
        let revision = Revision(shared.store.revision().0 + 1 + number);
        let outcome = Ok(Answer::Put { revision });
        let header = shared.header();
        out.answer(write.ticket, Response { header, outcome });
    }
}

/// Answers writes with an unknown outcome, without proposing them.
pub(super) fn lose(shared: &SharedState, batch: Vec<WaitingWrite>, out: &mut Outbox) {
    for write in batch {
        out.answer(write.ticket, shared.unknown("it was dropped"));
    }
}
