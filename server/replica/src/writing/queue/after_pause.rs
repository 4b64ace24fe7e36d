//! Writes wait for a moment after a pause of this node (R172).
//!
//! While the process did not run, clients may have given up their calls, and written newer values through other nodes. Their
//! cancellations are in the sockets, behind the writes. A former leader also learns of its successor in that moment, so it
//! forwards the writes instead of putting them into a log that will be overwritten.

use raftkv_raft::Time;
use raftkv_raft::simulation::planted;

use super::renewals::is_renewal;
use super::{WaitingWrite, Writes};
use crate::state::expiry::Expiry;

/// The writes that wait for the cancellations of their clients.
#[derive(Debug, Default)]
pub(super) struct AfterPause {
    /// The end of the wait after the latest pause.
    until: Time,
    /// Each write keeps the end of its own wait, so a node that pauses all the time still makes progress.
    waiting: Vec<(WaitingWrite, Time)>,
    /// Not later than the first of these ends.
    next: Time,
}

impl AfterPause {
    pub(super) fn next_deadline(&self) -> Time {
        match self.waiting.is_empty() {
            true => Time::NEVER,
            false => self.next,
        }
    }

    pub(super) fn take(
        &mut self,
        is_taken: impl Fn(&WaitingWrite) -> bool,
    ) -> impl Iterator<Item = WaitingWrite> {
        let taken = self.waiting.extract_if(.., move |(write, _)| is_taken(write));
        taken.map(|(write, _)| write)
    }

    fn push(&mut self, write: WaitingWrite) {
        let end = self.until.min(write.ticket.deadline);
        self.next = self.next_deadline().min(end);
        self.waiting.push((write, end));
    }
}

impl Writes {
    /// Notes a pause of this node, after which writes wait until this time.
    pub(crate) fn paused(&mut self, until: Time) {
        planted!("write_proposed_at_once_after_a_pause" => return);
        self.after_pause.until = until;
    }

    /// Takes the writes that have to wait, and returns those that have waited. A late renewal harms nobody, so none waits.
    pub(super) fn wait_after_pause(&mut self, now: Time) {
        let after_pause = &mut self.after_pause;
        if now < after_pause.until {
            let waits = |write: &WaitingWrite| !is_renewal(write);
            (self.admission.take(waits).into_iter())
                .chain(self.parked.extract_if(.., |write| waits(write)))
                .chain(self.fresh.extract_if(.., |write| waits(write)))
                .for_each(|write| after_pause.push(write));
        }
        if now >= after_pause.next_deadline() {
            let mut expiry = Expiry::at(now);
            expiry.scan(&mut after_pause.waiting, |(_, end)| *end);
            after_pause.next = expiry.until;
            self.fresh
                .splice(..0, expiry.expired.into_iter().map(|(write, _)| write));
        }
    }
}
