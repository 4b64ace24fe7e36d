//! Checks of logs and commitment: I3 to I6, and I8 to I12 as far as they concern entries.

use raftkv_raft::{
    Configuration, Entry, EntryId, HardState, Index, Install, Raft, RoleName, Write, WriteNumber,
};
use raftkv_replica::{Restored, RestoredLog};

use super::clusters::cluster_of;
use super::view::{Mirrored, PendingWrite, chain_of};
use super::{Observer, Undecided};

impl Observer {
    /// Records a write that a node requests. From now on the log of the node includes it.
    pub(super) fn write_asked(&mut self, view: usize, write: &Write) {
        let truncate_from = write.truncate_from.map(Index::get);
        if let Some(from) = truncate_from {
            self.truncated(view, from, write.hard_state.term.0);
        }
        // A crash can keep the hard state of a write, and lose its entries (R46).
        let (commit, earlier) = (write.hard_state.commit.get(), self.views[view].log.len() as u64);
        if commit > earlier {
            let what = format!("stores the commit index {commit}, but its earlier writes end at {earlier}");
            self.violate_at("I9", view, what);
        }
        let mut entries = Vec::with_capacity(write.entries.len());
        for entry in &write.entries {
            entries.push(self.appended(view, entry));
        }
        self.views[view].pending.push_back(PendingWrite {
            number: write.number,
            hard_state: write.hard_state,
            truncate_from,
            entries,
        });
    }

    /// The committed entries up to `index`.
    pub(super) fn decided_log(&self, index: u64) -> Vec<Mirrored> {
        let entries = self.decided_terms.iter().zip(&self.decided).take(index as usize);
        entries.map(|(&term, &chain)| Mirrored { term, chain }).collect()
    }

    /// A snapshot replaces the log of a node. It must stand for committed entries and no others (I15).
    pub(super) fn install_asked(&mut self, view: usize, install: &Install) {
        let (index, term) = (install.last.index.get(), install.last.term.0);
        if self.decided_terms.get(index as usize - 1) != Some(&term) {
            let what = format!(
                "installs a snapshot up to {}, which was never committed",
                install.last
            );
            self.violate_at("I15", view, what);
            return;
        }
        let prefix = self.decided_log(index);
        let configurations = self.decided_configurations.iter().filter(|(at, _)| *at <= index);
        let configurations = configurations.cloned().collect();
        let node = &mut self.views[view];
        node.installed_up_to = index;
        node.log.clone_from(&prefix);
        node.configurations = configurations;
        node.pending.push_back(PendingWrite {
            number: install.number,
            hard_state: install.hard_state,
            truncate_from: Some(1),
            entries: prefix,
        });
    }

    fn truncated(&mut self, view: usize, from: u64, term: u64) {
        let node = &mut self.views[view];
        node.log.truncate(from as usize - 1);
        node.configurations.retain(|(index, _)| *index < from);
        node.checked_change = None;
        let (leads, commit) = (node.leads, node.commit);
        if leads == Some(term) {
            self.violate_at(
                "I3",
                view,
                format!("truncated its log from {from} on while it leads term {term}"),
            );
        }
        if from <= commit {
            self.violate_at(
                "I3",
                view,
                format!("truncated its log from {from} on, below its commit {commit}"),
            );
        }
    }

    fn appended(&mut self, view: usize, entry: &Entry) -> Mirrored {
        let (index, term) = (entry.id.index.get(), entry.id.term.0);
        let node = &mut self.views[view];
        let last = node.log.last().copied().unwrap_or(Mirrored { term: 0, chain: 0 });
        let mirrored = Mirrored {
            term,
            chain: chain_of(last.chain, entry),
        };
        let expected = node.log.len() as u64 + 1;
        node.log.push(mirrored);
        if let Some(configuration) = &entry.configuration {
            node.configurations.push((index, configuration.clone()));
        }
        if index != expected || term < last.term {
            let what = format!("appended {} after {}@{}", entry.id, expected - 1, last.term);
            self.violate_at("I5", view, what);
        }
        match self.chains.insert((index, term), mirrored.chain) {
            None => {
                if entry.configuration.is_some() {
                    self.note_live_learners(view, entry.id);
                }
                self.proposed(view, entry);
                let (entry, since) = (entry.clone(), self.now);
                self.undecided.insert(mirrored.chain, Undecided { entry, since });
            }
            Some(known) if known != mirrored.chain => {
                let what = format!(
                    "entry {} differs from the entry with that id in another log",
                    entry.id
                );
                self.violate_at("I4", view, what);
            }
            Some(_) => {}
        }
        mirrored
    }

    /// Records that all writes up to `number` are durable.
    pub(crate) fn persisted(&mut self, slot: usize, number: WriteNumber) {
        if !self.is_watched(slot) {
            return;
        }
        let view = self.current[slot];
        while let Some(write) = self.views[view].next_persisted(number) {
            let node = &mut self.views[view];
            let is_lone_commit = |before: &HardState| {
                (before.term, before.vote) == (write.hard_state.term, write.hard_state.vote)
                    && write.truncate_from.is_none()
                    && write.entries.is_empty()
            };
            node.before_lone_commit = node.durable_hard_state.filter(is_lone_commit);
            if let Some(from) = write.truncate_from {
                node.durable.truncate(from as usize - 1);
            }
            node.durable.extend(write.entries);
            self.hard_state_durable(view, write.hard_state);
        }
    }

    /// Records that a fault damages the files of a node.
    pub(crate) fn rots(&mut self, slot: usize) {
        if self.is_watched(slot) {
            self.views[self.current[slot]].is_rotten = true;
        }
    }

    fn hard_state_durable(&mut self, view: usize, hard_state: HardState) {
        let before = self.views[view].durable_hard_state.replace(hard_state);
        if let Some(before) = before
            && (hard_state.term < before.term
                || hard_state.term == before.term && before.vote.is_some() && hard_state.vote != before.vote)
        {
            let what = format!("the hard state went from {before:?} to {hard_state:?}");
            let invariant = if hard_state.term < before.term { "I8" } else { "I2" };
            self.violate_at(invariant, view, what);
        }
        if let Some(candidate) = hard_state.vote {
            self.voted(view, hard_state.term.0, candidate.0);
        }
        let last = self.views[view].durable.last().map_or(0, |entry| entry.term);
        if last > hard_state.term.0 {
            let what = format!(
                "an entry of term {last} is durable before its term ({})",
                hard_state.term
            );
            self.violate_at("I8", view, what);
        }
    }

    /// A node requests a log with this bootstrap entry. A crash may leave the log created without a report,
    /// or not created at all. In the second case the node draws another entry, and this one never existed.
    pub(crate) fn log_asked(&mut self, bootstrap: &Entry) {
        if self.decided.is_empty() {
            let chain = chain_of(0, bootstrap);
            self.chains
                .insert((bootstrap.id.index.get(), bootstrap.id.term.0), chain);
            let (entry, since) = (bootstrap.clone(), self.now);
            self.undecided.insert(chain, Undecided { entry, since });
        }
    }

    /// Records that a node created its log durably.
    pub(crate) fn log_created(&mut self, slot: usize, bootstrap: &Entry, hard_state: HardState) {
        if !self.is_watched(slot) {
            return;
        }
        let view = self.current[slot];
        let mirrored = self.appended(view, bootstrap);
        self.views[view].durable.push(mirrored);
        self.hard_state_durable(view, hard_state);
        self.bootstrapped(view, mirrored);
    }

    fn bootstrapped(&mut self, view: usize, mirrored: Mirrored) {
        if self.decided.is_empty() {
            self.decide(mirrored.term, mirrored);
        } else if self.decided[0] != mirrored.chain {
            self.violate_at(
                "I7",
                view,
                "bootstrapped a second cluster: its entry 1 differs".to_owned(),
            );
        }
    }

    /// Records a crash: data that was not durable may be lost.
    pub(crate) fn crashed(&mut self, slot: usize) {
        if self.is_watched(slot) {
            let view = self.current[slot];
            self.views[view].leads = None;
        }
    }

    /// Records a start of a node from the content of its disk. `is_placeholder`: its LSM store could not be opened.
    pub(crate) fn started(&mut self, slot: usize, restored: Option<&Restored>, is_placeholder: bool) {
        if !self.is_watched(slot) {
            return;
        }
        let view = self.current[slot];
        let Some(restored) = restored else {
            if self.views[view].is_initialized() {
                self.violate_at("I8", view, "restarted without its durable log".to_owned());
            }
            return;
        };
        let (restored, state) = (&restored.log, &restored.state);
        if self.views[view].durable.is_empty() && restored.base.index > Index::FIRST {
            self.state_kept(view, restored.base.index.get());
        }
        let applied = state.as_ref().map(|state| state.checkpoint.applied.index);
        // A placeholder needs no copy of the checkpoint if the log names the members. It applies nothing (R82).
        let has_only_its_log = is_placeholder && applied.is_none();
        if !has_only_its_log && restored.base.index > applied.unwrap_or(Index::FIRST) {
            let what = format!(
                "the log begins after {}, the LSM store holds {applied:?}",
                restored.base
            );
            self.violate_at("I15", view, what);
        }
        self.check_restored_hard_state(view, restored.hard_state);
        self.check_restored_log(view, restored);
        self.confirmations.started(view);
        self.note_start(view, restored.hard_state.commit.get());
        let decided = self.decided.len() as u64;
        let node = &mut self.views[view];
        node.decided_at_start = decided;
        node.pending.clear();
        node.durable = node.log.clone();
        node.durable_hard_state = Some(restored.hard_state);
        node.applied = 0;
        node.commit = 0;
        node.term = restored.hard_state.term.0;
        if let Some(&bootstrap) = node.log.first() {
            self.bootstrapped(view, bootstrap);
        }
    }

    /// Gives the committed entries up to `applied` to a new identity that starts with the state of a former one.
    fn state_kept(&mut self, view: usize, applied: u64) {
        let decided = self
            .decided_configurations
            .iter()
            .filter(|(index, _)| *index <= applied);
        self.views[view].configurations = decided.cloned().collect();
        self.views[view].durable = self.decided_log(applied);
    }

    fn check_restored_hard_state(&mut self, view: usize, restored: HardState) {
        let node = &self.views[view];
        let written = node
            .durable_hard_state
            .iter()
            .chain(node.pending.iter().map(|write| &write.hard_state));
        // An installation drops the writes that wait before it. A start that completes it takes the snapshot's term,
        // without a vote.
        let installs_term = |write: &PendingWrite| {
            let last = write.entries.last().filter(|_| write.truncate_from == Some(1));
            last.is_some_and(|last| last.term == restored.term.0)
        };
        let completes_install = restored.vote.is_none()
            && node
                .durable_hard_state
                .is_some_and(|durable| durable.term < restored.term)
            && node.pending.iter().any(installs_term);
        // No mark proves a batch with only a commit index, so damage to it can pass for a torn write (R81).
        let lacks_lone_commit = node.is_rotten && node.before_lone_commit == Some(restored);
        let is_known =
            completes_install || lacks_lone_commit || written.into_iter().any(|known| *known == restored);
        // A log that was created at the moment of the crash leaves no record here.
        if node.durable_hard_state.is_some() && !is_known {
            let what = format!(
                "started with {restored:?}, durable was {:?}",
                node.durable_hard_state
            );
            self.violate_at("I8", view, what);
        }
    }

    /// Returns the entries up to the start of the log, which the log no longer contains. An untruncated log
    /// starts after the bootstrap entry, but still contains it.
    fn cut_off(&mut self, view: usize, base: EntryId) -> Vec<Mirrored> {
        let index = base.index.get();
        if index == 1 {
            return Vec::new();
        }
        let node = &self.views[view];
        let installed = node.installed(index);
        let known = installed
            .or(node.durable.get(..index as usize))
            .map(<[_]>::to_vec);
        if let Some(known) = known.filter(|known| known[index as usize - 1].term == base.term.0) {
            return known;
        }
        let what = format!("started with a log that begins after {base}, which it never held");
        self.violate_at("I8", view, what);
        Vec::new()
    }

    fn check_restored_log(&mut self, view: usize, restored: &RestoredLog) {
        let mut log = self.cut_off(view, restored.base);
        let mut runs = restored.term_runs.iter().peekable();
        let mut term = restored.base.term.0;
        for index in log.len() as u64 + 1..=restored.last.index.get() {
            while let Some((_, next)) = runs.next_if(|(first, _)| first.get() <= index) {
                term = next.0;
            }
            let Some(&chain) = self.chains.get(&(index, term)) else {
                self.violate_at(
                    "I4",
                    view,
                    format!("started with entry {index}@{term} that no node wrote"),
                );
                break;
            };
            log.push(Mirrored { term, chain });
        }
        let node = &mut self.views[view];
        if let Some(installed) = node.installed(restored.base.index.get()) {
            // The crash came after the switch, so the snapshot is the durable state.
            node.durable = installed.to_vec();
        }
        let asked = node.pending.iter().filter(|write| !write.is_install());
        let cut = asked.filter_map(|write| write.truncate_from).min();
        let kept = cut.map_or(node.durable.len(), |from| {
            node.durable.len().min(from as usize - 1)
        });
        let lost = kept > log.len() || kept > 0 && node.durable[kept - 1] != log[kept - 1];
        let base = restored.base.index.get();
        let is_read = |index: u64| {
            let mut read = restored.configurations.iter();
            read.any(|entry| entry.id.index.get() == index)
        };
        let mut written = node.configurations.iter().map(|(index, _)| *index);
        let was_durable =
            |index: u64| index <= kept as u64 && node.chain_at(index) == node.durable_chain_at(index);
        let forgotten = written.find(|&index| index > base && was_durable(index) && !is_read(index));
        node.configurations.retain(|(index, _)| *index <= base);
        let read = restored.configurations.iter();
        let read = read.filter_map(|entry| Some((entry.id.index.get(), entry.configuration.clone()?)));
        let is_cut = node.configurations.len();
        node.configurations
            .extend(read.filter(|(index, _)| is_cut == 0 || *index > base));
        let found = log.len();
        node.log = log;
        let mut read = restored.configurations.iter().map(|entry| entry.id);
        let is_in_log = |id: &EntryId| {
            let entry = node.log.get(id.index.get() as usize - 1);
            entry.is_some_and(|entry| entry.term == id.term.0)
        };
        if let Some(id) = read.find(|id| id.index.get() > base && !is_in_log(id)) {
            let what = format!("started with the configuration {id}, which is not in its log");
            self.violate_at("I24", view, what);
        } else if let Some(index) = forgotten.filter(|_| !lost) {
            let what = format!("started without the configuration at {index} of its log");
            self.violate_at("I24", view, what);
        }
        if lost {
            self.violate_at(
                "I8",
                view,
                format!("durable up to {kept} before the crash, {found} after it"),
            );
        }
    }

    /// Checks entries that a node has read back from its log.
    pub(crate) fn fetched(&mut self, slot: usize, from: Index, entries: &[Entry]) {
        if !self.is_watched(slot) {
            return;
        }
        let node = &self.views[self.current[slot]];
        // The disk may not have seen a pending truncation yet.
        let cuts = node.pending.iter().filter_map(|write| write.truncate_from);
        let settled = from.get()..cuts.min().unwrap_or(u64::MAX);
        let is_wrong = |(index, entry): &(u64, &Entry)| entry.id.index.get() != *index || !node.holds(entry);
        if let Some((index, entry)) = settled.zip(entries).find(is_wrong) {
            let what = format!("reads {entry:?} from its log, which is not what it wrote at {index}");
            self.violate("I4", Some(slot), what);
        }
    }

    /// Checks that Raft's idea of its log equals what it has written: the last entry, the durable part (R35), and the
    /// configuration in force (R51, R56).
    pub(super) fn check_own_log(&mut self, view: usize, raft: &Raft) {
        let node = &self.views[view];
        let (last, persisted) = (raft.last(), raft.persisted_index().get());
        let written = (node.log.len() as u64, node.log.last().map_or(0, |last| last.term));
        // Until a snapshot is durable, the index refers to the former log.
        let is_installing = node.pending.iter().any(PendingWrite::is_install);
        let latest = node.configurations.last().map(|(_, latest)| &**latest);
        if (last.index.get(), last.term.0) != written {
            let what = format!("its log ends with {last}, but it has written {written:?}");
            self.violate_at("I4", view, what);
        } else if !is_installing && node.durable_chain_at(persisted) != node.chain_at(persisted) {
            let what = format!("takes entry {persisted} for durable, which its disk does not hold");
            self.violate_at("I11", view, what);
        } else if latest.is_some_and(|latest| latest != raft.configuration()) {
            let what = format!(
                "uses {:?}, but its log ends with {latest:?}",
                raft.configuration()
            );
            self.violate_at("I24", view, what);
        }
    }

    pub(super) fn check_commit(&mut self, view: usize, raft: &Raft) {
        let commit = raft.commit().get();
        let (before, led, length) = {
            let node = &self.views[view];
            (node.commit, node.leads, node.log.len() as u64)
        };
        let leads = (raft.role() == RoleName::Leader).then_some(raft.term().0);
        self.views[view].leads = leads;
        if commit == before {
            return;
        }
        self.views[view].commit = commit;
        if commit < before {
            self.violate_at("I8", view, format!("commit fell from {before} to {commit}"));
        }
        if commit > length {
            self.violate_at(
                "I9",
                view,
                format!("commit {commit} is above its last entry {length}"),
            );
            return;
        }
        if commit > self.decided.len() as u64 {
            match leads.or(led) {
                Some(term) => self.check_commit_legality(view, term, commit),
                None => {
                    let what = format!(
                        "commit {commit}, but no leader committed more than {}",
                        self.decided.len()
                    );
                    self.violate_at("I10", view, what);
                }
            }
            return;
        }
        if self.views[view].chain_at(commit) != Some(self.decided[commit as usize - 1]) {
            self.violate_at(
                "I7",
                view,
                format!("differs from the committed entry at {commit}"),
            );
        }
    }

    /// Checks the match index that a leader holds for each peer. The peer acknowledged it in the leader's
    /// term (R22). It does match, durably, at a peer that knows no newer term. It never falls (R23).
    pub(super) fn check_progress(&mut self, view: usize, raft: &Raft) {
        let term = raft.term().0;
        for known in raft.peer_progress() {
            let matched = known.matched.map_or(0, Index::get);
            let last = self.matches.entry((view, known.peer.0)).or_default();
            if *last == (term, matched) {
                continue;
            }
            let before = std::mem::replace(last, (term, matched));
            let own = self.views[view].identity;
            let acknowledged = |peer: usize| self.acknowledged.get(&(peer, own)).copied();
            // A match is withdrawn as a whole, and only if the peer has refused an entry that it had acknowledged (R99).
            // A late acknowledgement in the same batch can set a lower one, so this check need not see the withdrawal itself.
            let has_revoked = |&peer: &usize| {
                let (_, highest) = acknowledged(peer).unwrap_or_default();
                (before.1..=highest).any(|index| self.refused.contains(&(peer, own, term, index)))
            };
            let is_withdrawn = || {
                self.by_identity
                    .get(&known.peer.0)
                    .map_or(matched == 0, has_revoked)
            };
            let fell = before.0 == term && matched < before.1 && !is_withdrawn();
            let is_reported = matched == 0
                || self
                    .by_identity
                    .get(&known.peer.0)
                    .is_none_or(|&peer| acknowledged(peer).is_some_and(|highest| highest >= (term, matched)));
            let peer = self.by_identity.get(&known.peer.0).map(|&peer| &self.views[peer]);
            let holds = peer.filter(|peer| !peer.is_rolled_back).is_none_or(|peer| {
                let durable_term = peer.durable_hard_state.map_or(0, |state| state.term.0);
                durable_term > term || peer.durable_chain_at(matched) == self.views[view].chain_at(matched)
            });
            if fell || !holds || !is_reported || matched >= known.next.get() {
                let what = format!(
                    "leads term {term} and accepts {known:?}, after a match of {}",
                    before.1
                );
                self.violate_at("I9", view, what);
            }
        }
    }

    /// Checks that a leader commits an entry with a true quorum of durable copies, and that the entry is of
    /// its own term (paper §5.4.2).
    fn check_commit_legality(&mut self, view: usize, term: u64, commit: u64) {
        let node = &self.views[view];
        let entry = node.log[commit as usize - 1];
        let Some(configuration) = node.configuration() else {
            self.violate_at(
                "I10",
                view,
                format!("committed {commit} without any configuration"),
            );
            return;
        };
        // A poll commits entries first, and may append the next configuration afterwards.
        let is_newer = node
            .configurations
            .last()
            .is_some_and(|(index, _)| *index > commit);
        let before = node.governing.clone().filter(|_| is_newer);
        if entry.term != term {
            let what = format!(
                "leader of term {term} committed {commit}, an entry of term {}, by counting",
                entry.term
            );
            self.violate_at("I10", view, what);
        }
        let was_enough = before.is_some_and(|before| self.too_few_copies(&before, commit, entry).is_none());
        if let Some((copies, voters)) = self.too_few_copies(&configuration, commit, entry)
            && !was_enough
        {
            let what = format!("committed {commit} with {copies} durable copies among {voters} voters");
            self.violate_at("I10", view, what);
        }
        for index in self.decided.len()..commit as usize {
            let entry = self.views[view].log[index];
            self.decide(term, entry);
        }
    }

    /// Returns the number of durable copies and of voters if the copies are no majority.
    fn too_few_copies(
        &self,
        configuration: &Configuration,
        index: u64,
        entry: Mirrored,
    ) -> Option<(usize, usize)> {
        let holds = |id: &raftkv_raft::NodeId| {
            let view = self.by_identity.get(&id.0).map(|&view| &self.views[view]);
            view.is_some_and(|view| view.durable_chain_at(index) == Some(entry.chain))
        };
        let mut halves = std::iter::once(&configuration.voters).chain(&configuration.outgoing);
        halves.find_map(|half| {
            let copies = half.iter().filter(|id| holds(id)).count();
            (copies <= half.len() / 2).then_some((copies, half.len()))
        })
    }

    fn decide(&mut self, term: u64, entry: Mirrored) {
        self.decided.push(entry.chain);
        self.decided_terms.push(entry.term);
        self.decided_in.push(term);
        let Some(Undecided {
            entry: content,
            since,
        }) = self.undecided.remove(&entry.chain)
        else {
            self.violate(
                "I7",
                None,
                format!("entry {} was committed twice", self.decided.len()),
            );
            return;
        };
        if let Some(configuration) = &content.configuration {
            let index = self.decided.len() as u64;
            self.decided_configurations.push((index, configuration.clone()));
            self.member_table_decided(&content);
        }
        self.apply_to_model(&content, since);
        if self.decided_entries.is_empty() {
            self.cluster = cluster_of(&content.payload);
        }
        self.decided_entries.push(Undecided {
            entry: content,
            since,
        });
    }
}
