//! Gathers renewals of leases on the leader, so that many of them share one sync.
//!
//! Renewals cause one log write per [`INTERVAL`] or [`FULL_BATCH`], and are included in that of any other write. A lone
//! renewal is therefore proposed at once. The delay does not affect safety: a renewal is stamped when it is
//! proposed, and acknowledged when it is committed.

use std::time::Duration;

use raftkv_protocol::{Command, LeaseId, decode_command};
use raftkv_raft::Time;
use raftkv_raft::simulation::mark;

use super::WaitingWrite;
use crate::replica::shared::core::Core;

/// Minimum interval between log writes for renewals alone, and so the maximum delay.
const INTERVAL: Duration = Duration::from_millis(16);

/// Number of requests that are proposed without further delay. Clients that wait for each answer send no more
/// requests than they are, so a larger batch would limit them to one renewal per [`INTERVAL`].
const FULL_BATCH: usize = 48;

/// A renewal is not delayed if its lease or its request has less time left.
const URGENT_WITHIN: Duration = Duration::from_millis(250);

/// Number of consecutive futile intervals after which renewals are not delayed for [`PAUSE`]. An interval is
/// futile if all requests arrive in its first half: their clients, too few for a full batch, wait for each answer.
/// A delay would limit the rate of such clients, and they might not renew all their leases in time.
const FUTILE_INTERVALS: u32 = 4;
const PAUSE: Duration = Duration::from_millis(500);

/// Renewals that wait for the next log write.
#[derive(Debug, Default)]
pub(super) struct Renewals {
    /// Oldest first.
    gathered: Vec<WaitingWrite>,
    /// Time at which the last of them arrived.
    arrived_at: Time,
    /// End of the present interval.
    due: Time,
    futile_intervals: u32,
    paused_until: Time,
}

impl Renewals {
    /// Takes all writes of `batch` if they are renewals that can wait. Otherwise puts the gathered ones first.
    pub(super) fn gather(&mut self, core: &Core, now: Time, batch: &mut Vec<WaitingWrite>) {
        if batch.is_empty() && now < self.next_deadline() {
            return;
        }
        let can_wait = batch.iter().all(|write| can_wait(core, now, write));
        let has_room = self.gathered.len() + batch.len() < FULL_BATCH;
        if can_wait && has_room && (self.paused_until..self.due).contains(&now) {
            mark("renewal waits for others");
            self.gathered.append(batch);
            self.arrived_at = now;
            return;
        }
        let is_futile = batch.is_empty() && self.due.since(self.arrived_at) > INTERVAL / 2;
        self.futile_intervals = if is_futile { self.futile_intervals + 1 } else { 0 };
        if self.futile_intervals == FUTILE_INTERVALS {
            self.paused_until = now.after(PAUSE);
        }
        if can_wait || !self.gathered.is_empty() {
            self.due = now.after(INTERVAL);
            batch.splice(..0, self.gathered.drain(..));
        }
    }

    /// Time at which the gathered renewals must be proposed.
    pub(super) fn next_deadline(&self) -> Time {
        match self.gathered.is_empty() {
            true => Time::NEVER,
            false => self.due,
        }
    }

    /// Removes the gathered renewals.
    pub(super) fn take(&mut self) -> Vec<WaitingWrite> {
        std::mem::take(&mut self.gathered)
    }
}

/// Returns whether `write` is a renewal that is not urgent.
fn can_wait(core: &Core, now: Time, write: &WaitingWrite) -> bool {
    let Some(ids) = renewed_by(write.command.encoded()) else {
        return false;
    };
    let now_us = core.log_time_now_us(now);
    let ends_soon = |id: LeaseId| {
        let lease = core.store.lease_with_keys(id, now_us, &[], 0);
        lease.is_some_and(|lease| Duration::from_millis(lease.remaining_ms) < URGENT_WITHIN)
    };
    write.ticket.deadline.since(now) >= URGENT_WITHIN && !ids.into_iter().any(ends_soon)
}

fn renewed_by(command: &[u8]) -> Option<Vec<LeaseId>> {
    match decode_command(command).ok()? {
        Command::RenewLeases { ids } => Some(ids),
        Command::Once { command, .. } => renewed_by(command),
        _ => None,
    }
}
