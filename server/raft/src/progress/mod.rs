//! How far is a follower, and how does it receive the log (R77)? The leader keeps the last matching entry,
//! the next one to send, and the way of replication.
//!
//! *Probe*: the last matching entry is unknown or in doubt, and one append is sent at a time. *Replicate*:
//! appends are pipelined within a window. *Snapshot*: the log no longer holds the next entry; nothing is
//! appended until the peer has installed a snapshot.
//!
//! ```text
//! catch_up.rs  whether the peer has caught up with the log
//! inflight.rs  the window of unacknowledged appends
//! ```

mod catch_up;
mod inflight;
#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::time::Duration;

use catch_up::CatchUp;

use crate::simulation::{mark, mutant, planted};
use crate::{Index, ReplicationSession, Round, Time};
pub(crate) use inflight::Inflight;

#[derive(Debug)]
pub(crate) enum State {
    Probe(Probe),
    Replicate(Inflight),
    Snapshot(Transfer),
}

/// Progress of the caller with a snapshot for the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transfer {
    /// The caller has to be asked for it.
    Due,
    /// The caller was asked.
    UnderWay,
    /// The transfer failed. It is requested again when the peer answers a heartbeat.
    Paused,
}

#[derive(Debug)]
pub(crate) struct Probe {
    /// `prev` index of the unanswered probe; `None`: a probe may be sent.
    pub(crate) outstanding: Option<Index>,
    /// Whether nothing was refused yet. The first probe carries entries, which saves a round trip if it
    /// matches.
    pub(crate) is_first: bool,
}

/// Replication state of one peer.
///
/// # Invariants
/// * `matched` only increases, and only by acknowledgements (R23), unless it is withdrawn as a whole (R99).
/// * `matched < next`: proven entries are never sent again, and `next` never points to the base.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) session: ReplicationSession,
    matched: Option<Index>,
    next: Index,
    state: State,
    /// Latest confirmation round that the peer has answered.
    pub(crate) acknowledged: Option<Round>,
    /// Whether the peer was part of the quorum that answered the last confirmed round first.
    pub(crate) is_quick: bool,
    /// Commit index in the last message to the peer. The peer knows that its matching entries up to there are
    /// committed.
    pub(crate) sent_commit: Option<Index>,
    /// Time of the last answer in this term, or the start of the wait for one.
    heard: Time,
    has_answered: bool,
    /// Whether the peer has answered since its connection was last reset.
    is_connected: bool,
    catch_up: CatchUp,
    /// Set by each periodic heartbeat and cleared by the first answer: limits repetitions to one message per
    /// heartbeat.
    pub(crate) may_resume: bool,
}

impl Progress {
    /// Creates the state of a new leader's peer, which probably holds the leader's whole log up to `next`.
    pub(crate) fn new(session: ReplicationSession, next: Index, now: Time) -> Progress {
        Progress {
            session,
            matched: None,
            next,
            state: State::Probe(Probe {
                outstanding: None,
                is_first: true,
            }),
            acknowledged: None,
            is_quick: false,
            sent_commit: None,
            heard: now,
            has_answered: false,
            is_connected: false,
            catch_up: CatchUp::starting(now),
            may_resume: false,
        }
    }

    /// Notes an answer of the peer.
    pub(crate) fn hear(&mut self, now: Time) {
        self.heard = now;
        self.has_answered = true;
        self.is_connected = true;
    }

    /// Time of the last answer, or the start of the wait for one.
    pub(crate) fn heard(&self) -> Time {
        self.heard
    }

    /// Time since the last answer; `None`: there was none in this term, or since a reset connection.
    pub(crate) fn silence(&self, now: Time) -> Option<Duration> {
        self.is_connected.then(|| now.since(self.heard))
    }

    /// Subtracts time in which this leader did not run and could not hear the peer.
    pub(crate) fn overslept(&mut self, by: Duration) {
        self.heard = self.heard.after(by);
    }

    /// Returns whether the peer has answered anything in this term.
    pub(crate) fn has_answered(&self) -> bool {
        self.has_answered
    }

    /// Measures how fast the peer stores the log, which ends at `last`.
    pub(crate) fn measure(&mut self, now: Time, last: Index, timeout: Duration) {
        if let Some(matched) = self.matched {
            self.catch_up.reached(matched, last, now, timeout);
        }
    }

    /// The commit index for a heartbeat, which is limited to the entries that are known to match there (R21).
    pub(crate) fn commit_to_tell(&self, commit: Index) -> Option<Index> {
        self.matched.map(|matched| matched.min(commit))
    }

    /// The commit index for an empty append, which is limited to the entries that the peer was sent.
    pub(crate) fn commit_to_append(&self, commit: Index) -> Option<Index> {
        self.next().previous().map(|sent| sent.min(commit))
    }

    /// Notes that a heartbeat is being sent.
    pub(crate) fn beat(&mut self, now: Time, last: Index) {
        self.may_resume = true;
        self.catch_up.beat(self.matched, last, now);
    }

    /// Returns whether the peer stores new entries in less than an election time-out (R60).
    pub(crate) fn is_caught_up(&self, now: Time, last: Index, timeout: Duration) -> bool {
        matches!(self.state, State::Replicate(_)) && self.catch_up.is_done(self.matched, last, now, timeout)
    }

    pub(crate) fn matched(&self) -> Option<Index> {
        self.matched
    }

    pub(crate) fn next(&self) -> Index {
        self.next
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// Notes that a probe with this `prev` was sent.
    pub(crate) fn probe_sent(&mut self, prev: Index) {
        if let State::Probe(probe) = &mut self.state {
            probe.outstanding = Some(prev);
        }
    }

    /// Notes that an append up to `last` was sent to a peer in the replicate state.
    pub(crate) fn append_sent(&mut self, last: Index, size_bytes: usize) {
        assert!(
            last >= self.next,
            "sent up to {last}, which is before next {}",
            self.next
        );
        if let State::Replicate(inflight) = &mut self.state {
            inflight.add(last, size_bytes);
            self.next = last.next();
        }
    }

    /// Returns whether the next entry for the peer, or the term of the one before it, is no longer in the log
    /// after `base`.
    pub(crate) fn is_lagging(&self, base: Index) -> bool {
        self.next <= base
    }

    /// Notes that the log no longer holds the next entry for the peer.
    pub(crate) fn need_snapshot(&mut self) {
        if !matches!(self.state, State::Snapshot(_)) {
            mark("peer needs a snapshot");
            self.state = State::Snapshot(Transfer::Due);
        }
    }

    /// Returns whether to ask the caller for a snapshot now.
    pub(crate) fn take_transfer(&mut self) -> bool {
        let is_due = matches!(self.state, State::Snapshot(Transfer::Due));
        if is_due {
            self.state = State::Snapshot(Transfer::UnderWay);
        }
        is_due
    }

    /// Continues with a probe after the snapshot up to `last`. This proves no match: only the peer's own
    /// acknowledgement does (R23).
    pub(crate) fn snapshot_sent(&mut self, last: Index) {
        if matches!(self.state, State::Snapshot(_)) {
            self.next = self.floor().max(last.next());
            self.state = State::Probe(Probe {
                outstanding: None,
                is_first: true,
            });
        }
    }

    pub(crate) fn snapshot_failed(&mut self) {
        if let State::Snapshot(transfer) = &mut self.state {
            mark("snapshot failed, asked again later");
            *transfer = Transfer::Paused;
        }
    }

    /// Requests a failed snapshot again, because the peer has answered a heartbeat.
    pub(crate) fn transfer_again(&mut self) {
        if let State::Snapshot(transfer @ Transfer::Paused) = &mut self.state {
            *transfer = Transfer::Due;
        }
    }

    /// Notes that the peer holds everything up to `matched`, while the log starts after `base`. Returns
    /// whether `matched` has increased.
    pub(crate) fn accepted(&mut self, matched: Index, base: Index) -> bool {
        let rises = self.matched.is_none_or(|known| matched > known);
        if rises || mutant("X08_match_may_fall") {
            self.matched = Some(matched);
        }
        match &mut self.state {
            State::Replicate(inflight) => {
                inflight.free_through(matched);
                self.next = self.next.max(matched.next());
            }
            State::Probe(_) => {
                self.next = self.floor().max(matched.next());
                self.state = State::Replicate(Inflight::default());
            }
            State::Snapshot(_) => {
                self.next = self.next.max(matched.next());
                if !self.is_lagging(base) {
                    mark("snapshot state left by an ack");
                    self.state = State::Replicate(Inflight::default());
                }
            }
        }
        self.check();
        rises
    }

    /// Forgets the match if the peer has refused a probe for exactly that entry, and returns whether it has. The peer
    /// may have lost its log's end. If the refusal is only late, the next probe finds the match again.
    pub(crate) fn withdraw_match(&mut self, refused: Index) -> bool {
        let is_asked = matches!(&self.state, State::Probe(probe) if probe.outstanding == Some(refused));
        self.matched
            .take_if(|matched| is_asked && *matched == refused)
            .is_some()
    }

    /// Notes that the peer does not hold `refused`. `resume_at` is the next entry according to the hint.
    /// Returns whether the refusal is new: one that does not answer the outstanding probe is ignored (R24).
    pub(crate) fn refused(&mut self, refused: Index, resume_at: Index) -> bool {
        if self.matched.is_some_and(|matched| refused <= matched) || refused >= self.next {
            mark("refusal below the match ignored");
            return false;
        }
        match &self.state {
            State::Probe(probe) if probe.outstanding != Some(refused) => {
                mark("refusal of no outstanding probe ignored");
                return false;
            }
            // No append is outstanding, and the snapshot contains everything that the peer lacks.
            State::Snapshot(_) => return false,
            State::Probe(_) => mark("probe refused"),
            State::Replicate(_) => mark("replicate refused"),
        }
        self.next = resume_at.min(refused).max(self.floor());
        planted!("X28_next_below_match" => self.next = Index::FIRST.next());
        self.state = State::Probe(Probe {
            outstanding: None,
            is_first: false,
        });
        self.check();
        true
    }

    /// Restarts from the last proven entry, because unacknowledged appends may be lost. A snapshot is not
    /// affected: it has its own connection.
    pub(crate) fn connection_lost(&mut self) {
        self.is_connected = false;
        if matches!(self.state, State::Snapshot(_)) {
            return;
        }
        if matches!(self.state, State::Replicate(_)) {
            self.next = self.floor();
        }
        self.state = State::Probe(Probe {
            outstanding: None,
            is_first: true,
        });
    }

    /// Allows another probe, because the last one got no answer within a heartbeat interval.
    pub(crate) fn probe_again(&mut self) {
        if let State::Probe(probe) = &mut self.state {
            probe.outstanding = None;
        }
    }

    /// Lower limit of `next`: the first entry that is not proven, or the second one of the log. The first
    /// entry always matches, because every member holds the bootstrap entry.
    fn floor(&self) -> Index {
        self.matched.map_or(Index::FIRST.next(), Index::next)
    }

    fn check(&self) {
        assert!(
            self.matched.is_none_or(|matched| matched < self.next),
            "match {:?} is below next {}",
            self.matched,
            self.next
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(number: u64) -> Index {
        Index::new(number).unwrap()
    }

    fn probing_at(next: u64) -> Progress {
        let mut progress = Progress::new(ReplicationSession(index(1)), index(next), Time(0));
        progress.probe_sent(index(next - 1));
        progress
    }

    #[test]
    fn r23_match_rises_only() {
        let mut progress = probing_at(10);
        assert!(progress.accepted(index(9), index(1)));
        assert!(!progress.accepted(index(4), index(1)));
        assert_eq!(progress.matched(), Some(index(9)));
    }

    #[test]
    fn r23_a_hint_moves_next_and_never_match() {
        let mut progress = probing_at(10);
        assert!(progress.refused(index(9), index(5)));
        assert_eq!((progress.matched(), progress.next()), (None, index(5)));
    }

    #[test]
    fn r24_next_falls_with_each_refusal_to_the_floor() {
        let mut progress = probing_at(10);
        assert!(
            progress.refused(index(9), index(10)),
            "a hint that would not fall"
        );
        assert_eq!(progress.next(), index(9));
        progress.accepted(index(6), index(1));
        progress.append_sent(index(20), 1);
        assert!(progress.refused(index(15), index(2)));
        assert_eq!(progress.next(), index(7), "the floor is match + 1");
    }

    #[test]
    fn r24_a_refusal_of_another_probe_is_ignored() {
        let mut progress = probing_at(10);
        assert!(!progress.refused(index(7), index(3)));
        assert!(progress.refused(index(9), index(5)));
        assert!(!progress.refused(index(4), index(3)), "none is out");
        assert_eq!(progress.next(), index(5));
    }

    #[test]
    fn r77_a_lost_connection_goes_back_to_probe_at_the_match() {
        let mut progress = probing_at(10);
        progress.accepted(index(9), index(1));
        progress.append_sent(index(30), 1);
        progress.connection_lost();
        assert_eq!(progress.next(), index(10));
        assert!(matches!(progress.state(), State::Probe(_)));
        assert!(
            progress.accepted(index(30), index(1)),
            "the append had arrived after all"
        );
        assert_eq!(progress.next(), index(31));
    }
}
