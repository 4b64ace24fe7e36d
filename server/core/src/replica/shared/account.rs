//! What a member says about itself (`standing/`), and the verdict that stops it.

use std::collections::BTreeSet;
use std::time::Duration;

use raftkv_protocol::internal::{Account, Condition, NodeMessage, Occasion, Residence, Statement, StopCause};
use raftkv_protocol::{Address, FormedIn, Introduction, NodeId, Presence};
use raftkv_raft::{self as raft, Index, Time};

use super::core::{Core, Ending};
use super::outbox::Outbox;
use super::presences::{Part, is_only_voter, lease_drift_ppm};
use super::standing::MAX_ADDRESSES;
use super::standing::advice::{Adviser, Census};
use super::standing::clusters::Own;
use super::warnings::{Warning, WarningKind};
use crate::membership::Membership;
use crate::replica::Output;
use crate::replica::types::stop::Stop;

/// Age in log time up to which a cluster that one node has founded gives way to a single member.
const YOUNG: Duration = Duration::from_secs(3600);

impl Core {
    pub(crate) fn introduction(&self) -> Introduction {
        let (membership, ours) = (self.members.current(), &self.config.introduction);
        let mut members = membership.members.clone();
        // A node that is out of its cluster claims no other node for it.
        members.retain(|member| !self.presences.is_out() || member.identity == ours.identity);
        Introduction {
            formed: Some(FormedIn {
                cluster: membership.cluster,
                members,
            }),
            ..ours.clone()
        }
    }

    /// The announcement of this node's address and incarnation.
    pub(crate) fn presence(&self) -> Presence {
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

    /// Sends the announcement of this node.
    pub(crate) fn announce(&self, to: &Address, out: &mut Outbox) {
        self.state(to, Occasion::Announces(self.presence()), out);
    }

    /// Sends an introduction of this node. A restored node adds its origin and its progress.
    pub(crate) fn introduce(&self, to: &Address, out: &mut Outbox) {
        // No other node must give up its copy for a cluster that has given way.
        let may_be_joined = self.restoring.is_blocked() || !self.presences.is_out();
        let occasion = Occasion::Introduces {
            introduction: self.introduction(),
            restore: self.restoring.report().filter(|_| may_be_joined),
            predecessors: self.predecessors(),
        };
        self.state(to, occasion, out);
    }

    fn state(&self, to: &Address, occasion: Occasion, out: &mut Outbox) {
        let pair = |id: raft::EntryId| (id.term.0, id.index.get());
        let account = Account {
            cluster: self.members.current().cluster,
            last: pair(self.raft.last()),
            condition: match &self.presences.part {
                Part::Stopped(stop) => Condition::Stopped(stop.cause),
                _ if self.mode().votes => Condition::Votes,
                _ => Condition::Suspended,
            },
            residence: self.residence(self.config.introduction.identity, self.raft.last().index),
            term_start: self.raft.term_start().map(pair),
            has_written: self.has_written() == Some(true),
            first_revision: self.restoring.first_revision(),
            rival: self.presences.rival.clone(),
            misses: self.presences.misses.clone(),
        };
        out.send(
            to,
            NodeMessage::Statement(Box::new(Statement { occasion, account })),
        );
    }

    /// The address of a member in the configuration as of an entry.
    pub(crate) fn residence(&self, member: NodeId, as_of: Index) -> Option<Residence> {
        let (index, members) = self.members.latest_as_of(as_of);
        let address = members.member(raft::NodeId(member.0))?.address.clone();
        Some(Residence {
            index: index.get(),
            address,
        })
    }

    fn first_members(&self) -> Option<Membership> {
        Membership::decode(&self.members.bootstrap_payload()?).ok()
    }

    /// A recovery or a restore lists the members of the former cluster as removed, last, in its bootstrap entry.
    fn predecessors(&self) -> Vec<NodeId> {
        let removed = self.first_members().into_iter().flat_map(|first| first.removed);
        removed
            .rev()
            .take(MAX_ADDRESSES)
            .map(|member| member.identity)
            .collect()
    }

    /// Returns whether the cluster has accepted a write since its recovery or restore; `None`: this node may lack it.
    fn has_written(&self) -> Option<bool> {
        if self.restoring.is_unused() {
            return Some(false);
        }
        let (members, itself) = (self.members.current(), self.config.introduction.identity);
        let accounts = || self.statements.accounts_of(members.cluster);
        let told = || accounts().find_map(|account| account.first_revision);
        let first = self.restoring.first_revision().or_else(told);
        let first = first.map(|first| self.restoring.past_expiries(first));
        // A cluster that has outlived its first node is in use.
        let Some(first) = first.filter(|first| self.store.revision() <= *first) else {
            return Some(true);
        };
        if accounts().any(|account| account.first_revision.is_some() && account.has_written) {
            return Some(true);
        }
        let is_current = self.store.revision() == first
            && self.applied() == self.raft.last().index
            && (self.raft.leader().is_some() || is_only_voter(members, itself));
        is_current.then_some(false)
    }

    /// The facts about this cluster on which a decision between clusters depends.
    pub(crate) fn own_cluster(&self, now: Time) -> Own<'_> {
        let has_founded_alone = self.first_members().is_some_and(|first| {
            first.removed.is_empty() && first.members.len() == 1 && first.member(self.raft.id()).is_some()
        });
        Own {
            node: &self.config.introduction,
            members: self.members.current(),
            predecessors: self.predecessors(),
            has_written: self.has_written(),
            is_young: has_founded_alone && Duration::from_micros(self.log_time_now_us(now)) < YOUNG,
        }
    }

    /// Returns whether a member and a majority of these voters hear each other, as far as their accounts say.
    pub(crate) fn reaches_a_majority(
        &self,
        now: Time,
        node: raft::NodeId,
        voters: &BTreeSet<raft::NodeId>,
    ) -> bool {
        let misses = |one: raft::NodeId, other: raft::NodeId| {
            let said = self
                .address_of(one)
                .and_then(|address| self.statements.at(now, address));
            let misses = match one == self.raft.id() {
                true => Some(&self.presences.misses),
                false => said.and_then(|said| Some(&said.account.as_ref()?.misses)),
            };
            misses.is_some_and(|misses| misses.contains(&NodeId(other.0)))
        };
        let reached = voters
            .iter()
            .filter(|voter| !misses(node, **voter) && !misses(**voter, node));
        reached.count() > voters.len() / 2
    }

    /// Counts the voters. A joint configuration needs two majorities, so it counts those for which one is missing.
    pub(crate) fn census(&self, now: Time) -> Census<'_> {
        let (members, last) = (self.members.current(), self.raft.last());
        let own = Adviser {
            address: &self.config.introduction.address,
            last: Some((last.term.0, last.index.get())),
            has_log: true,
        };
        let of = |voters| {
            Census::of(
                members.cluster,
                (&members.members, voters),
                own,
                &self.statements,
                now,
            )
        };
        Some(of(None))
            .filter(|incoming| !incoming.has_majority())
            .unwrap_or_else(|| of(members.outgoing.as_ref()))
    }

    /// Leaves consensus until an operator decides. The first verdict stays.
    pub(crate) fn stop(&mut self, cause: StopCause, explanation: String, out: &mut Outbox) {
        if self.presences.stop().is_none() {
            let cluster = self.members.current().cluster;
            let stop = Stop {
                cluster,
                cause,
                explanation,
            };
            self.ending = Some(Ending::SetAside {
                reason: stop.explanation.clone(),
            });
            self.presences.part = Part::Stopped(stop.clone());
            self.presences.tell_now();
            out.push(Output::RecordStop(Box::new(stop)));
        }
    }

    /// Stops if Raft has met a leader that lacks committed entries of this node (R109).
    pub(crate) fn stop_at_other_history(&mut self, out: &mut Outbox) {
        if self.raft.has_other_history() && self.presences.stop().is_none() {
            let explanation = format!(
                "the leader lacks entries that this node has committed, up to entry {}, so the cluster has lost acknowledged \
                 writes, as after a start from an older copy. This node may have their only copy, and keeps its files. To \
                 read them, run `server recover --new-cluster` on a copy of its data directory, and start that at another \
                 address. Then move the directory away, and start this node empty",
                self.raft.commit()
            );
            self.stop(StopCause::OtherHistory, explanation, out);
        }
    }

    /// Warns of a node that has writes which the cluster has lost.
    pub(crate) fn lost_writes_warning(&self, now: Time) -> Option<Warning> {
        let (cluster, stopped) = (self.members.current().cluster, StopCause::OtherHistory);
        let mut others = self.statements.fresh(now).map(|(_, said)| said);
        let other = others.find(|said| {
            said.cluster == Some(cluster) && said.condition() == Some(Condition::Stopped(stopped))
        });
        let own = self.presences.stop().filter(|stop| stop.cause == stopped);
        let name = other
            .map(|said| &said.name)
            .or(own.map(|_| &self.config.introduction.name))?;
        Some(WarningKind::LostWrites.warning(format!(
            "the cluster has lost acknowledged writes, which {name} still has: keep its data directory, and follow its status"
        )))
    }
}
