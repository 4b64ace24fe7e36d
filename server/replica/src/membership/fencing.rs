//! When does a node take itself out of service?
//!
//! **A cluster that has a quorum keeps serving. A node that is in doubt takes only itself out. The one exception is a
//! recovery, with which an operator declares the old cluster dead.** docs/operations/emergencies.md says what an operator does about them.
//!
//! | rule | code |
//! |---|---|
//! | 1. Another cluster is refused and reported. | [`Peers::other_cluster_warning`] |
//! | 2. A node that has founded a cluster alone waits while another cluster lists it. | `other_cluster_listing` in `decision.rs` |
//! | 3. A superseding cluster fences its predecessor. | [`Peers::answer_superseded_caller`], [`SharedState::told_superseded`] |
//! | 4. Different histories never mix. | [`Peers::judge_rejected_leader`] |
//! | 5. An outdated copy takes only itself out. | [`SharedState::told_outdated`] |
//! | 6. A fenced node keeps its files, and can try again. | [`SharedState::fence`] |
//!
//! Each node decides for itself, on evidence that it has received itself. No node is fenced because another one is.

#[cfg(any(test, feature = "simulation"))]
mod planted;

use raftkv_protocol::{Address, Announcement, ClusterId, FenceCause, Introduction, NodeMessage};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, Time};

use super::discovery::WARNING;
use super::discovery::decision::is_listed;
use super::discovery::node_reports::{Introduced, Said};
use crate::markers::fence::Fence;
use crate::membership::Peers;
use crate::state::outbox::Outbox;
use crate::state::participation::Part;
use crate::state::shared::SharedState;
use crate::{Output, Warning, WarningKind};

/// A leader that Raft ignores because it has another history, and what its announcement shows.
struct RejectedLeader<'a> {
    address: &'a Address,
    said: &'a Said,
    /// Whether it lacks a change of the members that this node has committed.
    is_rolled_back: bool,
}

impl Peers {
    /// Rule 1: another cluster causes a warning, and nothing else. Its consensus messages are dropped by their cluster id.
    ///
    /// Suppose machine C is wiped and added to production, and a test cluster still lists it. The two clusters share no
    /// data, so there is no split brain to prevent. Stopping either of them would only cause an outage.
    pub(super) fn other_cluster_warning(&self, shared: &SharedState, now: Time) -> Option<Warning> {
        let (ours, members) = (&shared.config.introduction, shared.members.current());
        let said = |list: &Introduced| self.node_reports.last_at(&list.node.address);
        let supersedes_us = |list: &Introduced| {
            let account = said(list).and_then(|said| said.account.as_ref());
            account.is_some_and(|its| its.decisions.ancestors.contains(&members.cluster))
        };
        let others = self.node_reports.lists().filter(|(list, initialized)| {
            let is_other = initialized.cluster != members.cluster && list.node.identity != ours.identity;
            // A restored node that has never served is no second cluster, but a superseding one is about to fence this one.
            let matters =
                (!list.is_unused() || supersedes_us(list)) && !self.member.restoring.is_superseded();
            is_other && matters && now.since(list.at) < WARNING
        });
        let (list, initialized) = others.max_by_key(|(list, _)| list.at)?;
        let Introduction { name, address, .. } = &list.node;
        // Neither side can know which cluster the operator wants, so the advice names the condition for each step.
        let advice = if shared.participation.is_fenced_or_waiting() {
            ": the status of this node says what to do".to_owned()
        } else if said(list).is_some_and(|said| said.is_fenced_by(FenceCause::Superseded)) {
            ", and is fenced: switch it off, or let it join".to_owned()
        } else if supersedes_us(list) {
            ", which was made to supersede this one, and fences it as soon as it has a leader: stop that node now, unless \
             you want that"
                .to_owned()
        } else if list.has_place_of(ours) {
            format!(
                " that lists this node, so clients may write to two clusters. If this node runs a test or the wrong data, \
                 stop it; if the machine was reused on purpose, remove {} from that cluster",
                ours.name
            )
        } else if let Some(member) = shared.members.at_address(address).next() {
            format!(
                ", so clients may write to two clusters. If that node runs a test or the wrong data, stop it; if its machine \
                 was reused on purpose, remove the member {} from this cluster",
                member.name
            )
        } else {
            ", so clients may write to two clusters: stop the nodes of the wrong one".to_owned()
        };
        let flags = is_listed(ours, address)
            .then_some(", or correct --peers")
            .filter(|_| shared.mode().votes);
        let (other, flags) = (initialized.cluster, flags.unwrap_or_default());
        Some(WarningKind::OtherCluster.warning(format!(
            "{name} at {address} belongs to another cluster ({other}){advice}{flags}"
        )))
    }

    /// Rule 3: a superseding cluster that has a leader answers the calls of the old nodes (R110).
    ///
    /// Suppose B and C are lost, and an operator recovers A. Later B and C get power again. They are a quorum of the old
    /// cluster, and would accept writes beside A: a split brain. They call their silent member A, and this answer fences
    /// them. It needs a leader, so that one forgotten node of a recovery that was given up fences nobody.
    pub(super) fn answer_superseded_caller(
        &mut self,
        shared: &SharedState,
        now: Time,
        caller: &Announcement,
        out: &mut Outbox,
    ) {
        if !shared
            .members
            .member_table()
            .superseded()
            .contains(&caller.cluster)
        {
            return;
        }
        let account = self
            .node_reports
            .at(now, &caller.address)
            .and_then(|said| said.account.as_ref());
        if account.is_some_and(|its| its.term_start.is_some()) && !mutant("recovery_begins_beside_a_leader") {
            let leader = (caller.name.clone(), caller.address.clone());
            self.member.restoring.hear_old_leader(leader);
        }
        if shared.mode().votes && (shared.has_leader(now) || mutant("successor_without_a_leader_fences")) {
            let answer = NodeMessage::Superseded {
                incarnation: caller.incarnation,
                successor: shared.members.current().cluster,
                address: shared.config.introduction.address.clone(),
            };
            out.send(&caller.address, answer);
        }
    }

    /// Rule 4: decides who is wrong when a leader lacks a committed entry of this node (R109). Raft ignores that leader
    /// meanwhile, so the two histories never mix.
    ///
    /// Suppose A has run alone, and then B and C have joined. Somebody puts back a copy of A's directory from the first
    /// days. A elects itself, with the highest term. Its last configuration is older than the one that B and C have
    /// committed, so they know that it is a rolled-back copy. They elect a leader as usual, and A then lands in the other
    /// case: its leader has a configuration that is not older, so this node is the one in doubt, and fences itself. If B
    /// and C did that, one copy would stop a healthy quorum, and serve old data in its place.
    pub(crate) fn judge_rejected_leader(&self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        planted!("reused_machine_stops_its_new_cluster" => self.stop_for_any_cluster(shared, now, out));
        let Some(leader) = self.rejected_leader(shared, now) else {
            return;
        };
        if leader.is_rolled_back && !mutant("rolled_back_leader_fences_the_quorum") {
            return mark("a rolled-back leader is ignored");
        }
        let cluster = shared.members.current().cluster;
        let fence = Fence::other_history(cluster, &leader.said.name, shared.raft.commit());
        shared.fence(now, fence, out);
    }

    /// `None`: Raft rejects no leader, or that one has not announced itself in this term yet.
    fn rejected_leader(&self, shared: &SharedState, now: Time) -> Option<RejectedLeader<'_>> {
        let (leader, term) = (shared.raft.rejected_leader()?, shared.raft.term().0);
        // An earlier report can be of the process that ran before the rollback.
        let (address, said) = self.node_reports.fresh(now).find(|(_, said)| {
            let term_start = said.account.as_ref().and_then(|its| its.term_start);
            said.identity.0 == leader.0 && term_start.is_some_and(|(its_term, _)| its_term == term)
        })?;
        // Terms say nothing here, because the copy has the highest one.
        let ((_, theirs), (_, ours)) = (
            said.residence()?.entry,
            shared.members.entry_as_of(shared.raft.commit()),
        );
        Some(RejectedLeader {
            address,
            said,
            is_rolled_back: theirs < ours,
        })
    }

    /// Warns of a node that has committed entries which the cluster lacks, or of a leader that lacks those of this node.
    pub(super) fn lost_writes_warning(&self, shared: &SharedState, now: Time) -> Option<Warning> {
        planted!("lost_writes_not_reported" => return None);
        let (cluster, cause) = (shared.members.current().cluster, FenceCause::OtherHistory);
        let mut others = self.node_reports.fresh(now).map(|(_, said)| said);
        let other = others.find(|said| said.cluster == Some(cluster) && said.is_fenced_by(cause));
        let own = shared.participation.fence().filter(|fence| fence.cause == cause);
        let text = match other
            .map(|said| &said.name)
            .or(own.map(|_| &shared.config.introduction.name))
        {
            Some(name) => format!(
                "the cluster may have lost acknowledged writes, which {name} still has: keep its data \
                 directory, because it may be the only copy. That node is fenced, and its line in `kvctl \
                 status` says how to read its data"
            ),
            None => {
                let RejectedLeader { address, said, .. } = self.rejected_leader(shared, now)?;
                format!(
                    "this node ignores the leader {} at {address}, which runs on an older copy of its data directory and lacks \
                     acknowledged writes: keep the directory of this node, and stop the nodes that were rolled back",
                    said.name
                )
            }
        };
        Some(WarningKind::LostWrites.warning(text))
    }
}

impl SharedState {
    /// Rule 3, for a node of the old cluster (R110). The answer counts only if it repeats the incarnation of this process,
    /// and comes from the address of a member.
    ///
    /// Any node can claim an address. Suppose a recovered copy of C runs on another machine, with the settings of C. It
    /// calls A and B in the name of that address, but their calls reach the real C. So it never learns their incarnations,
    /// and cannot fence a cluster whose members all run.
    pub(crate) fn told_superseded(
        &mut self,
        now: Time,
        incarnation: u64,
        (successor, address): (ClusterId, &Address),
        out: &mut Outbox,
    ) {
        planted!("predecessor_serves_on" => return);
        let is_of_a_member = self.members.at_address(address).next().is_some();
        if incarnation == self.participation.incarnation && is_of_a_member && !self.participation.is_removed()
        {
            mark("node of a superseded cluster fenced");
            let fence = Fence::superseded(self.members.current().cluster, successor, address);
            self.fence(now, fence, out);
        }
    }

    /// Rule 5: a member has shown that this process has missed the move of its node to `address` (R108).
    ///
    /// Suppose C has moved, and its former machine gets power again. That directory lacks all that C has acknowledged
    /// since. Its vote could elect a lagging B, and those writes would be lost.
    pub(crate) fn told_outdated(&mut self, now: Time, incarnation: u64, address: &Address, out: &mut Outbox) {
        if incarnation == self.participation.incarnation {
            let (cluster, name) = (self.members.current().cluster, &self.config.introduction.name);
            self.fence(now, Fence::moved(cluster, name, address), out);
        }
    }

    /// Rule 6: the node leaves consensus, also after a restart, and keeps its files (R111). The first cause stays.
    ///
    /// Suppose B and C are fenced by a recovered A, and then all three restart while A is slow. Without the stored fence
    /// they would serve until A is back. `raftkv resume` only removes the file, so a cause that is still there fences the
    /// node again.
    fn fence(&mut self, now: Time, fence: Fence, out: &mut Outbox) {
        if self.participation.fence().is_none() {
            self.participation.part = Part::Fenced(fence.clone());
            self.participation.tell_now();
            raft::internal::step_down(&mut self.raft, now);
            self.set_aside();
            out.push(Output::RecordFence(Box::new(fence)));
        }
    }
}
