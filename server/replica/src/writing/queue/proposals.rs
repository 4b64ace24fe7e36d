//! The log entries for a batch of writes.

use bytes::{Bytes, BytesMut};
use raftkv_protocol::Author;
use raftkv_raft::{EntryKind, Proposal, Stamp};
use raftkv_store::BatchAuthors;

use super::WaitingWrite;

/// Creates the proposals of a batch. Their payloads are copied into one block, which releases the read
/// buffers they arrived in and costs one allocation per batch. The block lives until its last entry leaves
/// the in-memory tail of the log.
pub(super) fn of_writes(batch: &[WaitingWrite], stamp: Stamp) -> Vec<Proposal> {
    let size = batch.iter().map(|write| write.command.encoded().len()).sum();
    let mut block = BytesMut::with_capacity(size);
    for write in batch {
        block.extend_from_slice(write.command.encoded());
    }
    let mut block: Bytes = block.freeze();
    let proposal = |write: &WaitingWrite| Proposal {
        kind: EntryKind::Command,
        stamp: write.command.once().map_or(stamp, |once| Stamp {
            session: once.session.0,
            sequence: once.sequence,
            first_unacknowledged: once.first_unacknowledged,
            ..stamp
        }),
        payload: block.split_to(write.command.encoded().len()),
    };
    batch.iter().map(proposal).collect()
}

/// Creates the entry that precedes a batch and names its authors; `None` if there are none.
pub(super) fn of_authors(batch: &[WaitingWrite], stamp: Stamp) -> Option<Proposal> {
    let authors = batch.iter().map(|write| write.command.author().map(Author::name));
    let is_named = authors.clone().any(|author| author.is_some());
    is_named.then(|| Proposal {
        kind: EntryKind::Command,
        stamp,
        payload: BatchAuthors::command(authors).encoded().clone(),
    })
}
