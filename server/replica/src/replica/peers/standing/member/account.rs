//! What a member says about itself, and what it knows about its own cluster.

use std::time::Duration;

use raftkv_protocol::internal::{Account, Condition, NodeMessage, Occasion, Residence, Statement};
use raftkv_protocol::{Address, FormedIn, Introduction, Member, NodeId, Presence};
use raftkv_raft::{self as raft, Index, Time};

use super::super::census::{Adviser, Census};
use super::super::decision::{Own, OwnLog};
use crate::membership::Membership;
use crate::replica::Origin;
use crate::replica::peers::Peers;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::presences::{MAX_ADDRESSES, Part, lease_drift_ppm};

/// Log time for which a node that has founded a cluster alone waits if another cluster lists it. Log time stands still
/// without a leader, so the wait itself does not count.
const YOUNG: Duration = Duration::from_secs(3600);

impl Core {
    /// The announcement of this node's address and incarnation.
    pub(super) fn presence(&self) -> Presence {
        let ours = &self.config.introduction;
        Presence {
            cluster: self.members.current().cluster,
            identity: ours.identity,
            name: ours.name.clone(),
            address: ours.address.clone(),
            http: ours.http.clone(),
            incarnation: self.presences.incarnation,
            lease_drift_ppm: lease_drift_ppm(self.config.raft.leader_leases),
        }
    }

    /// The address of a member in the configuration as of an entry.
    pub(super) fn residence(&self, member: NodeId, as_of: Index) -> Option<Residence> {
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
    pub(super) fn announce(&self, core: &Core, to: &Address, out: &mut Outbox) {
        self.state(core, to, Occasion::Announces(core.presence()), out);
    }

    /// Sends an introduction of this node. A restored node adds its origin and its progress.
    pub(super) fn introduce(&self, core: &Core, now: Time, to: &Address, out: &mut Outbox) {
        let (Membership { cluster, members, .. }, ours) = (core.members.current(), &core.config.introduction);
        // A node that is out of its cluster claims no other node for it.
        let is_claimed = |member: &&Member| !core.presences.is_out() || member.identity == ours.identity;
        let (cluster, members) = (*cluster, members.iter().filter(is_claimed).cloned().collect());
        // No other node must give up its copy for a node that is out of its cluster.
        let may_be_joined = !matches!(core.presences.part, Part::Removed | Part::Fenced(_));
        let occasion = Occasion::Introduces {
            introduction: Introduction {
                formed: Some(FormedIn { cluster, members }),
                ..ours.clone()
            },
            restore: self.restore_report(core, now).filter(|_| may_be_joined),
            predecessors: core.predecessors(),
        };
        self.state(core, to, occasion, out);
    }

    fn state(&self, core: &Core, to: &Address, occasion: Occasion, out: &mut Outbox) {
        let pair = |id: raft::EntryId| (id.term.0, id.index.get());
        let (members, roster) = (core.members.current(), core.members.roster());
        let condition = match core.presences.fence() {
            Some(fence) => Condition::Fenced(fence.cause),
            None if core.mode().votes => Condition::Votes,
            None => Condition::Suspended,
        };
        let account = Account {
            residence: core.residence(core.config.introduction.identity, core.raft.last().index),
            term_start: core.raft.term_start().map(pair),
            misses: self.member.misses.clone(),
            has_leader: core.raft.leader().is_some() && core.mode().votes,
            decisions: roster.decisions.clone(),
            addresses: roster.addresses(core.members.first(), members),
            ..Account::new(members.cluster, pair(core.raft.last()), condition)
        };
        let statement = Box::new(Statement {
            padding: true,
            occasion,
            account,
        });
        out.send(to, NodeMessage::Statement(statement));
    }

    /// The facts on which the decision about this node depends.
    pub(super) fn own<'a>(&'a self, core: &'a Core, now: Time) -> Own<'a> {
        let restoring = &self.member.restoring;
        let is_young = Duration::from_micros(core.log_time_now_us(now)) < YOUNG;
        Own {
            node: &core.config.introduction,
            joins: !core.config.join.is_empty(),
            peers: &restoring.peers,
            listening_until: restoring.listening_until,
            records: Some(OwnLog {
                cluster: core.members.current().cluster,
                origin: restoring.origin.map(Origin::id),
                has_begun: !restoring.is_unused(),
                is_new_founder: is_young && core.is_bootstrapped_alone(),
            }),
        }
    }

    /// Counts the voters. A joint configuration needs two majorities, so it counts those for which one is missing.
    pub(crate) fn census<'a>(&self, core: &'a Core, now: Time) -> Census<'a> {
        let (members, last) = (core.members.current(), core.raft.last());
        let own = Adviser {
            address: &core.config.introduction.address,
            last: Some((last.term.0, last.index.get())),
            has_log: true,
        };
        let (cluster, said) = (members.cluster, &self.statements);
        let of = |voters| Census::of(cluster, (&members.members, voters), own, said, now);
        Some(of(None))
            .filter(|incoming| !incoming.has_majority())
            .unwrap_or_else(|| of(members.outgoing.as_ref()))
    }
}
