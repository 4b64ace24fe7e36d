//! All nodes but one return with older copies of their disks, and begin another history (R19, R109).
//!
//! The remaining node is the witness. Where it has committed an entry and the new leader has one of its own, the witness
//! must neither acknowledge that entry, nor serve a read at it. Nor may it serve a read below its own commit index, even if
//! the new leader has the same term as the real one. All these nodes are copies, so the cluster is unaffected.

use std::collections::VecDeque;
use std::rc::Rc;

use fastrand::Rng;
use raftkv_raft::{EntryId, Message, ReadId, ReadOutcome, Time};

use super::cluster::Cluster;
use super::member::{Input, Packet};
use crate::harness::Durable;

/// Number of inputs in the other history.
const INPUTS: u64 = 150;

pub(super) struct Fork {
    rng: Rng,
    /// The disks of all nodes at one earlier moment.
    disks: Vec<Durable>,
}

impl Fork {
    pub(super) fn new(seed: u64) -> Fork {
        Fork {
            rng: Rng::with_seed(!seed),
            disks: Vec::new(),
        }
    }

    /// Copies all disks, lets the copies return, or does nothing.
    pub(super) fn act(&mut self, cluster: &Cluster) {
        if self.rng.u8(..24) > 0 {
            return;
        }
        let present = cluster.members.iter().map(|member| member.disk().clone());
        let older = std::mem::replace(&mut self.disks, present.collect());
        if !older.is_empty() {
            self.run(cluster, older);
        }
    }

    fn run(&mut self, cluster: &Cluster, older: Vec<Durable>) {
        let size = cluster.size();
        let witness = self.rng.usize(..size);
        let candidate = (witness + self.rng.usize(1..size.max(2))) % size;
        // A server that notices the rollback skips the terms that it may have forgotten (R109). A perfect copy uses them again.
        let is_noticed = self.rng.bool();
        let terms = cluster.members.iter().map(|member| member.raft().term());
        let forgotten = terms.max().expect("a cluster has nodes");
        let mut now = Time(0);
        let mut members = Vec::new();
        for (slot, (member, disk)) in cluster.members.iter().zip(older).enumerate() {
            members.push(match slot == witness {
                true => member.copy(self.rng.u64(..), now),
                false if is_noticed => member.on_disk(disk.at_term(forgotten.0), self.rng.u64(..), now),
                false => member.on_disk(disk, self.rng.u64(..), now),
            });
        }
        let committed = members[witness].raft().commit();
        let mut wire = VecDeque::<Rc<Packet>>::new();
        for number in 0..INPUTS {
            let (node, input) = match (wire.pop_front(), self.rng.u8(..4)) {
                (Some(packet), 0) if packet.link().1 == witness => continue,
                (Some(packet), _) => (packet.link().1, Input::Receive(packet)),
                (None, 0) => (witness, Input::Read(ReadId(number))),
                (None, 1) => (candidate, Input::Write),
                (None, _) => match members[candidate].raft().next_deadline() {
                    Time::NEVER => return,
                    deadline => {
                        now = now.max(deadline);
                        (candidate, Input::Tick)
                    }
                },
            };
            let is_foreign = |id: EntryId| node == witness && id.index <= committed && id.term > forgotten;
            let out = members[node].step(now, input);
            for packet in &out.sent {
                if let Some(&Message::AppendAccepted { matched, .. }) = packet.message() {
                    assert!(
                        !members[candidate].disk().id_at(matched).is_some_and(is_foreign),
                        "R23: n{node} acknowledges entry {matched} of another history"
                    );
                }
            }
            for read in &out.reads {
                if let &ReadOutcome::Confirmed { index, .. } = read {
                    assert!(
                        !members[candidate].disk().id_at(index).is_some_and(is_foreign),
                        "R109: n{node} reads at entry {index} of another history"
                    );
                    assert!(
                        index >= committed,
                        "R109: n{node} reads at entry {index}, but has committed {committed}"
                    );
                }
            }
            wire.extend(out.sent);
        }
    }
}
