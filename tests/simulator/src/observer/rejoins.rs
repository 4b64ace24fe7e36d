//! Checks of replacements without an operator (I37), and of the readiness of new members (I50).

use std::collections::{BTreeMap, BTreeSet};

use raftkv_log::membership::Membership;
use raftkv_protocol::{Member, NodeId, NodeName};
use raftkv_raft::{Entry, EntryId, Raft, Time};

use super::Observer;
use crate::queue::Micros;

/// Maximum number of automatic replacements of one member. No run lasts a day.
const MAX_REPLACEMENTS: u32 = 3;

/// Least age and silence of a learner beside which another replacement may begin. The leader waits twice as long, by its own clock.
const DEAD_AFTER_US: Micros = 5_000_000;

/// The last committed members, and the number of their automatic replacements.
#[derive(Debug, Default)]
pub(super) struct Rejoins {
    members: Option<Membership>,
    counts: BTreeMap<NodeName, u32>,
    /// Nodes that a committed configuration has meant to be learners.
    held: BTreeSet<NodeId>,
    /// Time of the admission of each member that has joined.
    admitted: BTreeMap<NodeId, Micros>,
    /// The last answer of each learner to each view, by the clocks of that node and of the world.
    heard: BTreeMap<(usize, NodeId), (Time, Micros)>,
    /// The learners that had just answered the leader when it proposed the configuration of this term and index.
    live: BTreeSet<(u64, u64, NodeId)>,
}

impl Observer {
    pub(super) fn note_learners_heard(&mut self, view: usize, raft: &Raft) {
        for learner in &raft.configuration().learners {
            let Some(at) = raft.progress(*learner).and_then(|peer| peer.last_heard) else {
                continue;
            };
            let known = self.rejoins.heard.entry((view, NodeId(learner.0))).or_default();
            if known.0 != at {
                *known = (at, self.now);
            }
        }
    }

    /// Records the learners that are not silent when a leader proposes a configuration.
    pub(super) fn note_live_learners(&mut self, view: usize, id: EntryId) {
        for (&(leader, learner), &(_, at)) in &self.rejoins.heard {
            if leader == view && self.timekeeping.is_early(at, self.now, DEAD_AFTER_US) {
                self.rejoins.live.insert((id.term.0, id.index.get(), learner));
            }
        }
    }

    /// Checks the new members of a committed configuration.
    pub(super) fn rejoins_decided(&mut self, entry: &Entry) {
        let after = Membership::decode(&entry.payload).expect("a node has decoded it");
        let before = self.rejoins.members.replace(after.clone());
        self.rejoins.held.extend(&after.held);
        self.rejoins.counts.retain(|name, _| after.named(name).is_some());
        let Some(before) = before.filter(|before| before.cluster == after.cluster) else {
            return;
        };
        let is_new = |member: &&Member| before.everyone().all(|old| old.identity != member.identity);
        for new in after.members.iter().filter(is_new) {
            self.rejoins.admitted.insert(new.identity, self.now);
            let old: Vec<_> = before.members.iter().filter(|old| old.name == new.name).collect();
            if old.is_empty() || self.member_tables.was_replace_commanded(&new.name) {
                continue;
            }
            if let Some(what) = self.wrong_rejoin(entry.id, &old, new, &after) {
                self.violate(
                    "I37",
                    None,
                    format!("entry {} replaces {}, {what}", entry.id, new.name),
                );
            }
        }
    }

    fn wrong_rejoin(
        &mut self,
        id: EntryId,
        old: &[&Member],
        new: &Member,
        after: &Membership,
    ) -> Option<&'static str> {
        let count = self.rejoins.counts.entry(new.name.clone()).or_default();
        *count += 1;
        let is_too_often = *count > MAX_REPLACEMENTS;
        let has_its_disk = |member: &&Member| {
            let view = self.by_identity.get(&member.identity.0);
            view.is_some_and(|view| self.current.contains(view))
        };
        let is_recent = |learner| {
            self.rejoins
                .admitted
                .get(learner)
                .is_some_and(|at| self.now < at + DEAD_AFTER_US)
        };
        let is_live = |learner| self.rejoins.live.contains(&(id.term.0, id.index.get(), learner));
        let mut others = after.replacing.iter().filter(|pair| pair.new != new.identity);
        let rules = [
            (old.iter().any(has_its_disk), "which has its data"),
            (
                !self.by_identity.contains_key(&new.identity.0),
                "by a second process",
            ),
            (
                old.iter().all(|old| old.address != new.address),
                "by a node at another address",
            ),
            (new.voter, "by a voter"),
            (
                others.any(|pair| is_recent(&pair.new) || is_live(pair.new)),
                "during another replacement",
            ),
            (is_too_often, "beyond the limit"),
        ];
        rules
            .into_iter()
            .find(|(is_broken, _)| *is_broken)
            .map(|(_, what)| what)
    }

    /// Checks that a node is ready only after a committed configuration, which is not joint, has made it a voter.
    pub(crate) fn check_readiness(&mut self, slot: usize, identity: NodeId, is_ready: impl FnOnce() -> bool) {
        let mut decided = self.decided_configurations.iter().rev();
        let is_counted = decided.any(|(_, configuration)| {
            configuration.outgoing.is_none() && configuration.is_voter(raftkv_raft::NodeId(identity.0))
        });
        if self.is_watched(slot) && !is_counted && !self.rejoins.held.contains(&identity) && is_ready() {
            let what = "is ready, but no committed configuration counts its vote".to_owned();
            self.violate("I50", Some(slot), what);
        }
    }

    /// Checks that a majority has admitted a node that gives up its damaged files.
    pub(crate) fn gave_up_files(&mut self, slot: usize, identity: NodeId) {
        let mut decided = self.decided_configurations.iter();
        let member = raftkv_raft::NodeId(identity.0);
        if self.branches.is_none() && !decided.any(|(_, configuration)| configuration.is_member(member)) {
            let what = "gives up its damaged files, but no committed entry has admitted it".to_owned();
            self.violate("I37", Some(slot), what);
        }
    }

    /// Returns the index of the latest committed configuration.
    pub(crate) fn decided_configuration_index(&self) -> Option<u64> {
        self.decided_configurations.last().map(|(index, _)| *index)
    }
}
