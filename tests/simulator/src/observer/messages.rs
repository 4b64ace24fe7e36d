//! Checks of the messages that nodes send: I11 (durable before visible), I2, I9, I19.

use raftkv_protocol::{RaftBody, RaftMessage};

use super::Observer;

/// The numbers of the heartbeats that a leader has sent in one term.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rounds {
    term: u64,
    first: u64,
    last: u64,
}

impl Observer {
    /// Checks a consensus message. Everything it states must follow from the data that a power failure would
    /// leave.
    pub(super) fn check_sent(&mut self, slot: usize, message: &RaftMessage) {
        if !self.is_watched(slot) {
            return;
        }
        if self.cluster != Some(message.cluster.0) {
            let what = format!("sends in a different cluster: {message:?}");
            self.violate("I27", Some(slot), what);
        }
        let view = self.current[slot];
        self.note_sent(view, message);
        self.check_read_message(view, message);
        let durable_term = self.views[view]
            .durable_hard_state
            .map_or(0, |state| state.term.0);
        // These two make no promise that a crash could break, so they wait for no disk.
        let promises = !matches!(
            message.body,
            RaftBody::HeartbeatReply { .. } | RaftBody::ReadIndexRequest { .. }
        );
        if promises && message.term > durable_term {
            let what = format!(
                "shows term {} while {durable_term} is durable: {:?}",
                message.term, message.body
            );
            self.violate_at("I11", view, what);
        }
        self.check_leader_message(view, message);
        match &message.body {
            RaftBody::VoteRequest { .. } => self.check_vote(view, message, message.from.0),
            RaftBody::VoteReply { granted: true } => self.check_vote(view, message, message.to.0),
            RaftBody::AppendAccepted { matched, .. } => self.check_ack(view, message, *matched),
            RaftBody::Append { entries, .. } => {
                let bytes: usize = entries
                    .iter()
                    .rev()
                    .skip(1)
                    .map(|entry| entry.payload.len())
                    .sum();
                if entries.len() > self.limits.entries || bytes > self.limits.bytes {
                    let what = format!(
                        "an append of {} entries, {bytes} bytes before its last",
                        entries.len()
                    );
                    self.violate_at("I19", view, what);
                }
            }
            RaftBody::VoteReply { granted: false }
            | RaftBody::AppendRefused { .. }
            | RaftBody::PreVoteRequest { .. }
            | RaftBody::PreVoteReply { .. }
            | RaftBody::Heartbeat { .. }
            | RaftBody::HeartbeatReply { .. }
            | RaftBody::ReadIndexRequest { .. }
            | RaftBody::ReadIndexReply { .. }
            | RaftBody::TimeoutNow
            | RaftBody::SnapshotPart { .. }
            | RaftBody::SnapshotReply { .. }
            | RaftBody::StateHash { .. }
            | RaftBody::RecordsHash { .. } => {}
        }
    }

    /// Records what the receiver of a message may rely on.
    pub(super) fn note_sent(&mut self, view: usize, message: &RaftMessage) {
        self.confirmations.note_sent(message);
        match message.body {
            RaftBody::AppendAccepted { matched, .. } => {
                let highest = self.acknowledged.entry((view, message.to.0)).or_default();
                *highest = (*highest).max((message.term, matched));
            }
            RaftBody::AppendRefused { refused, .. } => {
                self.refused.insert((view, message.to.0, message.term, refused));
            }
            _ => {}
        }
    }

    /// Checks that only the leader of a term sends a leader's messages, and that they claim no more than is true.
    fn check_leader_message(&mut self, view: usize, message: &RaftMessage) {
        let commit = match message.body {
            RaftBody::Append { commit, .. } => commit,
            RaftBody::Heartbeat { commit, .. } => commit.unwrap_or(0),
            RaftBody::SnapshotPart { last, .. } => last.index,
            RaftBody::TimeoutNow => 0,
            _ => return,
        };
        if self.leaders.get(&message.term) != Some(&view) {
            let what = format!(
                "sends {:?} without having won term {}",
                message.body, message.term
            );
            self.violate_at("I1", view, what);
        }
        if commit > self.views[view].commit {
            let what = format!("announces the commit index {commit}, which it has not reached");
            self.violate_at("I9", view, what);
        }
        if let RaftBody::Heartbeat {
            round: round @ 1.., ..
        } = message.body
        {
            self.check_round(view, message.term, round);
        }
        // A follower trusts the commit index of a heartbeat without comparing any entry (R21).
        if let RaftBody::Heartbeat { commit: Some(_), .. } = message.body
            && let Some(&peer) = self.by_identity.get(&message.to.0)
            && self.acknowledged.get(&(peer, message.from.0)) < Some(&(message.term, commit))
        {
            let what = format!(
                "tells {} to commit {commit}, which that node has not acknowledged",
                message.to
            );
            self.violate_at("I9", view, what);
        }
    }

    /// Checks that a leader does not repeat a round of its previous term. An older release answers a late heartbeat in
    /// its present term, so that answer would confirm a read (R93).
    fn check_round(&mut self, view: usize, term: u64, round: u64) {
        let [previous, latest] = self.rounds.entry(view).or_default();
        if latest.term != term {
            let first = round;
            *previous = std::mem::replace(
                latest,
                Rounds {
                    term,
                    first,
                    last: round,
                },
            );
        }
        latest.last = round;
        if previous.term != 0 && (previous.first..=previous.last).contains(&round) {
            let what = format!(
                "repeats the round {round} of term {} in term {term}",
                previous.term
            );
            self.violate_at("I16", view, what);
        }
    }

    /// Checks a vote, which a candidate's request also contains for the candidate itself.
    fn check_vote(&mut self, view: usize, message: &RaftMessage, candidate: u64) {
        let durable = self.views[view].durable_hard_state;
        let is_implied = durable.is_some_and(|state| {
            state.term.0 > message.term
                || state.term.0 == message.term && state.vote.map(|id| id.0) == Some(candidate)
        });
        if !is_implied {
            let what = format!(
                "votes for {candidate:016x} in term {}, durable is {durable:?}",
                message.term
            );
            self.violate_at("I11", view, what);
        }
        self.voted(view, message.term, candidate);
    }

    fn check_ack(&mut self, view: usize, message: &RaftMessage, matched: u64) {
        let node = &self.views[view];
        let durable = node.durable_chain_at(matched);
        if matched > node.durable.len() as u64 {
            let what = format!("acknowledges {matched} while {} is durable", node.durable.len());
            self.violate_at("I11", view, what);
            return;
        }
        let leader = self.leaders.get(&message.term).map(|&view| &self.views[view]);
        let led = leader.filter(|leader| leader.leads == Some(message.term));
        let is_leaders = led.is_none_or(|leader| leader.chain_at(matched) == durable);
        // A newer leader may have truncated the sender's log since then. The durable content counts, as if
        // the message had been slow.
        if !is_leaders {
            let what = format!(
                "acknowledges {matched} in term {}, but holds a different log",
                message.term
            );
            self.violate_at("I9", view, what);
        }
    }
}
