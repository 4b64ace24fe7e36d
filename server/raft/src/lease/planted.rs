//! Wrong logic of the planted bugs in leases.

use super::LeaseKeeper;
use crate::{Round, Time};

impl LeaseKeeper {
    /// Treats the rounds up to `round` as if they were sent at `now`.
    pub(crate) fn postdate(&mut self, round: Round, now: Time) {
        for (_, sent) in self.sent.iter_mut().take_while(|(sent, _)| *sent <= round) {
            *sent = now;
        }
    }
}
