//! The state that the command of a table may use besides that table.

use raftkv_raft::simulation::planted;

use crate::effects::EffectsHash;
use crate::records::wall_clock::WallClock;
use crate::rules::Rules;

/// The circumstances of the entry that is being applied.
pub(crate) struct Context<'s> {
    pub(crate) rules: &'static Rules,
    pub(crate) log_time_us: u64,
    pub(crate) wall_clock: &'s WallClock,
    /// True while clients cannot write (`hold.rs`).
    pub(crate) is_on_hold: bool,
    /// The hash to which the command adds its effects.
    pub(crate) effects: &'s mut EffectsHash,
}

impl Context<'_> {
    pub(crate) fn deadline_after(&self, ttl_ms: u64) -> u64 {
        deadline_after(self.log_time_us, ttl_ms)
    }
}

/// Log time at which a time to live ends that begins at `log_time_us`.
pub(crate) fn deadline_after(log_time_us: u64, ttl_ms: u64) -> u64 {
    planted!("X26_local_clock_in_apply" => let log_time_us = super::planted::local_clock_us());
    log_time_us.saturating_add(ttl_ms.saturating_mul(1000))
}
