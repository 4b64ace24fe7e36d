//! Linearizable reads by ReadIndex (thesis 6.4), without a log entry.
//!
//! A leader that has committed an entry of its own term notes its commit index. The index is confirmed once a
//! quorum has shown this term in messages that were sent *after* the read arrived (R68). For the leader's own
//! reads, these are the answers to a round of heartbeats. Reads gather between rounds, so one round confirms many.
//!
//! A follower asks its leader for the index, and serves the read from its own state (R69). Its request and the
//! leader's answer are two such messages. If the two nodes are no quorum, the leader needs a round. Where that
//! takes long, it also sends the index *early*, and the follower asks the other voters itself, as *witnesses* of
//! the term (R92). `docs/internals/rules.md` has the proof.

mod distance;
#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use self::distance::Distance;
use crate::simulation::planted;
use crate::{Config, Configuration, Index, NodeId, ReadId, Round, Time, quorum};

/// Number of simultaneous rounds that start without delay: the second one leaves while the first returns.
const UNPACED_ROUNDS: usize = 2;

/// Number of simultaneous rounds from which reads start no further one. Periodic heartbeats still take reads.
const MAX_READ_ROUNDS: usize = 16;

/// Number of election time-outs after which a follower's request is dropped. It takes two round trips, its
/// own and the leader's round, and some messages may be lost. A dead leader is detected by other means.
const EXPIRY_TIMEOUTS: u32 = 4;

/// Id under which the early index of a request is sent, and the reverse. The ids of one process are consecutive, so
/// it never waits for both, and a release without early indexes drops them as late answers.
pub(crate) fn early_id(id: ReadId) -> ReadId {
    ReadId(id.0 ^ (1 << 63))
}

/// Returns whether the nodes that have shown the leader's term since a read arrived confirm it (R92).
pub(crate) fn is_confirmed_by(configuration: &Configuration, has_shown: impl Fn(NodeId) -> bool) -> bool {
    planted!("X23_learner_confirms_a_read" => return planted::is_confirmed_with_learners(configuration, has_shown));
    planted!("X23_one_half_confirms_a_read" => let configuration = &configuration.without_outgoing());
    quorum::has_quorum(configuration, has_shown)
}

/// Origin of a read index request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Here(ReadId),
    Peer(NodeId, ReadId),
}

/// Reads that a leader has to confirm.
#[derive(Debug, Default)]
pub(crate) struct ReadRounds {
    gathering: Vec<Reader>,
    under_way: VecDeque<ReadRound>,
    pending: usize,
    distance: Distance,
}

#[derive(Debug)]
struct ReadRound {
    round: Round,
    sent: Time,
    index: Index,
    readers: Vec<Reader>,
}

impl ReadRounds {
    pub(crate) fn pending(&self) -> usize {
        self.pending
    }

    pub(crate) fn gather(&mut self, reader: Reader) {
        self.pending += 1;
        self.gathering.push(reader);
    }

    /// Interval between overlapping rounds; `None`: a quorum is near.
    pub(crate) fn interval(&self) -> Option<Duration> {
        self.distance.interval()
    }

    /// Returns whether a round that was sent for reads still waits for its quorum.
    pub(crate) fn is_under_way(&self) -> bool {
        !self.under_way.is_empty()
    }

    /// Time from which the gathered reads should start a round.
    pub(crate) fn round_due(&self) -> Time {
        if self.gathering.is_empty() || self.under_way.len() >= MAX_READ_ROUNDS {
            return Time::NEVER;
        }
        match self.under_way.back() {
            Some(last) if self.under_way.len() >= UNPACED_ROUNDS => self
                .interval()
                .map_or(Time::NEVER, |interval| last.sent.after(interval)),
            _ => Time(0),
        }
    }

    /// Attaches all gathered reads to `round`, which is about to be sent, with the present commit index.
    pub(crate) fn ride(&mut self, round: Round, index: Index, now: Time) {
        if self.gathering.is_empty() {
            return;
        }
        self.under_way.push_back(ReadRound {
            round,
            sent: now,
            index,
            readers: std::mem::take(&mut self.gathering),
        });
    }

    /// Returns the reads of one round that are confirmed because a quorum has answered `round` or a later
    /// one, oldest first.
    pub(crate) fn next_confirmed(&mut self, round: Round, now: Time) -> Option<(Index, Vec<Reader>)> {
        if self.under_way.front()?.round > round {
            return None;
        }
        let confirmed = self.under_way.pop_front()?;
        self.pending -= confirmed.readers.len();
        self.distance.measure(confirmed.sent, now);
        Some((confirmed.index, confirmed.readers))
    }

    /// Returns all waiting reads, because leadership has ended.
    pub(crate) fn abandon(self) -> impl Iterator<Item = Reader> {
        let sent = self.under_way.into_iter().flat_map(|round| round.readers);
        sent.chain(self.gathering)
    }
}

/// Reads for which a follower has asked its leader.
///
/// Each request has an id of its own, and repetitions use the same one: each of them is sent after the read
/// arrived, so whichever answer returns first confirms it (R68). If only the
/// answer to the last repetition counted, no read would succeed when a round trip takes longer than the
/// interval between repetitions.
#[derive(Debug)]
pub(crate) struct ForwardedReads {
    pending: BTreeMap<ReadId, Forwarded>,
    /// Earliest time at which a request is due.
    next_check: Time,
    distance: Distance,
    /// Whether the leader has sent an early index for the last answered request. Witnesses are useless otherwise.
    wants_witnesses: bool,
}

#[derive(Debug)]
struct Forwarded {
    caller: ReadId,
    sent: Time,
    /// The own commit index at that time. No leader of the same history has a lower one.
    commit: Index,
    /// The leader's commit index, which no quorum has confirmed yet.
    early: Option<Index>,
    /// Other voters that have answered this request in the leader's term.
    witnesses: BTreeSet<NodeId>,
    expires: Time,
    retry_at: Time,
}

impl Forwarded {
    fn next_check(&self) -> Time {
        self.retry_at.min(self.expires)
    }
}

/// Requests that are due.
#[derive(Debug, Default)]
pub(crate) struct DueReads {
    /// Requests to repeat.
    pub(crate) retried: Vec<ReadId>,
    /// Requests to drop.
    pub(crate) dropped: Vec<ReadId>,
}

impl Default for ForwardedReads {
    fn default() -> Self {
        ForwardedReads {
            pending: BTreeMap::new(),
            next_check: Time::NEVER,
            distance: Distance::default(),
            wants_witnesses: false,
        }
    }
}

impl ForwardedReads {
    pub(crate) fn pending(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn next_check(&self) -> Time {
        self.next_check
    }

    /// Interval between overlapping requests; `None`: the leader is near.
    pub(crate) fn interval(&self) -> Option<Duration> {
        self.distance.interval()
    }

    pub(crate) fn wants_witnesses(&self) -> bool {
        self.wants_witnesses
    }

    pub(crate) fn sent(
        &mut self,
        caller: ReadId,
        sent_as: ReadId,
        commit: Index,
        now: Time,
        config: &Config,
    ) {
        let forwarded = Forwarded {
            caller,
            sent: now,
            commit,
            early: None,
            witnesses: BTreeSet::new(),
            expires: now.after(config.election_timeout * EXPIRY_TIMEOUTS),
            retry_at: now.after(retry_interval(config)),
        };
        self.next_check = self.next_check.min(forwarded.next_check());
        self.pending.insert(sent_as, forwarded);
    }

    /// The own commit index at the time of the pending request that an answer, early or final, belongs to.
    pub(crate) fn commit_before(&self, answer: ReadId) -> Option<Index> {
        let request = self
            .pending
            .get(&answer)
            .or_else(|| self.pending.get(&early_id(answer)));
        request.map(|forwarded| forwarded.commit)
    }

    /// Notes an early index. Returns whether its request is pending.
    pub(crate) fn note_early(&mut self, sent_as: ReadId, index: Index) -> bool {
        let Some(forwarded) = self.pending.get_mut(&sent_as) else {
            return false;
        };
        forwarded.early.get_or_insert(index);
        true
    }

    /// Notes that a voter has answered a request in the leader's term.
    pub(crate) fn note_witness(&mut self, sent_as: ReadId, witness: NodeId) {
        planted!("X23_witness_counts_for_later_requests" => self.note_witness_for_later(sent_as, witness));
        if let Some(forwarded) = self.pending.get_mut(&sent_as) {
            forwarded.witnesses.insert(witness);
        }
    }

    /// Early index of a pending request, and its witnesses so far.
    pub(crate) fn early(&self, sent_as: ReadId) -> Option<(Index, &BTreeSet<NodeId>)> {
        let forwarded = self.pending.get(&sent_as)?;
        Some((forwarded.early?, &forwarded.witnesses))
    }

    /// Removes an answered request. Returns the caller's id for it, unless it was answered before or dropped.
    pub(crate) fn answered(&mut self, sent_as: ReadId, now: Time) -> Option<ReadId> {
        let forwarded = self.pending.remove(&sent_as)?;
        self.distance.measure(forwarded.sent, now);
        self.wants_witnesses = forwarded.early.is_some();
        if self.pending.is_empty() {
            self.next_check = Time::NEVER;
        }
        Some(forwarded.caller)
    }

    /// Returns the requests that are due at `now`.
    pub(crate) fn due(&mut self, now: Time, config: &Config) -> DueReads {
        let mut due = DueReads::default();
        if now < self.next_check {
            return due;
        }
        let retry_at = now.after(retry_interval(config));
        let mut next_check = Time::NEVER;
        self.pending.retain(|sent_as, forwarded| {
            if now >= forwarded.expires {
                due.dropped.push(forwarded.caller);
                return false;
            }
            if now >= forwarded.retry_at {
                due.retried.push(*sent_as);
                forwarded.retry_at = retry_at;
            }
            next_check = next_check.min(forwarded.next_check());
            true
        });
        self.next_check = next_check;
        due
    }

    /// Returns all waiting reads, because the leader has changed.
    pub(crate) fn abandon(self) -> impl Iterator<Item = ReadId> {
        self.pending.into_values().map(|forwarded| forwarded.caller)
    }
}

/// Interval after which a request or its answer is considered lost: two heartbeats. A round takes one round
/// trip, or one heartbeat if its own messages were lost.
fn retry_interval(config: &Config) -> Duration {
    config.heartbeat_interval * 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(number: u64) -> Index {
        Index::new(number).unwrap()
    }

    #[test]
    fn r68_a_read_rides_only_on_a_round_sent_after_it_arrived() {
        let mut reads = ReadRounds::default();
        reads.gather(Reader::Here(ReadId(1)));
        reads.ride(Round(5), index(7), Time(0));
        reads.gather(Reader::Here(ReadId(2)));
        assert_eq!(reads.next_confirmed(Round(4), Time(0)), None);
        assert_eq!(
            reads.next_confirmed(Round(5), Time(0)),
            Some((index(7), vec![Reader::Here(ReadId(1))]))
        );
        assert_eq!(
            reads.next_confirmed(Round(9), Time(0)),
            None,
            "the second read is on no round"
        );
        reads.ride(Round(10), index(8), Time(0));
        assert_eq!(
            reads.next_confirmed(Round(10), Time(0)),
            Some((index(8), vec![Reader::Here(ReadId(2))]))
        );
        assert_eq!(reads.pending(), 0);
    }

    #[test]
    fn r78_reads_gather_while_rounds_are_under_way() {
        let mut reads = ReadRounds::default();
        for round in 1..=2 {
            reads.gather(Reader::Here(ReadId(round)));
            assert_eq!(reads.round_due(), Time(0));
            reads.ride(Round(round), index(1), Time(0));
        }
        reads.gather(Reader::Here(ReadId(3)));
        assert_eq!(reads.round_due(), Time::NEVER);
        reads.next_confirmed(Round(1), Time(0));
        assert_eq!(reads.round_due(), Time(0));
    }

    #[test]
    fn r78_rounds_to_a_distant_quorum_are_paced_and_bounded() {
        let mut reads = ReadRounds::default();
        let mut now = Time(32_000);
        reads.gather(Reader::Here(ReadId(0)));
        reads.ride(Round(0), index(1), Time(0));
        reads.next_confirmed(Round(0), now);
        for round in 1..=16 {
            reads.gather(Reader::Here(ReadId(round)));
            let due = if round <= 2 { Time(0) } else { Time(now.0 + 4_000) };
            assert_eq!(reads.round_due(), due);
            now = now.max(due);
            reads.ride(Round(round), index(1), now);
        }
        reads.gather(Reader::Here(ReadId(17)));
        assert_eq!(reads.round_due(), Time::NEVER);
    }

    #[test]
    fn r68_a_forwarded_read_is_repeated_and_dropped_at_last() {
        let config = Config::default();
        let mut reads = ForwardedReads::default();
        reads.sent(ReadId(1), ReadId(100), index(1), Time(0), &config);
        let due = reads.due(reads.next_check(), &config);
        assert_eq!(due.retried, [ReadId(100)]);
        let due = reads.due(Time(0).after(config.election_timeout * EXPIRY_TIMEOUTS), &config);
        assert_eq!(due.dropped, [ReadId(1)]);
        assert_eq!(reads.next_check(), Time::NEVER);
        assert_eq!(reads.answered(ReadId(100), Time(0)), None, "it was given up");
    }

    #[test]
    fn r68_the_first_answer_to_any_try_counts_and_no_other() {
        let config = Config::default();
        let mut reads = ForwardedReads::default();
        reads.sent(ReadId(1), ReadId(100), index(1), Time(0), &config);
        reads.due(reads.next_check(), &config);
        assert_eq!(reads.answered(ReadId(100), Time(0)), Some(ReadId(1)));
        assert_eq!(reads.answered(ReadId(100), Time(0)), None, "it was answered");
        assert_eq!(reads.next_check(), Time::NEVER);
    }
}
