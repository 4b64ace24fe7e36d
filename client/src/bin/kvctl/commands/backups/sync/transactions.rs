//! The transactions that carry out a plan.
//!
//! Each write requires its key to be as the plan has seen it. That is not enough: if sync A changes `min` while sync B
//! changes `max`, both would succeed, and the prefix would equal neither source. So the first transaction also checks
//! the keys that stay, as many as it has room for.

use bytes::Bytes;
use raftkv_client::{Check, Operation, Relation, Transaction};
use raftkv_protocol::{Limits, MAX_TXN_OPS};

use super::error::SyncError;
use super::plan::Plan;
use crate::output;
use crate::output::escape::escaped;

/// Upper bound of the encoding of a condition or an operation without its key and value, in bytes.
const ELEMENT_BYTES: usize = 20;

/// An amount of conditions and operations.
#[derive(Clone, Copy, Debug)]
struct Size {
    elements: usize,
    bytes: usize,
}

impl Size {
    fn of(elements: usize, content_bytes: usize) -> Size {
        let bytes = content_bytes + elements * ELEMENT_BYTES;
        Size { elements, bytes }
    }

    /// The room that is left after `taken`; `None` if that does not fit.
    fn without(self, taken: Size) -> Option<Size> {
        Some(Size {
            elements: self.elements.checked_sub(taken.elements)?,
            bytes: self.bytes.checked_sub(taken.bytes)?,
        })
    }
}

/// The room of an empty transaction. The rest is for the caller's condition on the whole prefix.
fn empty_room(limits: &Limits) -> Size {
    Size {
        elements: MAX_TXN_OPS - 1,
        bytes: limits.request_bytes - 2 * (limits.key_bytes + ELEMENT_BYTES),
    }
}

/// The error for a plan that needs several transactions.
pub(super) fn too_large(limits: &Limits) -> SyncError {
    SyncError::TooLarge {
        keys: empty_room(limits).elements / 2,
        size: output::size(limits.request_bytes as u64),
    }
}

fn admit(limits: &Limits, key: &[u8], value: &[u8]) -> Result<(), SyncError> {
    let checked = limits.check_key(key).and_then(|()| limits.check_value(value));
    checked.map_err(|reason| SyncError::Inadmissible {
        key: escaped(key).to_string(),
        reason,
    })
}

/// Returns as few transactions as the writes need. Deletes come last, so that a sync that stops has lost no key.
pub(super) fn transactions(plan: &Plan, limits: &Limits) -> Result<Vec<Transaction>, SyncError> {
    let (puts, deletes): (Vec<_>, Vec<_>) = plan.writes().partition(|(_, value)| value.is_some());
    let mut portions: Vec<(Transaction, Size)> = Vec::new();
    for (key, value) in puts.into_iter().chain(deletes) {
        let operation = match value {
            Some(value) => admit(limits, key, value).map(|()| Operation::put(key.clone(), value.clone()))?,
            None => Operation::delete(key.clone()),
        };
        let size = Size::of(2, 2 * key.len() + value.map_or(0, Bytes::len));
        let open = portions.pop_if(|(_, room)| room.without(size).is_some());
        let (transaction, room) = open.unwrap_or_else(|| (Transaction::new(), empty_room(limits)));
        let transaction = transaction.when([is_unchanged(plan, key)]).then([operation]);
        portions.push((transaction, room.without(size).unwrap_or(Size::of(0, 0))));
    }
    if let Some((first, room)) = portions.first_mut() {
        let staying = plan.basis.keys().filter(|key| !plan.steps.contains_key(*key));
        let checks = staying.map_while(|key| {
            *room = room.without(Size::of(1, key.len()))?;
            Some(is_unchanged(plan, key))
        });
        *first = std::mem::take(first).when(checks);
    }
    Ok(portions.into_iter().map(|(transaction, _)| transaction).collect())
}

/// Requires a key to be as the plan has seen it. The revision of a missing key is 0.
fn is_unchanged(plan: &Plan, key: &Bytes) -> Check {
    let revision = plan.basis.get(key).copied().unwrap_or_default();
    Check::mod_revision(key.clone(), Relation::Equal, revision)
}
