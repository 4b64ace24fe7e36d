//! What a member says about itself, and what it knows about its own cluster.

use std::time::Duration;

use raftkv_log::membership::Membership;
use raftkv_protocol::{
    Account, Address, Announcement, Introduction, KnownCluster, Member, NodeId, NodeMessage, NodeReport,
    Occasion, Residence, VotingState,
};
use raftkv_raft::{self as raft, Index, Time};

use super::super::census::{Adviser, Census};
use super::super::decision::{Own, OwnLog};
use crate::Origin;
use crate::membership::Peers;
use crate::state::outbox::Outbox;
use crate::state::participation::{MAX_ADDRESSES, Part, lease_drift_ppm};
use crate::state::shared::SharedState;

/// Log time for which a node that has founded a cluster alone waits if another cluster lists it. Log time stands still
/// without a leader, so the wait itself does not count.
const YOUNG: Duration = Duration::from_secs(3600);

impl SharedState {
    /// The announcement of this node's address and incarnation.
    pub(in crate::membership) fn announcement(&self) -> Announcement {
        let ours = &self.config.introduction;
        Announcement {
            cluster: self.members.current().cluster,
            identity: ours.identity,
            name: ours.name.clone(),
            address: ours.address.clone(),
            http: ours.http.clone(),
            incarnation: self.participation.incarnation,
            lease_drift_ppm: lease_drift_ppm(self.config.raft.leader_leases),
        }
    }

    /// The address of a member in the configuration as of an entry.
    pub(in crate::membership) fn residence(&self, member: NodeId, as_of: Index) -> Option<Residence> {
        let member = self.members.as_of(as_of).member(raft::NodeId(member.0))?;
        let (entry, address) = (self.members.entry_as_of(as_of), member.address.clone());
        Some(Residence { entry, address })
    }

    /// A recovery or a restore lists the members of the former cluster as removed, last, in its bootstrap entry.
    fn predecessors(&self) -> Vec<NodeId> {
        let removed = self.members.first().into_iter().flat_map(|first| first.removed);
        Vec::from_iter(removed.rev().take(MAX_ADDRESSES).map(|one| one.identity))
    }
}

impl Peers {
    /// Sends the announcement of this node.
    pub(in crate::membership) fn announce(&self, shared: &SharedState, to: &Address, out: &mut Outbox) {
        self.state(shared, to, Occasion::Announces(shared.announcement()), out);
    }

    /// Sends an introduction of this node. A restored node adds its origin and its progress.
    pub(in crate::membership) fn introduce(
        &self,
        shared: &SharedState,
        now: Time,
        to: &Address,
        out: &mut Outbox,
    ) {
        let (Membership { cluster, members, .. }, ours) =
            (shared.members.current(), &shared.config.introduction);
        // A node that is out of its cluster claims no other node for it.
        let is_claimed =
            |member: &&Member| !shared.participation.is_out() || member.identity == ours.identity;
        let (cluster, members) = (*cluster, members.iter().filter(is_claimed).cloned().collect());
        // No other node must give up its copy for a node that is out of its cluster.
        let may_be_joined = !matches!(shared.participation.part, Part::Removed | Part::Fenced(_));
        let occasion = Occasion::Introduces {
            introduction: Introduction {
                initialized: Some(KnownCluster { cluster, members }),
                ..ours.clone()
            },
            restore: self.restore_report(shared, now).filter(|_| may_be_joined),
            predecessors: shared.predecessors(),
        };
        self.state(shared, to, occasion, out);
    }

    fn state(&self, shared: &SharedState, to: &Address, occasion: Occasion, out: &mut Outbox) {
        let pair = |id: raft::EntryId| (id.term.0, id.index.get());
        let (members, member_table) = (shared.members.current(), shared.members.member_table());
        let condition = match shared.participation.fence() {
            Some(fence) => VotingState::Fenced(fence.cause),
            None if shared.mode().votes => VotingState::Votes,
            None => VotingState::Suspended,
        };
        let account = Account {
            residence: shared.residence(shared.config.introduction.identity, shared.raft.last().index),
            term_start: shared.raft.term_start().map(pair),
            misses: self.member.misses.clone(),
            has_leader: shared.raft.leader().is_some() && shared.mode().votes,
            decisions: member_table.decisions.clone(),
            addresses: member_table.addresses(shared.members.first(), members),
            ..Account::new(members.cluster, pair(shared.raft.last()), condition)
        };
        let node_report = Box::new(NodeReport {
            padding: true,
            occasion,
            account,
        });
        out.send(to, NodeMessage::NodeReport(node_report));
    }

    /// The facts on which the decision about this node depends.
    pub(in crate::membership) fn own<'a>(&'a self, shared: &'a SharedState, now: Time) -> Own<'a> {
        let restoring = &self.member.restoring;
        let is_young = Duration::from_micros(shared.log_time_now_us(now)) < YOUNG;
        Own {
            node: &shared.config.introduction,
            joins: !shared.config.join.is_empty(),
            peers: &restoring.peers,
            listening_until: restoring.listening_until,
            records: Some(OwnLog {
                cluster: shared.members.current().cluster,
                origin: restoring.origin.map(Origin::id),
                has_begun: !restoring.is_unused(),
                is_new_founder: is_young && shared.is_bootstrapped_alone(),
            }),
        }
    }

    /// Counts the voters. A joint configuration needs two majorities, so it counts those for which one is missing.
    pub(crate) fn census<'a>(&self, shared: &'a SharedState, now: Time) -> Census<'a> {
        let (members, last) = (shared.members.current(), shared.raft.last());
        let own = Adviser {
            address: &shared.config.introduction.address,
            last: Some((last.term.0, last.index.get())),
            has_log: true,
        };
        let (cluster, said) = (members.cluster, &self.node_reports);
        let of = |voters| Census::of(cluster, (&members.members, voters), own, said, now);
        Some(of(None))
            .filter(|incoming| !incoming.has_majority())
            .unwrap_or_else(|| of(members.outgoing.as_ref()))
    }
}
