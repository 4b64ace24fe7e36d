//! Nodes that return without their data and without an operator, and second processes that pose as a member.

use raftkv_node::startup::Left;
use raftkv_protocol::{
    ClusterVersion, Introduction, MembershipMessage, NodeId, NodeMessage, PeerMessage, RejoinMessage,
    VersionMessage,
};
use raftkv_replica::{Input, Restart};

use super::machine::node_config;
use super::operators::REFIT_US;
use super::{Happening, Micros, ProcessId, World};
use crate::schedule::Remains;

/// Interval between the requests of a second process.
const POSE_INTERVAL_US: Micros = 200_000;

/// Identity of the second process. Those of machines are odd.
const IMPOSTOR: NodeId = NodeId(4);

impl World {
    /// Ends a process that asks for another start.
    pub(super) fn restart(&mut self, id: ProcessId, reason: Restart) {
        if reason == Restart::Removed || self.machines[id.slot].process_of(id.life).is_none() {
            return;
        }
        self.kill(id.slot, Remains::PageCache, REFIT_US);
        let machine = &mut self.machines[id.slot];
        let (identity, cause) = (machine.identity, None);
        machine.left = Some(Left {
            reason,
            identity,
            cause,
        });
        match reason {
            Restart::Admitted(cluster) => self
                .observer
                .of_cluster(cluster.0)
                .gave_up_files(id.slot, identity),
            // It waits beside its files, as if they were damaged.
            Restart::SecondCluster if self.observer.of(id.slot).is_unused_founder() => {
                machine.is_obsolete = true
            }
            Restart::Recheck | Restart::PartialRepairResult => {}
            // A copy and its original each lack what the other has acknowledged.
            Restart::Behind if self.disasters.copied.contains(&identity) => machine.is_obsolete = true,
            _ if machine.has_lost_data() => {}
            _ => {
                let what = format!("gives up a data directory that is intact: {reason:?}");
                self.observer.violate("I37", Some(id.slot), what);
            }
        }
    }

    /// Arranges the next request of the second process, if the run has one.
    pub(super) fn arrange_impostor(&mut self) {
        let plan = &self.scenario.plan;
        if plan.impostor_of.is_some() && self.now + POSE_INTERVAL_US < plan.length_us {
            self.queue.push(self.now + POSE_INTERVAL_US, Happening::Pose);
        }
    }

    /// Asks the leader for the place of a machine, with its name and its address. While the leader hears that machine,
    /// the request even has the right number, as if both processes shared the address.
    pub(super) fn pose_as_member(&mut self) {
        self.arrange_impostor();
        let plan = &self.scenario.plan;
        let victim = plan.impostor_of.unwrap_or(0) % self.machines.len();
        let Some(leader) = self.leader().map(|slot| &self.machines[slot]) else {
            return;
        };
        let (Some(id), Some(process), true) = (
            leader.process_id(),
            &leader.process,
            leader.paused_until <= self.now,
        ) else {
            return;
        };
        let member = raftkv_raft::NodeId(self.machines[victim].identity.0);
        let progress = process.node.raft().and_then(|raft| raft.progress(member));
        let silent =
            progress.and_then(|progress| Some(leader.clock.local(self.now).since(progress.last_heard?)));
        let is_heard = silent.is_some_and(|silent| silent < plan.raft.config(0).min_election_timeout / 2);
        let request = RejoinMessage::Request {
            introduction: Box::new(Introduction {
                identity: IMPOSTOR,
                ..node_config(plan, &self.machines, victim).introduction
            }),
            answered: self.observer.decided_configuration_index().filter(|_| is_heard),
        };
        let (identity, highest) = (IMPOSTOR, ClusterVersion::HIGHEST);
        let report = MembershipMessage::Version(VersionMessage::NewNode { identity, highest });
        self.handle(id, Input::Peer(PeerMessage::Membership(report)));
        self.handle(id, Input::Peer(PeerMessage::Node(NodeMessage::Rejoin(request))));
    }
}
