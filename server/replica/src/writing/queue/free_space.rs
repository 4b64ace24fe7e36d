//! Refusals of writes for lack of disk space (R104). `surveys.rs` has those for the deletes of ranges.

use raftkv_protocol::{Command, ErrorCode, decode_command, decode_inner};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, planted};

use super::{WaitingWrite, Writes};
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::state::space::{Fit, deleted_bytes};

pub(super) const NO_ROOM_TO_DELETE: &str =
    "a delete writes its keys again, and the disk has no room for so many; nothing was changed";

const TOO_LARGE: &str = "the leader's disk has too little free space for a write of this size, which can take four times as \
    much; nothing was written. Free disk space, or write less at once";

const TOO_FAST: &str = "puts arrive faster than the leader can measure the space that they take on its small disk; nothing \
    was written, retry";

/// What happens to a write that is not proposed.
enum Verdict {
    Refused(ErrorCode, String),
    /// The leader is low, but a quorum is not, so it is about to hand over. One disk must not cost the clients an error.
    WaitsForSuccessor,
}

/// Decides about a put. This is the only place that refuses one for lack of space. `None`: it is accepted, or is no put.
fn judge(shared: &mut SharedState, write: &WaitingWrite) -> Option<Verdict> {
    let space = &mut shared.space;
    let fit = match space.is_low() || space.voters.lack().is_some() {
        true => None,
        false => Some(space.take(write.stored_bytes())),
    };
    // Most writes are spared the decoding of their command.
    if fit == Some(Fit::Yes) || !write.command.grows_the_store() {
        return None;
    }
    planted!("burst_refused_for_lack_of_space" => let fit = fit.map(|_| Fit::No));
    Some(match (space.voters.lack(), fit) {
        (Some(lack), _) => {
            let own = space.explanation().map(|own| format!(". On the leader, {own}"));
            let message = format!(
                "{}; nothing was written{}",
                lack.explanation(),
                own.unwrap_or_default()
            );
            Verdict::Refused(ErrorCode::NoSpace, message)
        }
        (None, None) => Verdict::WaitsForSuccessor,
        (None, Some(Fit::No)) => Verdict::Refused(ErrorCode::NoSpace, TOO_LARGE.to_owned()),
        (None, Some(_)) => Verdict::Refused(ErrorCode::Overloaded, TOO_FAST.to_owned()),
    })
}

impl Writes {
    /// Removes the writes of `batch` for which there is no disk space.
    pub(super) fn refuse_without_space(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        batch: &mut Vec<WaitingWrite>,
        out: &mut Outbox,
    ) {
        let mut verdicts = Vec::new();
        let is_held_back =
            |write: &mut WaitingWrite| judge(shared, write).map(|it| verdicts.push(it)).is_some();
        let held_back = Vec::from_iter(batch.extract_if(.., is_held_back));
        for (write, verdict) in held_back.into_iter().zip(verdicts) {
            match verdict {
                Verdict::Refused(code, message) => {
                    mark("put refused for want of space");
                    out.answer(write.ticket, shared.refusal(code, &message));
                }
                Verdict::WaitsForSuccessor => {
                    self.delay_retry(now);
                    self.wait_for_leader(shared, write, out);
                }
            }
        }
        refuse_large_deletes(shared, batch, out);
        refuse_large_leases(shared, batch, out);
    }
}

/// Refuses the transactions without a put that name more keys than the disk can delete.
fn refuse_large_deletes(shared: &SharedState, batch: &mut Vec<WaitingWrite>, out: &mut Outbox) {
    let Some(max) = shared.space.max_deleted_bytes(shared.store.memtables_bytes().1) else {
        return;
    };
    let is_too_large = |write: &mut WaitingWrite| {
        let encoded = write.command.encoded();
        let needed = encoded.len() as u64 + deleted_bytes((0, encoded.len() as u64));
        needed > max
            && is_transaction(encoded)
            && !write.command.only_reads()
            && !write.command.grows_the_store()
    };
    for write in batch.extract_if(.., is_too_large) {
        out.answer(
            write.ticket,
            shared.refusal(
                ErrorCode::NoSpace,
                &format!("{NO_ROOM_TO_DELETE}. Free disk space"),
            ),
        );
    }
}

fn is_transaction(encoded: &[u8]) -> bool {
    matches!(decode_inner(encoded), Ok(Command::Txn(_) | Command::EtcdTxn(_)))
}

/// Refuses the puts with a lease whose end would not fit on a full disk.
fn refuse_large_leases(shared: &SharedState, batch: &mut Vec<WaitingWrite>, out: &mut Outbox) {
    let is_too_large = |id| deleted_bytes(shared.store.leased_keys(id)) > shared.space.max_leased_bytes();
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
        out.answer(write.ticket, shared.refusal(ErrorCode::TooLarge, message));
    }
}
