//! Gives up the directories `damaged.N` when the disk is nearly full (R104).

use std::time::Duration;

use raftkv_raft::Time;

use crate::io::output::Output;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// Minimum interval between two requests.
const INTERVAL: Duration = Duration::from_secs(5);

/// The schedule of the requests to remove former files.
#[derive(Debug, Default)]
pub(crate) struct FormerFiles {
    not_before: Time,
}

impl FormerFiles {
    /// Follows a measurement of the disk. The files may be the last copy until this node has a complete state: it has
    /// caught up with a leader, or has applied its own promotion, and `is_receiving` no other state.
    pub(crate) fn measured(
        &mut self,
        shared: &SharedState,
        now: Time,
        (is_caught_up, is_receiving): (bool, bool),
        out: &mut Outbox,
    ) {
        if !shared.space.is_low() || now < self.not_before || !shared.mode().has_sound_state() || is_receiving
        {
            return;
        }
        let own = shared.members.as_of(shared.applied()).member(shared.raft.id());
        if is_caught_up || own.is_some_and(|own| own.voter) {
            self.not_before = now.after(INTERVAL);
            out.push(Output::ReleaseAside {
                wanted_bytes: shared.space.enough_bytes(),
            });
        }
    }
}
