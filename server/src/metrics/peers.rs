//! Counters of the Raft messages between this node and each other one.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

use raftkv_log::membership::Membership;
use raftkv_protocol::{ListedMember, MemberId, NodeId, PeerMessage, RaftBody};

use super::Durations;
use super::writer::Writer;

/// Maximum number of nodes with counters. No cluster has that many, and each change of the members drops the others.
const MAX_PEERS: usize = 256;

/// Counters of one other node.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerCounts {
    sent_bytes: u64,
    received_bytes: u64,
    failures: u64,
    round_trips: Durations,
    /// The heartbeat that is being timed: its term and round, and the time of sending.
    timed: Option<((u64, u64), Instant)>,
}

/// Counters of all other nodes.
#[derive(Debug, Default)]
pub(crate) struct PeerTraffic(BTreeMap<NodeId, PeerCounts>);

impl PeerTraffic {
    fn of(&mut self, peer: NodeId) -> Option<&mut PeerCounts> {
        (self.0.len() < MAX_PEERS || self.0.contains_key(&peer)).then(|| self.0.entry(peer).or_default())
    }

    /// Counts a message that was passed to a connection.
    pub(crate) fn sent(&mut self, message: &PeerMessage, bytes: usize, now: impl FnOnce() -> Instant) {
        let PeerMessage::Raft(message) = message else {
            return;
        };
        let Some(counts) = self.of(message.to) else { return };
        counts.sent_bytes += bytes as u64;
        // A heartbeat without a round gets no answer.
        if let RaftBody::Heartbeat {
            round: round @ 1.., ..
        } = message.body
            && counts.timed.is_none_or(|((term, _), _)| term != message.term)
        {
            counts.timed = Some(((message.term, round), now()));
        }
    }

    /// Counts a message for a node that refused the last attempt to connect.
    pub(crate) fn failed(&mut self, message: &PeerMessage) {
        if let PeerMessage::Raft(message) = message
            && let Some(counts) = self.of(message.to)
        {
            counts.failures += 1;
        }
    }

    /// Counts a message that has arrived.
    pub(crate) fn received(&mut self, message: &PeerMessage, bytes: usize, now: impl FnOnce() -> Instant) {
        let PeerMessage::Raft(message) = message else {
            return;
        };
        let Some(counts) = self.of(message.from) else {
            return;
        };
        counts.received_bytes += bytes as u64;
        // The answer to a later heartbeat shows that the timed one was lost.
        if let RaftBody::HeartbeatReply { round, .. } = message.body
            && let Some((timed, since)) = counts.timed.take_if(|(timed, _)| *timed <= (message.term, round))
            && timed == (message.term, round)
        {
            counts.round_trips.record(now().saturating_duration_since(since));
        }
    }

    /// Drops the counters of nodes that are no members.
    pub(crate) fn keep_members(&mut self, membership: &Membership) {
        self.0
            .retain(|peer, _| membership.everyone().any(|member| member.identity == *peer));
    }

    /// The counters of all members but `own`. Former members are left out, so that they keep no alert active.
    pub(crate) fn of_members(&self, members: &[ListedMember], own: NodeId) -> Vec<(MemberId, PeerCounts)> {
        let others = members.iter().filter(|listed| listed.member.identity != own);
        let counts = |listed: &ListedMember| self.0.get(&listed.member.identity).cloned().unwrap_or_default();
        others.map(|listed| (listed.id, counts(listed))).collect()
    }
}

impl Writer<'_> {
    /// The labels are etcd's: the public id of the member in hexadecimal digits.
    pub(super) fn peers(&mut self, peers: &[(MemberId, PeerCounts)]) -> fmt::Result {
        let labelled = |label| {
            peers
                .iter()
                .map(move |(id, counts)| ([(label, format!("{:x}", id.0))], counts))
        };
        self.counters(
            "etcd_network_peer_sent_bytes_total",
            "Size of the Raft messages to a member.",
            labelled("To").map(|(labels, counts)| (labels, counts.sent_bytes)),
        )?;
        self.counters(
            "etcd_network_peer_received_bytes_total",
            "Size of the Raft messages from a member.",
            labelled("From").map(|(labels, counts)| (labels, counts.received_bytes)),
        )?;
        self.counters(
            "etcd_network_peer_sent_failures_total",
            "Raft messages for a member that this node could not connect to.",
            labelled("To").map(|(labels, counts)| (labels, counts.failures)),
        )?;
        self.histograms(
            "etcd_network_peer_round_trip_time_seconds",
            "Time from a heartbeat of this node to the answer of a member.",
            labelled("To").map(|(labels, counts)| (labels, &counts.round_trips)),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftkv_protocol::{ClusterId, GroupId, Member, RaftMessage};

    use super::*;

    #[test]
    fn a_member_has_counters_after_hundreds_of_predecessors() {
        let mut traffic = PeerTraffic::default();
        for identity in (1..1000).map(NodeId) {
            let member = Member {
                name: "n".into(),
                identity,
                address: "n:7001".into(),
                http: None,
                voter: true,
            };
            let membership = Membership::of(ClusterId(1), vec![member]);
            traffic.of(identity).expect("there is room").failures += 1;
            traffic.keep_members(&membership);
            assert_eq!((traffic.0.len(), traffic.0[&identity].failures), (1, 1));
        }
    }

    #[test]
    fn a_round_trip_ends_with_the_answer_to_the_same_heartbeat() {
        let (mut traffic, start, peer) = (PeerTraffic::default(), Instant::now(), NodeId(2));
        let message = |body| {
            let (cluster, group) = (ClusterId(1), GroupId(0));
            PeerMessage::Raft(RaftMessage {
                cluster,
                group,
                from: peer,
                to: peer,
                term: 1,
                body,
            })
        };
        // Heartbeats leave each 50 ms, and answers take 120 ms. That to round 4 is lost.
        for ms in (0..500).step_by(10) {
            let now = || start + Duration::from_millis(ms);
            if ms % 50 == 0 {
                traffic.sent(
                    &message(RaftBody::Heartbeat {
                        session: 0,
                        commit: None,
                        round: 1 + ms / 50,
                    }),
                    1,
                    now,
                );
            }
            if ms >= 120 && ms % 50 == 20 && ms != 270 {
                traffic.received(
                    &message(RaftBody::HeartbeatReply {
                        session: 0,
                        round: ms / 50 - 1,
                    }),
                    1,
                    now,
                );
            }
        }
        let times = &traffic.0[&peer].round_trips;
        assert_eq!((times.count(), times.sum()), (2, Duration::from_millis(240)));
    }
}
