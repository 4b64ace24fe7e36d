//! Nodes that return with an older copy of their disk (R99).
//!
//! A perfect copy cannot be noticed until it hears a node that knows better, and its votes before that can break any
//! promise. So the copy runs beside the cluster. It hears what its original was sent, and the cluster hears only its
//! refusals. It must never apply a wrong entry, and must not vote once a leader has shown its loss.

use std::rc::Rc;

use fastrand::Rng;
use raftkv_raft::{Campaign, EntryId, Envelope, Message};

use super::cluster::Cluster;
use super::member::{Input, Member, Packet, slot};

/// Maximum number of packets that a returned copy hears.
const MAX_PACKETS: usize = 12;

pub(super) struct OlderDisks {
    rng: Rng,
    copies: Vec<Member>,
}

impl OlderDisks {
    pub(super) fn new(seed: u64) -> OlderDisks {
        OlderDisks {
            rng: Rng::with_seed(!seed),
            copies: Vec::new(),
        }
    }

    /// Copies a disk, lets a copy return, or does nothing.
    pub(super) fn act(&mut self, cluster: &mut Cluster) {
        match self.rng.u8(..8) {
            0 | 1 => {
                let node = self.rng.usize(..cluster.size());
                self.copies
                    .push(cluster.members[node].copy(self.rng.u64(..), cluster.clock(node)));
            }
            2 if !self.copies.is_empty() => {
                let copy = self.copies.swap_remove(self.rng.usize(..self.copies.len()));
                self.run(cluster, copy);
            }
            _ => {}
        }
    }

    fn run(&mut self, cluster: &mut Cluster, mut copy: Member) {
        let (id, node) = (copy.raft().id(), slot(copy.raft().id()));
        let leader = cluster.members.iter().position(Member::leads);
        let sent = &cluster.links[leader.unwrap_or(0)][node].sent;
        let first = sent.len().saturating_sub(self.rng.usize(1..=MAX_PACKETS));
        let mut heard = Vec::from(&sent[first..]);
        // The votes for its original would make it a second leader.
        heard.retain(|packet| {
            !matches!(
                packet.message(),
                Some(Message::VoteReply { .. } | Message::TimeoutNow)
            )
        });
        for packet in heard {
            let proof = proof_of_loss(&copy, &packet);
            let out = copy.step(cluster.clock(node), Input::Receive(packet));
            cluster.history.observe(id, &out);
            let is_refusal =
                |packet: &Rc<Packet>| matches!(packet.message(), Some(Message::AppendRefused { .. }));
            cluster.wire.extend(out.sent.into_iter().filter(is_refusal));
            if let Some(request) = proof.map(|proof| vote_request(&copy, &proof)) {
                let out = copy.step(cluster.clock(node), Input::Receive(Rc::new(request)));
                assert!(
                    out.sent.is_empty(),
                    "R99: n{node} votes after it was shown its loss"
                );
            }
        }
    }
}

/// The packet, if it is a current heartbeat that counts on more entries than the node has.
fn proof_of_loss(node: &Member, packet: &Packet) -> Option<Envelope> {
    let Packet::Message(envelope) = packet else {
        return None;
    };
    let last = Some(node.disk().last().index);
    let is_beyond = matches!(envelope.message, Message::Heartbeat { commit, .. } if commit > last);
    (is_beyond && envelope.term >= node.raft().term()).then(|| envelope.clone())
}

/// A request of the next term, which any intact node would grant.
fn vote_request(node: &Member, heartbeat: &Envelope) -> Packet {
    let last = EntryId {
        term: heartbeat.term,
        ..node.raft().last()
    };
    let campaign = Campaign::Transfer;
    Packet::Message(Envelope {
        term: heartbeat.term.next(),
        message: Message::VoteRequest { last, campaign },
        ..heartbeat.clone()
    })
}
