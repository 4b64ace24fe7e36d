//! Checks that a leader's lease ends before the promises of its voters do (I17), and that a leader without a quorum
//! steps down, and gives up a transfer in time (I61).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_protocol::RaftBody;
use raftkv_raft::{EntryKind, LeaderLeases, Raft, RoleName, Time, Transition};
use raftkv_replica::{Input, LogEvent, Output, Replica};

use super::{Verdict, halves, is_quorum, received, sent};

/// A leader waits for its quorum for at most five election time-outs (R7, R11).
const MAX_TIMEOUTS: u32 = 6;

/// One term of a leader.
#[derive(Default)]
pub(super) struct Leading {
    term: u64,
    /// The time at which each recent round of heartbeats was sent.
    rounds: BTreeMap<u64, Time>,
    /// For each peer, that time of the last round that it has answered.
    answered: BTreeMap<u64, Time>,
    /// The time until which no other node can be elected.
    safe_until: Time,
    /// Whether it has told a successor to campaign, which overrides all promises.
    has_handed_over: bool,
    transferring_since: Time,
    /// The peers that it has heard since it last had a quorum of them, and the time for which it has run since then.
    heard: BTreeSet<u64>,
    unheard_for: Duration,
}

fn leader(node: &Replica) -> Option<&Raft> {
    node.raft().filter(|raft| raft.role() == RoleName::Leader)
}

/// The longest time by the leader's clock in which no voter's clock can count an election time-out.
fn longest_lease(node: &Replica) -> Option<Duration> {
    let raft = &node.settings().raft;
    let LeaderLeases::On {
        max_clock_drift_ppm: drift,
    } = raft.leader_leases
    else {
        return None;
    };
    Some(raft.min_election_timeout * (1_000_000 - drift) / (1_000_000 + drift))
}

impl Leading {
    pub(super) fn note(&mut self, input: &Input) {
        let Some(message) = received(input).filter(|message| message.term == self.term) else {
            return;
        };
        self.heard.insert(message.from.0);
        if let RaftBody::HeartbeatReply { round, .. } = message.body
            && let Some((_, sent)) = self.rounds.range(..=round).next_back()
        {
            let answered = self.answered.entry(message.from.0).or_default();
            *answered = (*answered).max(*sent);
        }
    }

    /// Extends the safe time by the answers of a quorum of the present configuration.
    pub(super) fn follow_quorum(&mut self, node: &Replica, now: Time) {
        let (Some(raft), Some(length)) = (leader(node), longest_lease(node)) else {
            return;
        };
        let answered = |voter| self.answered.get(&voter).copied();
        let majorities = halves(raft.configuration()).map(|half| {
            let times = half.iter().map(|voter| {
                if *voter == raft.id() {
                    Some(now)
                } else {
                    answered(voter.0)
                }
            });
            let mut times = Vec::from_iter(times);
            times.sort_unstable();
            times[(half.len() - 1) / 2]
        });
        if let Some(sent) = majorities.min().flatten() {
            self.safe_until = self.safe_until.max(sent.after(length));
        }
    }

    /// `awake` is the time since the last poll, unless the process has not run meanwhile.
    pub(super) fn check(
        &mut self,
        node: &Replica,
        now: Time,
        outputs: &[Output],
        awake: Option<Duration>,
    ) -> Verdict {
        let Some(raft) = leader(node) else { return Ok(()) };
        let (term, timeout) = (raft.term().0, node.settings().raft.election_timeout);
        if self.term != term {
            *self = Leading {
                term,
                ..Leading::default()
            };
        }
        let mut has_new_members = false;
        for output in outputs {
            match (output, sent(output).map(|message| &message.body)) {
                (_, Some(RaftBody::Heartbeat { round, .. })) if *round > 0 => {
                    self.rounds.entry(*round).or_insert(now);
                }
                (_, Some(RaftBody::TimeoutNow)) => self.has_handed_over = true,
                (Output::LogEvent(LogEvent::Transition(Transition::TransferStarted { .. })), _) => {
                    self.transferring_since = now;
                }
                (Output::Write(write), _) => {
                    has_new_members |= write
                        .entries
                        .iter()
                        .any(|entry| entry.kind == EntryKind::Configuration);
                }
                _ => {}
            }
        }
        if raft.transfer_target().is_some() && now.since(self.transferring_since) > timeout {
            return Err((
                "I61",
                "takes no writes, because it never gives up a transfer".to_owned(),
            ));
        }
        while let Some(old) = self
            .rounds
            .first_entry()
            .filter(|old| now.since(*old.get()) > timeout)
        {
            old.remove();
        }
        self.follow_quorum(node, now);
        let unsafe_from = if self.has_handed_over {
            now
        } else {
            self.safe_until.max(now)
        };
        if raft.lease(unsafe_from).is_some() {
            let what = format!(
                "its lease lasts {:?} from now, when another node can be elected",
                unsafe_from.since(now)
            );
            return Err(("I17", what));
        }
        self.unheard_for += awake.unwrap_or_default();
        if has_new_members
            || is_quorum(raft.configuration(), |voter| {
                voter == raft.id().0 || self.heard.contains(&voter)
            })
        {
            (self.heard, self.unheard_for) = Default::default();
        }
        if self.unheard_for > MAX_TIMEOUTS * timeout {
            return Err((
                "I61",
                format!(
                    "still leads, although it has heard no quorum for {:?}",
                    self.unheard_for
                ),
            ));
        }
        Ok(())
    }
}
