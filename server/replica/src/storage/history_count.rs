//! Trims history to a number of revisions, as etcd does in its mode `revision`: every five minutes. So a reader that
//! lags by more than a small number of revisions rarely fails.

use std::time::Duration;

use raftkv_protocol::Revision;
use raftkv_raft::{RoleName, Time};

use crate::state::shared::SharedState;

const INTERVAL: Duration = Duration::from_secs(300);

/// The time of the last trim, or of the start.
#[derive(Debug)]
pub(crate) struct HistoryCount(pub(crate) Time);

impl HistoryCount {
    /// Returns the oldest revision to keep, if a trim is due.
    pub(crate) fn take_excess(&mut self, shared: &SharedState, now: Time) -> Option<Revision> {
        let oldest = oldest_to_keep(shared).filter(|_| now >= self.0.after(INTERVAL))?;
        self.0 = now;
        Some(oldest)
    }

    /// Time at which [`HistoryCount::take_excess`] finds something.
    pub(crate) fn next_deadline(&self, shared: &SharedState) -> Time {
        oldest_to_keep(shared).map_or(Time::NEVER, |_| self.0.after(INTERVAL))
    }
}

/// `None`: this node does not lead, or history is within the limit.
fn oldest_to_keep(shared: &SharedState) -> Option<Revision> {
    let kept = shared.config.history_defaults.revisions?;
    let oldest = Revision(shared.store.revision().0.saturating_sub(kept));
    (shared.raft.role() == RoleName::Leader && oldest > shared.store.oldest_kept()).then_some(oldest)
}
