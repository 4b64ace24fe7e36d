//! The invariants I42 and I43, from what the world knows.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_core::membership::Membership;
use raftkv_core::replica::WarningKind;
use raftkv_protocol::{Address, ClusterId, Header, Revision};

use super::SECOND;
use super::site::{Role, Site, address};
use crate::simulation::observer::Violation;
use crate::simulation::queue::Micros;

/// Time after the last fault within which two clusters have heard of each other.
pub(super) const GRACE_US: Micros = 3 * SECOND;

/// A member of a cluster that an empty node can know of.
#[derive(Clone, Copy, Debug)]
pub(super) struct KnownMember {
    slot: usize,
    /// Whether only its calls show it. Otherwise a former directory of the empty node has it.
    calls: bool,
}

/// The state of the checks.
#[derive(Debug, Default)]
pub(super) struct Checks {
    pub(super) violation: Option<Violation>,
    /// For each node without a log, the members that it could know of at any time since its start.
    known: BTreeMap<usize, Vec<KnownMember>>,
    last_fault: Micros,
    /// The time since which no link is cut.
    whole_since: Option<Micros>,
    /// The nodes that have acknowledged a write in the present calm, with their clusters and members.
    writers: BTreeMap<usize, (Option<ClusterId>, Vec<Address>)>,
    /// The machine that runs a known copy.
    pub(super) copy: Option<usize>,
    pub(super) lease: Option<super::renewals::WatchedLease>,
    /// The revisions of acknowledged writes; `None`: the faults of this run can lose some.
    pub(super) revisions: Option<BTreeSet<(Option<ClusterId>, Revision)>>,
    /// The time of the last acknowledged write of each cluster.
    pub(super) written_at: BTreeMap<Option<ClusterId>, Micros>,
}

impl Checks {
    pub(super) fn note_fault(&mut self, now: Micros) {
        self.last_fault = now;
        self.writers.clear();
    }

    pub(super) fn note_network(&mut self, now: Micros, is_whole: bool) {
        self.note_fault(now);
        self.whole_since = is_whole.then(|| self.whole_since.unwrap_or(now));
        if !is_whole {
            self.known
                .values_mut()
                .for_each(|known| known.retain(|one| !one.calls));
        }
    }

    /// Notes that a machine makes no calls at present. It may have lost its log too.
    pub(super) fn note_silence(&mut self, slot: usize, has_log: bool) {
        for known in self.known.values_mut() {
            known.retain(|one| one.slot != slot || (has_log && !one.calls));
        }
    }
}

impl Site {
    pub(super) fn violate(
        &mut self,
        invariant: &'static str,
        node: Option<usize>,
        what: impl std::fmt::Display,
    ) {
        let at_us = self.now();
        self.checks.violation.get_or_insert(Violation {
            invariant,
            at_us,
            node,
            what: format!("with the flags {:?}: {what}", self.flags),
        });
    }

    /// Notes whom a node can know of at its start.
    pub(super) fn note_start(&mut self, slot: usize) {
        self.checks.note_fault(self.now());
        // The members must have noticed the end of the former process.
        let whole_since = self.checks.whole_since.filter(|_| !self.is_lossy);
        let is_called = whole_since.is_some_and(|since| since <= self.hosts[slot].killed_at);
        let mut known = Vec::new();
        for other in (0..self.hosts.len()).filter(|other| *other != slot) {
            if self.hosts[slot].former.contains(&address(other)) && self.cluster.last_members(other).is_some()
            {
                known.push(KnownMember {
                    slot: other,
                    calls: false,
                });
            }
            let votes = self.node(other).is_some_and(|node| node.mode().votes);
            if is_called && votes && self.addresses(other).contains(&address(slot)) {
                known.push(KnownMember {
                    slot: other,
                    calls: true,
                });
            }
        }
        self.checks.known.insert(slot, known);
    }

    /// No founder of a new cluster could know of a member of another one.
    pub(super) fn check_founding(&mut self, membership: &Membership) {
        let is_founder = |slot: &&usize| {
            membership
                .members
                .iter()
                .any(|one| one.address == address(**slot))
        };
        let mut founders = self.checks.known.iter().filter(|(slot, _)| is_founder(slot));
        if let Some((slot, known)) = founders.find_map(|(slot, known)| Some((*slot, *known.first()?))) {
            let how = if known.calls {
                "calls it"
            } else {
                "is in its former directory"
            };
            let what = format!(
                "founds a cluster, although node{} has one and {how}",
                known.slot + 1
            );
            self.violate("I42", Some(slot), what);
        }
    }

    /// Checks two clusters that hear each other and both accept writes, because one of them lists a node of the other. That
    /// node warns. It is neither a founder that is still alone, nor a recovery of the cluster that lists it.
    pub(super) fn check_write(&mut self, slot: usize, cluster: Option<ClusterId>, asked_at: Micros) {
        let (members, checks) = (self.addresses(slot), &mut self.checks);
        checks.written_at.insert(cluster, asked_at);
        if checks.whole_since.is_none() || asked_at < checks.last_fault + GRACE_US {
            return;
        }
        checks.writers.insert(slot, (cluster, members.clone()));
        let others = checks.writers.iter().filter(|(_, (of, _))| *of != cluster);
        let pairs = others.flat_map(|(other, (_, theirs))| {
            let is_listed = theirs.contains(&address(slot)).then_some((slot, *other));
            is_listed
                .into_iter()
                .chain(members.contains(&address(*other)).then_some((*other, slot)))
        });
        for (listed, by) in Vec::from_iter(pairs) {
            let (role, warnings) = (
                self.hosts[listed].role,
                self.cluster.node(listed).warnings(self.cluster.now),
            );
            let is_founder = role == Role::Member && self.members(listed).len() == 1;
            let fault = if is_founder || role == Role::Recovered {
                "accepts writes beside"
            } else if warnings.iter().all(|one| one.kind != WarningKind::OtherCluster) {
                "does not warn of"
            } else {
                continue;
            };
            let what = format!("{fault} the cluster of node{}, which lists it", by + 1);
            self.violate("I42", Some(listed), what);
        }
    }

    /// A known copy takes no part, and the former machine of a moved node gets no leader.
    pub(super) fn check_voter(&mut self, slot: usize) {
        let leader = self.cluster.raft(slot).and_then(|raft| raft.leader());
        if self.hosts[slot].role == Role::MovedAway && leader.is_some() {
            self.violate("I43", Some(slot), "takes part, although its member has moved");
        }
        if self.checks.copy == Some(slot) {
            self.violate(
                "I43",
                Some(slot),
                "takes part, although it has run beside its original",
            );
        }
    }

    /// A write that is lost leaves its revision to another.
    pub(super) fn check_revision(&mut self, slot: usize, header: &Header) {
        let revisions = self.checks.revisions.as_mut();
        if revisions.is_some_and(|revisions| !revisions.insert((header.cluster, header.revision))) {
            self.violate(
                "I43",
                Some(slot),
                format!("acknowledges revision {} again", header.revision),
            );
        }
    }

    /// Nodes that are all empty found a cluster.
    pub(super) fn check_end(&mut self) {
        let is_empty = |slot: usize| self.cluster.last_members(slot).is_none() && !self.hosts[slot].has_left;
        if (0..self.hosts.len()).all(is_empty) {
            self.violate("I20", None, "all nodes are empty, and found no cluster");
        }
    }
}
