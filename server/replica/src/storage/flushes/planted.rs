//! The wrong logic of the planted bugs in `flushes.rs`.

use raftkv_raft::Time;

use super::FlushCycle;
use crate::state::shared::SharedState;

pub(super) fn trim_all_if_low(flushes: &mut FlushCycle, shared: &mut SharedState, now: Time) {
    if shared.space.is_low() && shared.store.oldest_kept() < shared.store.revision() {
        flushes.propose_keeping_from(shared, now, shared.store.revision(), None);
    }
}
