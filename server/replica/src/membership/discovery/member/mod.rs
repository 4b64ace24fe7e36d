//! A node with a log. It tells the others who it is, answers them, and carries out the verdicts of `decision.rs`.
//!
//! ```text
//! account.rs        what this node says about itself
//! announcements.rs  which process has the identity of a member
//! admission.rs      join requests of new nodes
//! ```

mod account;
mod admission;
mod announcements;

use std::collections::BTreeSet;

use raftkv_log::membership::Membership;
use raftkv_protocol::{Address, Announcement, Introduction, NodeId, NodeName, Revision};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{self as raft, Time};

use super::decision::{BootstrapDecision, Obstacle, decide, is_listed};
use super::{ASK_INTERVAL, CALL_INTERVAL, LASTING, Logged, TELL_INTERVAL};
use crate::io::restart::Restart;
use crate::membership::Peers;
use crate::membership::recovery::Restoring;
use crate::membership::rejoin::replacement::Replacements;
use crate::state::latest::Latest;
use crate::state::members::{is_only_voter, may_grow, others};
use crate::state::outbox::Outbox;
use crate::state::participation::Part;
use crate::state::shared::{Ending, SharedState};
use crate::{LogEvent, Warning};

/// What a member keeps besides the reports of others.
#[derive(Debug)]
pub(crate) struct MemberState {
    /// The addresses that the flags name, and the stored members do not.
    unlisted_peers: Vec<Address>,
    next_introduction: Time,
    /// The next call to the silent members; `None`: there is none.
    next_call: Option<Time>,
    next_admission: Time,
    /// The members that were silent at the last announcement of this node.
    pub(in crate::membership) misses: Vec<NodeId>,
    /// Whether this node has founded a cluster alone, and waits because a quorum of another cluster lists it.
    is_listed_by_quorum: bool,
    /// The addresses at which known copies have run, and their last entries. A longer log there is another directory.
    copies: Latest<(NodeId, Address), Option<(u64, u64)>>,
    /// The last announcement of a known copy, with its time.
    copy_heard: Option<(Announcement, Time)>,
    pub(crate) restoring: Restoring,
    pub(in crate::membership) replacements: Replacements,
    pub(in crate::membership) logged: Logged,
}

impl MemberState {
    pub(crate) fn new(shared: &SharedState, now: Time) -> MemberState {
        let (ours, stored) = (&shared.config.introduction, &shared.members.current().members);
        let listed = ours.peers.iter().map(|(_, address)| address);
        let is_unlisted =
            |at: &&Address| **at != ours.address && stored.iter().all(|one| one.address != **at);
        let unlisted_peers = Vec::from_iter(listed.filter(is_unlisted).cloned());
        MemberState {
            next_introduction: match may_grow(shared.members.bootstrap_payload().as_ref()) {
                _ if unlisted_peers.is_empty() => Time::NEVER,
                // Peers that are admitted automatically need not be notified first that they are not members.
                true => now.after(LASTING),
                false => now,
            },
            unlisted_peers,
            next_call: None,
            next_admission: Time(0),
            misses: Vec::new(),
            is_listed_by_quorum: false,
            copies: Latest::default(),
            copy_heard: None,
            restoring: Restoring::new(now),
            replacements: Replacements::default(),
            logged: Logged::default(),
        }
    }
}

/// Log event for flags that differ from the stored membership, which takes precedence.
pub(crate) fn ignored_flags(ours: &Introduction, stored: &Membership) -> Option<LogEvent> {
    let flags = BTreeSet::from_iter(ours.peers.iter().map(|(name, _)| name).chain([&ours.name]));
    let flags = Vec::from_iter(flags.into_iter().cloned());
    let mut stored: Vec<NodeName> = stored.members.iter().map(|member| member.name.clone()).collect();
    stored.sort();
    (others(ours).next().is_some() && flags != stored).then_some(LogEvent::FlagsIgnored { stored, flags })
}

impl Peers {
    /// Decides whether this node takes part, and carries that out. It precedes the timers of consensus.
    pub(crate) fn decide_part(&mut self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        self.follow_restore(shared);
        self.hear_unknown_peers(shared, now);
        self.member.is_listed_by_quorum = false;
        // The timers of a suspended node stand still, so it would never notice that it has no quorum. It would keep
        // appending entries that advance log time.
        let is_out = matches!(
            shared.participation.part,
            Part::Duplicate { .. } | Part::Copy { .. } | Part::Removed
        );
        if is_out && !mutant("suspended_leader_leads_on") {
            raft::internal::step_down(&mut shared.raft, now);
        }
        if !self.may_have_to_wait(shared, now) {
            return;
        }
        match decide(&self.own(shared, now), &self.node_reports, now) {
            BootstrapDecision::Wait(obstacle) => {
                self.wait_alone(shared, now, &obstacle, out);
                if let Obstacle::Listed { by_quorum, .. } = obstacle {
                    mark("a founder waits, because another cluster lists it");
                    self.member.is_listed_by_quorum = by_quorum;
                    // Without a leader, log time stands still. The last entries are applied first, for `Peers::restart`.
                    if shared.applied() == shared.raft.last().index
                        && !mutant("wait_of_a_founder_counts_as_service")
                    {
                        raft::internal::step_down(&mut shared.raft, now);
                    }
                }
            }
            BootstrapDecision::TakePart { awaits_peers } => self.begin_restored(shared, awaits_peers),
            BootstrapDecision::Bootstrap(_) | BootstrapDecision::Join => {}
        }
    }

    /// Ends the wait of the only voter for each peer that has no files. If a peer has a later log of this cluster, its leader
    /// sends that log, in which this node no longer votes alone.
    fn hear_unknown_peers(&self, shared: &mut SharedState, now: Time) {
        let is_empty = |name: &NodeName| {
            let mut all = self.node_reports.fresh(now);
            all.any(|(_, said)| said.name == *name && said.cluster.is_none() && said.account.is_none())
        };
        let is_alone = || is_only_voter(shared.members.current(), shared.config.introduction.identity);
        let awaited = &mut shared.participation.unknown_peers;
        awaited.retain(|(name, _)| is_alone() && !is_empty(name));
    }

    /// Returns whether the decision is open. That concerns only a restored cluster that is being formed, and a cluster of one
    /// that hears another cluster. So the usual poll decides nothing.
    fn may_have_to_wait(&self, shared: &SharedState, now: Time) -> bool {
        let members = shared.members.current();
        let hears_another_cluster = || {
            let mut clusters = self.node_reports.fresh(now).filter_map(|(_, said)| said.cluster);
            clusters.any(|cluster| cluster != members.cluster)
        };
        match shared.participation.part {
            _ if self.member.restoring.is_superseded() => false,
            Part::Waits { .. } => true,
            Part::Takes => {
                shared.participation.awaits_second_voter
                    || (members.members.len() == 1 && hears_another_cluster())
            }
            Part::Asks | Part::Duplicate { .. } | Part::Copy { .. } | Part::Removed | Part::Fenced(_) => {
                false
            }
        }
    }

    /// The reason why the node has to leave its data directory, as far as other nodes are the cause. A founder that a quorum
    /// of another cluster lists rejoins that cluster if it has no keys. Written data needs the decision of an operator.
    pub(crate) fn restart(&self, shared: &SharedState) -> Option<Restart> {
        let is_empty_substitute = self.member.is_listed_by_quorum
            && shared.config.may_repair
            && shared.applied() == shared.raft.last().index
            && (shared.store.revision() == Revision(1) || mutant("written_cluster_of_one_given_up"));
        match self.member.restoring.is_superseded() {
            true => Some(Restart::Superseded),
            false => is_empty_substitute.then_some(Restart::SecondCluster),
        }
    }

    /// Handles the introduction of another node.
    pub(crate) fn meet(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        theirs: &Introduction,
        out: &mut Outbox,
    ) {
        if theirs.identity == shared.config.introduction.identity {
            return;
        }
        let is_unused = self.note_restored_peer(shared, now, &theirs.address);
        self.decide_part(shared, now, out);
        let Some(initialized) = &theirs.initialized else {
            return self.meet_new_node(shared, now, theirs, out);
        };
        if initialized.cluster == shared.members.current().cluster {
            shared.participation.learn(theirs.identity, &theirs.address);
            for member in &initialized.members {
                shared.participation.learn(member.identity, &member.address);
            }
            return;
        }
        self.exchange_lists(shared, now, &theirs.address, out);
        // If one of the two has never served, there is no second cluster.
        if !is_unused && !self.member.restoring.is_superseded() {
            mark("foreign cluster met");
            self.member
                .logged
                .foreign_peer(now, theirs, initialized.cluster, out);
            let ours = &shared.config.introduction;
            if is_listed(ours, &theirs.address)
                && let Some(event) = ignored_flags(ours, shared.members.current())
            {
                self.member.logged.log(now, event, out);
            }
        }
    }

    /// Sends the member list to a node of another cluster, which answers with its own. Then each side can decide.
    fn exchange_lists(&mut self, shared: &SharedState, now: Time, with: &Address, out: &mut Outbox) {
        if !shared.lacks_own_admission() && self.node_reports.take_turn(now, with, ASK_INTERVAL) {
            self.introduce(shared, now, with, out);
        }
    }

    /// Repeats the messages that are due.
    pub(crate) fn repeat_node_reports(&mut self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        if now >= self.member.next_introduction {
            // Then the log of either node shows what is wrong.
            self.member.next_introduction = now.after(LASTING);
            for to in &self.member.unlisted_peers {
                self.introduce(shared, now, to, out);
            }
        }
        self.tell_announcement(shared, now, out);
        if self.member.next_call.is_none_or(|next| now >= next) {
            let has_called = self.call_silent_nodes(shared, now, out);
            self.member.next_call = has_called.then(|| now.after(CALL_INTERVAL));
        }
        self.call_candidates(shared, now, out);
    }

    pub(crate) fn next_node_report(&self, shared: &SharedState) -> Time {
        let next_call = self.member.next_call.unwrap_or(Time::NEVER);
        let next = shared
            .participation
            .next_telling
            .min(self.member.next_introduction);
        next.min(next_call).min(self.next_admission(shared))
    }

    /// Returns whether there was anybody to call. A node that starts in the place of a silent member thus hears of this
    /// cluster before it founds another.
    fn call_silent_nodes(&self, shared: &SharedState, now: Time, out: &mut Outbox) -> bool {
        if matches!(shared.participation.part, Part::Waits { .. }) {
            // The peers of a restored node are not yet its members.
            let peers = self.member.restoring.peers.iter();
            peers.for_each(|(_, address)| self.introduce(shared, now, address, out));
            return true;
        }
        let (ours, mut has_called) = (&shared.config.introduction, false);
        for member in &shared.members.current().members {
            let heard = shared.participation.last_heard(member.identity);
            let is_silent = heard.is_none_or(|at| now.since(at) > TELL_INTERVAL + CALL_INTERVAL * 2);
            if is_silent
                && member.identity != ours.identity
                && shared.mode().votes
                && let Some(to) = shared.address_of(raft::NodeId(member.identity.0))
                && *to != ours.address
            {
                has_called = true;
                self.announce(shared, to, out);
            }
        }
        has_called
    }

    /// Warns of lost writes, other clusters, copies and repairs that have stopped.
    pub(crate) fn warnings(&self, shared: &SharedState, now: Time) -> [Option<Warning>; 5] {
        [
            self.lost_writes_warning(shared, now),
            self.other_cluster_warning(shared, now),
            shared.only_voter_warning(),
            self.copy_warning(now),
            self.rejoin_warning(shared, now),
        ]
    }
}

impl SharedState {
    /// Refuses all pending requests, because this node is suspended.
    pub(in crate::membership) fn set_aside(&mut self) {
        let reason = self.participation.explanation().unwrap_or_default();
        self.ending = Some(Ending::SetAside { reason });
    }
}
