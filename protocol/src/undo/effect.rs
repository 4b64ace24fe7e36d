//! Decides what an undo does with one key, from its states before the change, after it, and now.

use super::{UndoAction, UndoOptions};
use crate::{Difference, LeaseId, Record, Revision};

/// Two times to live count as equal up to this difference, in milliseconds. A restored one is longer than the
/// original by the duration of the write.
const TTL_TOLERANCE_MS: u64 = 5000;

/// The result of an undo for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndoEffect {
    /// What happens to the key.
    pub action: UndoAction,
    /// True if the action overwrites a later change.
    pub is_forced: bool,
    /// True if a client has changed the key, and it is not put back. The undo has then not fully succeeded.
    pub is_unrestored: bool,
}

impl UndoEffect {
    pub(super) fn of(action: UndoAction) -> UndoEffect {
        UndoEffect {
            action,
            is_forced: false,
            is_unrestored: false,
        }
    }

    pub(super) fn unrestored(action: UndoAction) -> UndoEffect {
        UndoEffect {
            is_unrestored: true,
            ..UndoEffect::of(action)
        }
    }
}

/// The state of a key at one time. By default the key does not exist.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State<'a> {
    record: Option<&'a Record>,
    remaining_ms: Option<u64>,
}

impl<'a> State<'a> {
    pub(super) fn new(record: Option<&'a Record>, remaining_ms: Option<u64>) -> State<'a> {
        let remaining_ms = record.and(remaining_ms);
        State { record, remaining_ms }
    }

    pub(super) fn before(difference: &'a Difference) -> State<'a> {
        State::new(difference.before.as_ref(), difference.before_remaining_ms)
    }

    pub(super) fn after(difference: &'a Difference) -> State<'a> {
        State::new(difference.change.record.as_ref(), difference.change.remaining_ms)
    }

    /// Returns whether the two differ at most in the length of their time to live, as after a renewal.
    pub(super) fn has_content_of(self, other: State<'_>) -> bool {
        self.record.map(|record| &record.value) == other.record.map(|record| &record.value)
            && self.lease() == other.lease()
            && self.remaining_ms.is_some() == other.remaining_ms.is_some()
    }

    pub(super) fn equals(self, other: State<'_>) -> bool {
        let times = self.remaining_ms.zip(other.remaining_ms);
        self.has_content_of(other) && times.is_none_or(|(one, other)| one.abs_diff(other) <= TTL_TOLERANCE_MS)
    }

    /// The revision of the last write; 0 if the key does not exist, as in conditions.
    pub(super) fn mod_revision(self) -> Revision {
        self.record.map_or(Revision(0), |record| record.mod_revision)
    }

    fn lease(self) -> Option<LeaseId> {
        self.record?.lease
    }

    fn exists_without_lease(self) -> bool {
        self.record.is_some_and(|record| record.lease.is_none())
    }
}

/// The decision about a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Decided(UndoEffect),
    /// The key had this lease, and is skipped. If the lease still exists, a client has changed the key. Otherwise the
    /// older value would have gone with its lease anyway.
    UnrestoredIfAlive(LeaseId),
}

/// Returns whether the difference is a deletion by the key's own time to live.
pub(super) fn has_expired(difference: &Difference) -> bool {
    difference.change.record.is_none() && difference.change.remaining_ms == Some(0)
}

/// Decides about a key that has the state `current`.
pub(super) fn judge(difference: &Difference, current: State<'_>, options: UndoOptions) -> Verdict {
    let (before, after) = (State::before(difference), State::after(difference));
    // An expiry belongs to the change that has set the time to live.
    let has_run_out = current.record.is_none() && after.remaining_ms == Some(0);
    let has_changed = !current.has_content_of(after) && !has_run_out;
    let skipped = |action| UndoEffect {
        is_unrestored: !has_expired(difference),
        ..UndoEffect::of(action)
    };
    let came_with_lease = before.record.is_none() && after.lease().is_some();
    Verdict::Decided(match before.lease() {
        _ if came_with_lease && !current.exists_without_lease() => UndoEffect::of(UndoAction::Leased),
        _ if current.mod_revision() != after.mod_revision() && current.equals(before) => {
            UndoEffect::of(UndoAction::None)
        }
        // The value of a client has replaced that of the lease, and stays.
        Some(_) if after.exists_without_lease() && current.exists_without_lease() => {
            skipped(UndoAction::Leased)
        }
        Some(lease) => return Verdict::UnrestoredIfAlive(lease),
        None if current.lease().is_some() => skipped(UndoAction::Leased),
        None if before.remaining_ms == Some(0) => skipped(UndoAction::Expired),
        None if has_changed && !options.force => UndoEffect::unrestored(UndoAction::Conflict),
        None => UndoEffect {
            is_forced: has_changed,
            ..UndoEffect::of(before.record.map_or(UndoAction::Delete, |_| UndoAction::Restore))
        },
    })
}

/// Returns whether a key is written if it has not changed again.
pub(super) fn is_restorable(difference: &Difference) -> bool {
    let verdict = judge(difference, State::after(difference), UndoOptions::default());
    matches!(verdict, Verdict::Decided(effect) if effect.action.is_write())
}
