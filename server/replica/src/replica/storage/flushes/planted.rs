//! The wrong logic of the planted bugs in `flushes.rs`.

use raftkv_raft::Time;

use super::FlushCycle;
use crate::replica::shared::core::Core;

pub(super) fn trim_all_if_low(flushes: &mut FlushCycle, core: &mut Core, now: Time) {
    if core.space.is_low() && core.store.oldest_kept() < core.store.revision() {
        flushes.propose_keeping_from(core, now, core.store.revision(), None);
    }
}
