//! A node that is reported as the diverged replica, and must stay in quarantine.

use raftkv_node::data_directory::quarantine;
use raftkv_protocol::{Answer, ClusterId, GroupId, NodeId, PeerMessage, RaftBody, RaftMessage};
use raftkv_replica::{Input, Output, Quarantine};

use super::promises::Risk;
use super::store::StoreStep;
use super::{Happening, Micros, ProcessId, World};

/// Delay before another attempt, if the node is not part of the cluster yet or has applied nothing.
const AGAIN_US: Micros = 100_000;
/// Maximum number of attempts.
const TRIES: u32 = 50;

impl World {
    /// Sends a different state hash from every other member to the node.
    pub(super) fn accuse(&mut self, slot: usize, tries: u32) {
        let Some(id) = self.machines[slot]
            .process_id()
            .filter(|_| self.settling.is_none() && self.may_risk(Risk::Quarantine))
        else {
            return self.accuse_later(slot, tries);
        };
        let accusation = self.machines[slot].process.as_ref().and_then(|process| {
            let (raft, store) = (process.node.raft()?, process.node.store()?);
            let applied = store.applied()?;
            let cluster = process.node.status(raftkv_raft::Time(0)).cluster?;
            let voters = raft.configuration().voters.clone();
            (voters.len() > 2 && voters.contains(&raft.id())).then(|| {
                let body = RaftBody::StateHash {
                    index: applied.get(),
                    hash: !store.state_hash(),
                };
                let others = voters.into_iter().filter(|voter| *voter != raft.id());
                let messages =
                    others.map(|from| message(cluster, (from.0, raft.id().0), raft.term().0, &body));
                messages.collect::<Vec<_>>()
            })
        });
        let Some(messages) = accusation else {
            return self.accuse_later(slot, tries);
        };
        self.observer.at(slot).accused(slot);
        for message in messages {
            self.handle(id, Input::Peer(message));
        }
    }

    fn accuse_later(&mut self, slot: usize, tries: u32) {
        if self.settling.is_none() && tries < TRIES {
            let tries = tries + 1;
            self.queue
                .push(self.now + AGAIN_US, Happening::Accuse { slot, tries });
        }
    }

    pub(super) fn arrange_quarantine(&mut self, id: ProcessId, quarantine: Box<Quarantine>) {
        let mean_us = self.scenario.plan.store.seal_us;
        self.arrange_store_step(id, mean_us, StoreStep::Quarantine(quarantine));
    }

    /// Records that the quarantine is durable. From now on no process on this data directory may serve
    /// requests.
    pub(super) fn keep_quarantine(&mut self, id: ProcessId, quarantine: &Quarantine) {
        let stored = quarantine::store(&self.machines[id.slot].disk, quarantine);
        if self.survives(id, stored).is_some() {
            self.machines[id.slot].quarantined_in = Some(id.life);
        }
    }

    /// Checks that a node with a durable quarantine is in quarantine, and answers only requests for its
    /// status.
    pub(super) fn check_quarantine(&mut self, id: ProcessId, outputs: &[Output]) {
        let machine = &self.machines[id.slot];
        let (Some(process), Some(since)) = (&machine.process, machine.quarantined_in) else {
            return;
        };
        let is_forgotten = process.node.raft().is_some() && process.node.quarantine().is_none();
        // Reads and watches accepted before the quarantine may still complete in that incarnation.
        let is_served = process.life > since
            && outputs.iter().any(|effect| match effect {
                // Every node reports its status, its members and its scrub.
                Output::Answer { response, .. } => !matches!(
                    response.outcome,
                    Ok(Answer::Status(_) | Answer::MemberTable(_) | Answer::Scrub(_)) | Err(_)
                ),
                other => matches!(other, Output::BeginWatch(_)),
            });
        if is_forgotten || is_served {
            let what = "it was put in quarantine, but serves requests again".to_owned();
            self.observer.violate("I7", Some(id.slot), what);
        }
    }
}

fn message(cluster: ClusterId, (from, to): (u64, u64), term: u64, body: &RaftBody) -> PeerMessage {
    PeerMessage::Raft(RaftMessage {
        cluster,
        group: GroupId(0),
        from: NodeId(from),
        to: NodeId(to),
        term,
        body: body.clone(),
    })
}
