//! What a member says about itself, and what it knows about its own cluster.

use std::time::Duration;

use raftkv_protocol::internal::{Account, Condition, NodeMessage, Occasion, Residence, Statement, StopCause};
use raftkv_protocol::{Address, FormedIn, Introduction, Member, NodeId, Presence};
use raftkv_raft::simulation::mutant;
use raftkv_raft::{self as raft, Index, Time};

use super::super::PATIENCE;
use super::super::census::{Adviser, Census};
use super::super::decision::Own;
use super::super::rivals::{Ground, OwnLog, is_majority};
use crate::membership::Membership;
use crate::replica::peers::Peers;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::presences::{MAX_ADDRESSES, Part, lease_drift_ppm};
use crate::replica::{Origin, Warning, WarningKind};

/// Age in log time up to which a cluster that one node has founded gives way to a single member.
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

    fn has_listened(&self, now: Time) -> bool {
        let leads = self.raft.leader() == Some(self.raft.id());
        (leads || now.since(self.started_at) >= PATIENCE) && !self.presences.is_removed()
    }

    /// A recovery or a restore lists the members of the former cluster as removed, last, in its bootstrap entry.
    fn predecessors(&self) -> Vec<NodeId> {
        let removed = self.members.first().into_iter().flat_map(|first| first.removed);
        Vec::from_iter(removed.rev().take(MAX_ADDRESSES).map(|one| one.identity))
    }
}

impl Peers {
    /// Sends the announcement of this node.
    pub(super) fn announce(&self, core: &Core, now: Time, to: &Address, out: &mut Outbox) {
        self.state(core, now, to, Occasion::Announces(core.presence()), out);
    }

    /// Sends an introduction of this node. A restored node adds its origin and its progress.
    pub(super) fn introduce(&self, core: &Core, now: Time, to: &Address, out: &mut Outbox) {
        let (Membership { cluster, members, .. }, ours) = (core.members.current(), &core.config.introduction);
        // A node that is out of its cluster claims no other node for it.
        let is_claimed = |member: &&Member| !core.presences.is_out() || member.identity == ours.identity;
        let (cluster, members) = (*cluster, members.iter().filter(is_claimed).cloned().collect());
        // No other node must give up its copy for a cluster that has given way.
        let may_be_joined = !matches!(core.presences.part, Part::Removed | Part::Stopped(_));
        let occasion = Occasion::Introduces {
            introduction: Introduction {
                formed: Some(FormedIn { cluster, members }),
                ..ours.clone()
            },
            restore: self.restore_report(core, now).filter(|_| may_be_joined),
            predecessors: core.predecessors(),
        };
        self.state(core, now, to, occasion, out);
    }

    fn state(&self, core: &Core, now: Time, to: &Address, occasion: Occasion, out: &mut Outbox) {
        let pair = |id: raft::EntryId| (id.term.0, id.index.get());
        // Members pass on only what they hear themselves, so a verdict cannot outlive its evidence by going in a circle.
        let rival = self.member.rival.as_ref();
        let rival = rival.filter(|rival| rival.ground != Ground::Fellow);
        let (members, roster) = (core.members.current(), core.members.roster());
        let account = Account {
            cluster: members.cluster,
            last: pair(core.raft.last()),
            condition: match &core.presences.part {
                Part::Stopped(stop) => Condition::Stopped(stop.cause),
                _ if core.mode().votes => Condition::Votes,
                _ => Condition::Suspended,
            },
            residence: core.residence(core.config.introduction.identity, core.raft.last().index),
            term_start: core.raft.term_start().map(pair),
            has_written: self.has_written(core),
            first_revision: self.member.restoring.first_revision(),
            rival: rival.map(|rival| (rival.cluster, rival.address.clone())),
            is_claimed: rival.is_some_and(|rival| rival.is_claimed),
            misses: self.member.misses.clone(),
            has_leader: core.raft.leader().is_some() && core.mode().votes,
            has_listened: core.has_listened(now),
            decisions: roster.decisions.clone(),
            addresses: roster.addresses(core.members.first(), members),
            released: core.presences.released,
        };
        // Newer members get the first announcements alone, until one answers. So they stop a former machine before a leader of
        // an older release takes it for a move (R108).
        let is_on_trial = matches!(occasion, Occasion::Announces(_))
            && now < self.member.on_trial_until
            && !mutant("older_leader_hears_a_start_first");
        let statement = Box::new(Statement {
            has_older_form: !is_on_trial && account.condition != Condition::Stopped(StopCause::Outdated),
            occasion,
            account,
        });
        out.send(to, NodeMessage::Statement(statement));
    }

    /// Returns whether the cluster is known to have accepted a write since its recovery or restore.
    fn has_written(&self, core: &Core) -> bool {
        let restoring = &self.member.restoring;
        let accounts = || self.statements.accounts_of(core.members.current().cluster);
        let told = || accounts().find_map(|account| account.first_revision);
        // A cluster that has outlived its first node is in use.
        let first = restoring.first_revision().or_else(told);
        !restoring.is_unused()
            && (first.is_none_or(|first| core.store.revision() > restoring.past_expiries(first))
                || accounts().any(|account| account.first_revision.is_some() && account.has_written))
    }

    /// Returns whether this node has applied every committed entry. As in an election, no log of a majority may be newer.
    fn is_up_to_date(&self, core: &Core, now: Time) -> bool {
        let (members, last) = (core.members.current(), core.raft.last());
        let is_not_ahead = |voter: &Member| {
            let account = self.statements.account(now, voter);
            voter.identity == core.config.introduction.identity
                || account.is_some_and(|account| account.last <= (last.term.0, last.index.get()))
                || mutant("lagging_node_sees_no_write")
        };
        core.applied() == last.index
            && members.outgoing.is_none()
            && is_majority(&members.members, is_not_ahead)
    }

    /// The facts on which the decision about this node depends.
    pub(super) fn own<'a>(&'a self, core: &'a Core, now: Time) -> Own<'a> {
        let restoring = &self.member.restoring;
        let has_founded_alone = core.members.first().is_some_and(|first| {
            first.removed.is_empty() && first.members.len() == 1 && first.member(core.raft.id()).is_some()
        });
        // A node that has stopped only follows its rival.
        let is_stopped = core.presences.stop().is_some();
        Own {
            node: &core.config.introduction,
            joins: core.config.join.is_some(),
            peers: if is_stopped { &[] } else { &restoring.peers },
            listening_until: restoring.listening_until,
            records: Some(OwnLog {
                origin: restoring.origin.map(Origin::id),
                has_begun: is_stopped || !restoring.is_unused(),
                members: core.members.current(),
                members_entry: core.members.entry_as_of(core.raft.last().index),
                has_listened: core.has_listened(now),
                predecessors: core.predecessors(),
                has_written: match self.has_written(core) {
                    true => Some(true),
                    false => (restoring.is_unused() || self.is_up_to_date(core, now)).then_some(false),
                },
                decisions: &core.members.roster().decisions,
                is_young: has_founded_alone && Duration::from_micros(core.log_time_now_us(now)) < YOUNG,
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

    /// Warns of a node that has writes which the cluster has lost.
    pub(super) fn lost_writes_warning(&self, core: &Core, now: Time) -> Option<Warning> {
        let (cluster, stopped) = (core.members.current().cluster, StopCause::OtherHistory);
        let mut others = self.statements.fresh(now).map(|(_, said)| said);
        let other = others.find(|said| {
            said.cluster == Some(cluster) && said.condition() == Some(Condition::Stopped(stopped))
        });
        let own = core.presences.stop().filter(|stop| stop.cause == stopped);
        let own = own.map(|_| &core.config.introduction.name);
        let name = other.map(|said| &said.name).or(own)?;
        Some(WarningKind::LostWrites.warning(format!(
            "the cluster has lost acknowledged writes, which {name} still has: keep its data directory, and follow its status"
        )))
    }
}
