//! Logs that continue the log of another observer: after a recovery or a restore (I27), and in an older copy of a directory
//! that elects itself.
//!
//! **Allowed losses** are the entries that the directory or the backup did not hold, acknowledged or not. All its entries
//! survive, in their order, and no others. A new cluster with one member, under a new id and a new identity,
//! commits everything that follows. No revision is used twice, and no lease or session gets the id of a lost
//! one. From then on every other invariant holds again. The new observer therefore begins with these entries, and its model
//! replays them.
//!
//! A write that was reported as failed may still have an effect: the directory may hold an entry that the
//! majority had replaced, and no node is left that knows.

use std::collections::HashMap;

use raftkv_raft::simulation::mark;
use raftkv_raft::{Configuration, Entry, EntryId};

use super::clusters::cluster_of;
use super::view::{Mirrored, NodeView, chain_of};
use super::{Observer, ProposalId, Undecided};
use raftkv_model::Moment;

/// Data that a recovery or a restore reports.
pub(crate) struct Recovery<'a> {
    /// New identity of the directory.
    pub(crate) identity: u64,
    /// Last entry of the old log.
    pub(crate) base: EntryId,
    /// Revision at which the store continues.
    pub(crate) revision: u64,
    /// Offset from the index of an entry to the id of a lease or session that it creates, from now on.
    pub(crate) names_from: u64,
    /// Revision after which the events in the directory began before the recovery.
    pub(crate) history_from: u64,
    /// Whether the operator has declared the old cluster dead.
    pub(crate) supersedes: bool,
    /// Entry 1 of the new cluster.
    pub(crate) bootstrap: &'a Entry,
    /// First entry of the new cluster after the old log.
    pub(crate) configuration: &'a Entry,
}

/// The gap of revisions and ids after the entry with this index.
#[derive(Clone, Copy)]
pub(super) struct Leap {
    index: u64,
    revision: u64,
    names_from: u64,
}

impl Observer {
    /// Returns whether the machine in this slot belongs to this observer.
    pub(super) fn is_watched(&self, slot: usize) -> bool {
        self.current[slot] < self.views.len()
    }

    /// Returns the least number of log entries that the directory of this machine holds.
    pub(crate) fn durable_entries(&self, slot: usize) -> usize {
        self.views
            .get(self.current[slot])
            .map_or(0, |view| view.durable.len())
    }

    /// Returns an observer for the same run that has seen no cluster.
    pub(super) fn empty_like(&self) -> Observer {
        let mut observer = Observer::new(self.current.len(), self.limits, self.timekeeping.clone());
        (observer.now, observer.member_tables) = (self.now, self.member_tables.with_the_same_processes());
        observer.reporting_only(self.only_invariant.clone())
    }

    /// Returns an observer for which these entries are committed.
    fn continuing(&self, log: &[Mirrored], entries: Vec<Undecided>, leaps: Vec<Leap>) -> Observer {
        let mut next = self.empty_like();
        for (Undecided { entry, since }, index) in entries.iter().zip(1..) {
            next.model.apply(entry, self.moment_of(entry, *since));
            if let Some(leap) = leaps.iter().find(|leap| leap.index == index) {
                next.model.leap(leap.revision, leap.names_from);
            }
        }
        drop(next.model.take_ended());
        (next.decided_entries, next.leaps) = (entries, leaps);
        next.decided = log.iter().map(|entry| entry.chain).collect();
        next.decided_terms = log.iter().map(|entry| entry.term).collect();
        next.decided_in = next.decided_terms.clone();
        let places = log.iter().zip(1..);
        next.chains = HashMap::from_iter(places.map(|(entry, index)| ((index, entry.term), entry.chain)));
        next.past_given_up = self.past_given_up;
        next.copies = self.copies.clone();
        next.copies.values_mut().for_each(|copies| copies.failed = 0);
        next
    }

    /// Returns the number of entries at the start of a log that are committed.
    fn common_with(&self, log: &[Mirrored]) -> usize {
        let pairs = log.iter().zip(&self.decided);
        pairs
            .take_while(|(held, decided)| held.chain == **decided)
            .count()
    }

    /// Returns the observer of an older copy that is a quorum by itself. That is its only view.
    pub(super) fn forked(&self, copy: &NodeView) -> Observer {
        let common = self.common_with(&copy.durable);
        let mut entries = self.entries_of(&copy.log).expect("the observer has seen them");
        let undecided = entries.split_off(common);
        let mut fork = self.continuing(&copy.log[..common], entries, self.leaps.clone());
        for (held, entry) in copy.log[common..].iter().zip(undecided) {
            fork.chains
                .insert((entry.entry.id.index.get(), held.term), held.chain);
            fork.undecided.insert(held.chain, entry);
        }
        let configurations = self.decided_configurations.iter();
        let configurations = configurations.filter(|(index, _)| *index <= common as u64);
        fork.decided_configurations = configurations.cloned().collect();
        fork.member_tables = self.member_tables.as_of(common as u64);
        (fork.cluster, fork.is_fork) = (self.cluster, true);
        fork.by_identity.insert(copy.identity, 0);
        fork.views.push(copy.clone());
        fork
    }

    /// Returns whether this is the observer of an older copy.
    pub(crate) fn is_fork(&self) -> bool {
        self.is_fork
    }

    /// Returns whether the node knows that an entry is committed whose leader this observer has seen elected.
    pub(crate) fn has_committed_here(&self, slot: usize) -> bool {
        let view = &self.views[self.current[slot]];
        let last = super::view::at(&view.log, view.commit.max(view.stored_commit));
        last.is_some_and(|last| self.leaders.contains_key(&last.term))
    }

    /// Checks a new cluster that continues this log, and returns its observer. The first view is that of its node.
    pub(super) fn successor(
        &mut self,
        slot: usize,
        log: &[Mirrored],
        recovery: &Recovery<'_>,
    ) -> Option<Observer> {
        self.check_recovery(slot, log, recovery);
        let entries = self.entries_of(log);
        if entries.is_none() {
            let what = "the directory held an entry that no node wrote".to_owned();
            self.violate("I27", Some(slot), what);
        }
        let mut entries = entries.filter(|_| self.violations.is_empty())?;
        let common = self.common_with(log);
        if common < self.decided.len() {
            mark("operators: a cluster was recovered that had lost what was decided");
        }
        if common < log.len() {
            mark("operators: a cluster was recovered whose log held what nobody had decided");
        }
        let (bootstrap, configuration) = (recovery.bootstrap, recovery.configuration);
        let mirrored = |before, entry: &Entry| Mirrored {
            term: entry.id.term.0,
            chain: chain_of(before, entry),
        };
        let mut log = log.to_vec();
        log[0] = mirrored(0, bootstrap);
        log.push(mirrored(log[log.len() - 1].chain, configuration));
        entries.push(Undecided {
            entry: configuration.clone(),
            since: self.now,
        });
        let mut leaps = self.leaps.clone();
        leaps.push(Leap {
            index: recovery.base.index.get(),
            revision: recovery.revision,
            names_from: recovery.names_from,
        });
        let mut next = self.continuing(&log, entries, leaps);
        // A node may apply a committed trim before its own log holds it durably (R29). A recovery then loses the
        // entry, and the files stay deleted. A trim deletes only files that end before its revision.
        let trimmed = recovery
            .history_from
            .min(self.model.oldest_kept().saturating_sub(1));
        if trimmed >= next.model.oldest_kept() {
            next.past_given_up = next.past_given_up.max(trimmed);
        }
        let hashes = self
            .state_hashes
            .iter()
            .filter(|(index, _)| **index <= common as u64);
        next.state_hashes = hashes.map(|(index, hash)| (*index, *hash)).collect();
        next.cluster = cluster_of(&bootstrap.payload);
        if recovery.supersedes {
            next.supersedes = self.supersedes.iter().copied().chain(self.cluster).collect();
        }
        next.member_tables.begin_with(configuration);
        next.decided_configurations =
            vec![(configuration.id.index.get(), configuration.configuration.clone()?)];
        (next.shown_index, next.shown_revision) = (log.len() as u64, next.model.revision());
        next.by_identity.insert(recovery.identity, 0);
        next.views.push(NodeView {
            durable: log.clone(),
            log,
            configurations: next.decided_configurations.clone(),
            installed_up_to: recovery.base.index.get(),
            ..NodeView::new(slot, recovery.identity)
        });
        Some(next)
    }

    fn check_recovery(&mut self, slot: usize, log: &[Mirrored], recovery: &Recovery<'_>) {
        let (index, term) = (recovery.base.index.get(), recovery.base.term.0);
        let last = log.last().map_or(0, |last| last.term);
        if (index, term) != (log.len() as u64, last) {
            let what = format!(
                "continues after {}, the log ended with {}@{last}",
                recovery.base,
                log.len()
            );
            self.violate("I27", Some(slot), what);
        }
        let first = (recovery.revision + 1, recovery.names_from + index + 1);
        let old = (self.model.revision() + 1, self.model.fresh_name());
        if first.0 < old.0 || first.1 < old.1 {
            let what =
                format!("continues with revision and id {first:?}, the old cluster could reach {old:?}");
            self.violate("I27", Some(slot), what);
        }
        let cluster = cluster_of(&recovery.bootstrap.payload);
        if cluster == self.cluster || self.by_identity.contains_key(&recovery.identity) {
            let what = format!(
                "the recovered node {:016x} of cluster {cluster:?} was one of the old cluster",
                recovery.identity
            );
            self.violate("I27", Some(slot), what);
        }
        let alone = [recovery.identity].map(raftkv_raft::NodeId);
        let expected = Configuration::of_voters(alone);
        for entry in [recovery.bootstrap, recovery.configuration] {
            if entry.configuration.as_deref() != Some(&expected) {
                let what = format!("a recovered cluster begins with {:?}", entry.configuration);
                self.violate("I27", Some(slot), what);
            }
        }
    }

    /// Returns the entry at each position of a log.
    fn entries_of(&self, log: &[Mirrored]) -> Option<Vec<Undecided>> {
        let decided: HashMap<u64, &Undecided> =
            self.decided.iter().copied().zip(&self.decided_entries).collect();
        let entry = |held: &Mirrored| {
            let known = decided.get(&held.chain).copied();
            known.or_else(|| self.undecided.get(&held.chain)).cloned()
        };
        log.iter().map(entry).collect()
    }

    pub(super) fn moment_of(&self, entry: &Entry, seen_us: u64) -> Moment {
        let id = ProposalId::of(&entry.payload, &entry.stamp);
        Moment {
            term: entry.id.term.0,
            seen_us,
            asked_us: self.copies.get(&id).map(|copies| copies.first_us),
        }
    }
}
