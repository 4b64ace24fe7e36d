//! Wrong logic of the planted bugs in writes.

use raftkv_protocol::{Answer, Response, Revision};

use super::{Core, Outbox, WaitingWrite};

/// Takes the writes out of a batch that was only proposed, and answers them as if they were applied.
pub(super) fn answer_at_once(core: &Core, batch: &mut Vec<WaitingWrite>, out: &mut Outbox) {
    for (number, write) in (0_u64..).zip(batch.drain(..)) {
        let revision = Revision(core.store.revision().0 + 1 + number);
        let outcome = Ok(Answer::Put { revision });
        let header = core.header();
        out.answer(write.ticket, Response { header, outcome });
    }
}

/// Answers writes with an unknown outcome, without proposing them.
pub(super) fn drop_all(core: &Core, batch: Vec<WaitingWrite>, out: &mut Outbox) {
    for write in batch {
        out.answer(write.ticket, core.unknown("it was dropped"));
    }
}
