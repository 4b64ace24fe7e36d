//! Checks of a recovery (I27). A majority is lost permanently, and the durable content of one directory is
//! all that remains.
//!
//! **Allowed losses** are the entries that this directory did not hold, acknowledged or not. All its entries
//! survive, in their order, and no others. A new cluster with one member, under a new id and a new identity,
//! commits everything that follows. No revision is used twice, and no lease or session gets the id of a lost
//! one. From then on every other invariant holds again. The observer therefore truncates the one log to the
//! content of the directory, and the model replays it.
//!
//! A write that was reported as failed may still have an effect: the directory may hold an entry that the
//! majority had replaced, and no node is left that knows.

use std::collections::HashMap;

use raftkv_core::membership::Membership;
use raftkv_core::membership::cluster_version_in;
use raftkv_model::{Model, Moment};
use raftkv_raft::simulation::mark;
use raftkv_raft::{Configuration, Entry, EntryId};

use super::view::{Mirrored, chain_of};
use super::{Observer, ProposalId, Undecided};

/// Data that a recovery reports.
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
    /// Entry 1 of the new cluster.
    pub(crate) bootstrap: &'a Entry,
    /// First entry of the new cluster after the old log.
    pub(crate) configuration: &'a Entry,
}

impl Observer {
    /// Returns whether the machine in this slot is observed. A machine left out of a recovery is no longer
    /// part of the cluster, and is not observed.
    pub(super) fn is_watched(&self, slot: usize) -> bool {
        self.current[slot] < self.views.len()
    }

    /// Returns the least number of log entries that the directory of this identity holds.
    pub(crate) fn durable_entries(&self, identity: u64) -> usize {
        let view = self.by_identity.get(&identity);
        view.map_or(0, |&view| self.views[view].durable.len())
    }

    /// Records the recovery of the directory in this slot, given the content of its disk.
    pub(crate) fn recovered(&mut self, slot: usize, recovery: &Recovery<'_>) {
        let log = self.views[self.current[slot]].log.clone();
        self.check_recovery(slot, &log, recovery);
        if !self.violations.is_empty() {
            return;
        }
        let Some(mut entries) = self.entries_of(&log) else {
            let what = "the directory held an entry that no node wrote".to_owned();
            return self.violate("I27", Some(slot), what);
        };
        let common = log.iter().zip(&self.decided);
        let common = common
            .take_while(|(held, decided)| held.chain == **decided)
            .count() as u64;
        if common < self.decided.len() as u64 {
            mark("operators: a cluster was recovered that had lost what was decided");
        }
        if common < log.len() as u64 {
            mark("operators: a cluster was recovered whose log held what nobody had decided");
        }
        self.state_hashes.retain(|index, _| *index <= common);
        let agreed = self.model.oldest_kept();
        self.model = Model::new(cluster_version_in);
        for Undecided { entry, since } in &entries {
            let moment = self.moment_of(entry, *since);
            self.model.apply(entry, moment);
        }
        // A node may apply a committed trim before its own log holds it durably (R29). A recovery then loses the
        // entry, and the files stay deleted. A trim deletes only files that end before its revision.
        let trimmed = recovery.history_from.min(agreed.saturating_sub(1));
        if trimmed >= self.model.oldest_kept() {
            self.past_given_up = self.past_given_up.max(trimmed);
        }
        drop(self.model.take_ended());
        self.model.leap(recovery.revision, recovery.names_from);
        self.forget_the_lost();
        self.begin_log(log, recovery);
        entries[0].entry = recovery.bootstrap.clone();
        entries.push(Undecided {
            entry: recovery.configuration.clone(),
            since: self.now,
        });
        self.decided_entries = entries;
        self.cluster = cluster_of(recovery.bootstrap);
        self.rosters.begin_with(recovery.configuration);
        let moment = self.moment_of(recovery.configuration, self.now);
        self.model.apply(recovery.configuration, moment);
        self.shown_index = self.decided.len() as u64;
        self.shown_revision = self.model.revision();
        self.watch_only(slot, recovery);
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
        let cluster = cluster_of(recovery.bootstrap);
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

    /// Discards all facts about the lost nodes and the answers that depended on them.
    fn forget_the_lost(&mut self) {
        self.leaders.clear();
        self.chains.clear();
        self.undecided.clear();
        self.matches.clear();
        self.acknowledged.clear();
        self.refused.clear();
        self.failed_attempts.clear();
        self.proposals.clear();
        self.trim = None;
        self.renewals = super::renewals::Renewals::default();
        for copies in self.copies.values_mut() {
            copies.failed = 0;
        }
    }

    /// Builds the one log from now on: the new bootstrap entry, the content of the directory, and the new
    /// configuration.
    fn begin_log(&mut self, mut log: Vec<Mirrored>, recovery: &Recovery<'_>) {
        log[0] = Mirrored {
            term: recovery.bootstrap.id.term.0,
            chain: chain_of(0, recovery.bootstrap),
        };
        let last = log.last().map_or(0, |last| last.chain);
        log.push(Mirrored {
            term: recovery.configuration.id.term.0,
            chain: chain_of(last, recovery.configuration),
        });
        self.decided = log.iter().map(|entry| entry.chain).collect();
        self.decided_terms = log.iter().map(|entry| entry.term).collect();
        self.decided_in = self.decided_terms.clone();
        let places = log.iter().zip(1..);
        self.chains = places
            .map(|(entry, index)| ((index, entry.term), entry.chain))
            .collect();
        self.decided_configurations = recovery
            .configuration
            .configuration
            .iter()
            .map(|configuration| (recovery.configuration.id.index.get(), configuration.clone()))
            .collect();
    }

    /// Stops observing every node except the recovered one.
    fn watch_only(&mut self, slot: usize, recovery: &Recovery<'_>) {
        self.current.fill(usize::MAX);
        self.identity_drawn(slot, recovery.identity);
        let log = self.decided_log(self.decided.len() as u64);
        let view = &mut self.views[self.current[slot]];
        view.durable.clone_from(&log);
        view.log = log;
        view.configurations.clone_from(&self.decided_configurations);
        view.installed_up_to = recovery.base.index.get();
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

/// Returns the cluster that a bootstrap entry creates.
pub(super) fn cluster_of(bootstrap: &Entry) -> Option<u64> {
    let membership = Membership::decode(&bootstrap.payload).ok()?;
    Some(membership.cluster.0)
}
