//! The election time-out, which is longer where live nodes are often late.
//!
//! On a busy machine heartbeats are late, and an election costs more than the delay. So each node remembers
//! the recent silences that ended with a message, and waits for a multiple of a length that recurs. The
//! remembered value decays, so that a machine which is quiet again soon detects a dead leader as fast as before.
//!
//! An outage must not delay the election after the next one. Therefore a silence does not count if it is
//! isolated, if it is longer than any unextended time-out, or if the other process has ended.

use std::collections::VecDeque;
use std::time::Duration;

use crate::{NodeId, Time};

/// Ratio of the time-out to the recurring silence.
const TIMES_THE_SILENCE: u32 = 3;

/// Upper limit of the time-out, as a multiple of the configured one.
const MAX_TIMEOUTS: u32 = 4;

/// Number of configured time-outs from which a silence is an outage, not a delay.
const OUTAGE_TIMEOUTS: u32 = 2;

/// Number of silences that must reach a length within [`MEMORY`].
const RECURRENCES: usize = 3;

/// Time for which a silence counts, and half-life of the recurring length.
const MEMORY: Duration = Duration::from_secs(30);

/// A node that has led, and the time of its last message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Contact {
    node: NodeId,
    at: Time,
}

#[derive(Debug)]
pub(crate) struct Patience {
    /// The configured time-out.
    min: Duration,
    /// End and length of the recent delays, oldest first. They do not overlap, which limits their number.
    delays: VecDeque<(Time, Duration)>,
    /// Length that several silences have reached, as of `noted`.
    recurring: Duration,
    noted: Time,
    leader: Option<Contact>,
    /// The leader before the present one: a message from it shows that the election was unnecessary.
    former: Option<Contact>,
}

impl Patience {
    pub(crate) fn new(min: Duration) -> Patience {
        Patience {
            min,
            delays: VecDeque::new(),
            recurring: Duration::ZERO,
            noted: Time(0),
            leader: None,
            former: None,
        }
    }

    /// Election time-out at `now`.
    pub(crate) fn timeout(&self, now: Time) -> Duration {
        (self.recurring_at(now) * TIMES_THE_SILENCE).clamp(self.min, self.min * MAX_TIMEOUTS)
    }

    fn recurring_at(&self, now: Time) -> Duration {
        let halves = now.since(self.noted).as_micros() / MEMORY.as_micros();
        u32::try_from(halves)
            .ok()
            .and_then(|halves| 1_u32.checked_shl(halves))
            .map_or(Duration::ZERO, |part| self.recurring / part)
    }

    /// Notes that a live node was silent for this time.
    pub(crate) fn silence_ended(&mut self, silence: Duration, now: Time) {
        let is_delay = silence * TIMES_THE_SILENCE > self.min && silence < self.min * OUTAGE_TIMEOUTS;
        // A leader observes one interruption as a silence of each follower.
        let overlaps = |(end, _): &(Time, Duration)| now.since(*end) < silence / 2;
        if !is_delay || self.delays.back().is_some_and(overlaps) {
            return;
        }
        self.delays.retain(|(end, _)| now.since(*end) < MEMORY);
        self.delays.push_back((now, silence));
        let mut lengths: Vec<Duration> = self.delays.iter().map(|(_, length)| *length).collect();
        lengths.sort_unstable();
        if let Some(&recurring) = lengths.iter().nth_back(RECURRENCES - 1)
            && recurring >= self.recurring_at(now)
        {
            self.recurring = recurring;
            self.noted = now;
        }
    }

    /// Notes a message of the current term's leader.
    pub(crate) fn heard_leader(&mut self, node: NodeId, now: Time) {
        match self.leader.replace(Contact { node, at: now }) {
            Some(before) if before.node == node => self.silence_ended(now.since(before.at), now),
            Some(before) => self.former = Some(before),
            None => {}
        }
    }

    /// Notes that a leader of an earlier term is still alive: the time-out may have been too short.
    pub(crate) fn heard_former_leader(&mut self, node: NodeId, now: Time) {
        let is_it = |contact: &mut Contact| contact.node == node;
        let contact = self.leader.take_if(is_it).or_else(|| self.former.take_if(is_it));
        if let Some(contact) = contact {
            self.silence_ended(now.since(contact.at), now);
        }
    }

    /// Ignores the present silence of a node whose process has ended.
    pub(crate) fn forget(&mut self, node: NodeId) {
        for contact in [&mut self.leader, &mut self.former] {
            contact.take_if(|contact| contact.node == node);
        }
    }

    /// Subtracts time in which this node did not run from all silences.
    pub(crate) fn overslept(&mut self, by: Duration) {
        for contact in [&mut self.leader, &mut self.former].into_iter().flatten() {
            contact.at = contact.at.after(by);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN: Duration = Duration::from_millis(300);

    fn at(millis: u64) -> Time {
        Time(millis * 1000)
    }

    fn timeout_ms(patience: &Patience, millis: u64) -> u128 {
        patience.timeout(at(millis)).as_millis()
    }

    /// The state after messages of the leader 1 at these times.
    fn after_messages(millis: &[u64]) -> Patience {
        let mut patience = Patience::new(MIN);
        for millis in millis {
            patience.heard_leader(NodeId(1), at(*millis));
        }
        patience
    }

    #[test]
    fn timeout_follows_the_third_longest_silence_within_bounds_and_comes_back() {
        assert_eq!(timeout_ms(&after_messages(&[0, 50, 550, 1_050]), 1_050), 300);
        assert_eq!(timeout_ms(&after_messages(&[0, 500, 700, 1_200]), 1_200), 600);
        let patience = after_messages(&[0, 500, 1_000, 1_500]);
        assert_eq!(timeout_ms(&patience, 1_500), 1_200);
        assert_eq!(timeout_ms(&patience, 31_500), 750);
        assert_eq!(timeout_ms(&patience, 91_500), 300);
    }

    #[test]
    fn outages_and_rare_delays_do_not_count() {
        assert_eq!(timeout_ms(&after_messages(&[0, 600, 2_000, 9_000]), 9_000), 300);
        let mut patience = Patience::new(MIN);
        for millis in [1_000, 16_000, 31_000, 46_000] {
            patience.silence_ended(Duration::from_millis(500), at(millis));
        }
        assert_eq!(timeout_ms(&patience, 46_000), 300);
    }

    #[test]
    fn simultaneous_silences_count_once() {
        let mut patience = Patience::new(MIN);
        for millis in 1_000..1_004 {
            patience.silence_ended(Duration::from_millis(500), at(millis));
        }
        assert_eq!(timeout_ms(&patience, 1_004), 300);
    }

    #[test]
    fn a_leader_that_is_dead_teaches_no_patience_and_one_that_was_only_late_does() {
        let mut patience = after_messages(&[0, 500, 1_000]);
        patience.heard_leader(NodeId(2), at(1_340));
        assert_eq!(timeout_ms(&patience, 1_340), 300, "a new leader after a silence");
        patience.heard_former_leader(NodeId(1), at(1_350));
        assert_eq!(timeout_ms(&patience, 1_350), 1_050, "and the old one lives");
        patience.heard_former_leader(NodeId(1), at(1_590));
        assert_eq!(timeout_ms(&patience, 1_590), 1_050, "which counts once");
    }

    #[test]
    fn a_restart_of_the_leader_is_no_delay() {
        let mut patience = after_messages(&[0, 500, 1_000]);
        patience.forget(NodeId(1));
        patience.heard_leader(NodeId(1), at(1_500));
        assert_eq!(timeout_ms(&patience, 1_500), 300);
    }

    #[test]
    fn time_in_which_this_node_did_not_run_is_nobodys_silence() {
        let mut patience = after_messages(&[0, 500, 1_000]);
        patience.overslept(Duration::from_millis(450));
        patience.heard_leader(NodeId(1), at(1_500));
        assert_eq!(timeout_ms(&patience, 1_500), 300);
    }
}
