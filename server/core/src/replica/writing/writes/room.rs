//! Refusals of writes for which the leader's disk has no room (R104). `surveys.rs` has those for the deletes of ranges.

use raftkv_protocol::{Command, ErrorCode, decode_command};
use raftkv_raft::simulation::mark;

use super::WaitingWrite;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::space::{EXHAUSTED, deleted_bytes};

pub(super) const NO_ROOM_TO_DELETE: &str =
    "a delete writes its keys again, and the disk has no room for so many; nothing was changed";

/// Refuses the puts of `batch` for which there is no disk space.
pub(super) fn refuse_without_space(core: &mut Core, batch: &mut Vec<WaitingWrite>, out: &mut Outbox) {
    let lacks_room =
        |write: &mut WaitingWrite| !core.space.takes(write.stored_bytes()) && write.command.grows_the_store();
    for write in Vec::from_iter(batch.extract_if(.., lacks_room)) {
        mark("put refused for want of space");
        out.answer(
            write.ticket,
            core.refusal(ErrorCode::NoSpace, &core.space.explanation()),
        );
    }
    refuse_large_deletes(core, batch, out);
    refuse_large_leases(core, batch, out);
    refuse_all_if_exhausted(core, batch, out);
    if core.space.is_recovering() && batch.iter().any(|write| write.command.grows_the_store()) {
        core.space.note_put();
    }
}

/// Refuses all writes before they fill a disk on which no merge can free the space of deleted keys.
fn refuse_all_if_exhausted(core: &mut Core, batch: &mut Vec<WaitingWrite>, out: &mut Outbox) {
    if !core.space.lacks_room_for_merges() {
        return;
    }
    let lacks_room = |write: &mut WaitingWrite| {
        if write.command.only_reads() {
            return false;
        }
        let could_fill = core.could_fill_the_disk();
        if !could_fill {
            core.space.note_unmeasured(write.command.encoded().len() as u64);
        }
        could_fill
    };
    let refused = Vec::from_iter(batch.extract_if(.., lacks_room));
    let (code, message) = match core.is_disk_exhausted() {
        true => (ErrorCode::NoSpace, EXHAUSTED),
        false => (
            ErrorCode::Overloaded,
            "the disk is tight, and earlier changes are not flushed yet; nothing was proposed, retry",
        ),
    };
    for write in refused {
        out.answer(write.ticket, core.refusal(code, message));
    }
}

/// Refuses the transactions without a put that name more keys than the disk can delete.
fn refuse_large_deletes(core: &Core, batch: &mut Vec<WaitingWrite>, out: &mut Outbox) {
    if batch.is_empty() || core.space.most_deleted_bytes().is_none() {
        return;
    }
    let space = core.space.after_memtable(core.store.memtables_bytes().1);
    let is_too_large = |write: &mut WaitingWrite| {
        let encoded = write.command.encoded();
        let needed = encoded.len() as u64 + deleted_bytes((0, encoded.len() as u64));
        space.most_deleted_bytes().is_some_and(|most| needed > most)
            && is_transaction(encoded)
            && !write.command.only_reads()
            && !write.command.grows_the_store()
    };
    for write in batch.extract_if(.., is_too_large) {
        out.answer(
            write.ticket,
            core.refusal(
                ErrorCode::NoSpace,
                &format!("{NO_ROOM_TO_DELETE}. Free disk space"),
            ),
        );
    }
}

fn is_transaction(encoded: &[u8]) -> bool {
    match decode_command(encoded) {
        Ok(Command::Once { command, .. }) => is_transaction(command),
        command => matches!(command, Ok(Command::Txn(_) | Command::EtcdTxn(_))),
    }
}

/// Refuses the puts with a lease whose end would not fit on a full disk.
fn refuse_large_leases(core: &Core, batch: &mut Vec<WaitingWrite>, out: &mut Outbox) {
    let is_too_large = |id| deleted_bytes(core.store.leased_keys(id)) > core.space.most_leased_bytes();
    if batch.is_empty() || !is_too_large(None) {
        return;
    }
    let overfills = |write: &mut WaitingWrite| {
        let command = decode_command(write.command.encoded()).ok();
        let leases = command
            .filter(Command::grows_the_store)
            .map(|command| command.used_leases());
        leases.into_iter().flatten().any(|id| is_too_large(Some(id)))
    };
    for write in batch.extract_if(.., overfills) {
        let message = "a full disk would have no room for the end of a lease with more keys; nothing was changed. Use \
            another lease, or raise --disk-reserve-mib";
        out.answer(write.ticket, core.refusal(ErrorCode::TooLarge, message));
    }
}
