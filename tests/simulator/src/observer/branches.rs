//! The histories of a cluster in which a copy of a directory may have cost committed entries (I68).
//!
//! Such a cluster has no single log, but its entries still form a tree, because each follows exactly one other entry. A
//! history is the path from the root to an entry. A node that knows an entry to be committed must stay on a path through it.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_raft::{Entry, EntryId, Index, Term, Time, Transition};
use raftkv_replica::{LogEvent, Output, Replica};

use super::Observer;
use super::view::chain_of;

/// The invariants that do not rely on a single log.
pub(super) const STILL_CHECKED: [&str; 8] = ["I16", "I37", "I43", "I52", "I60", "I61", "I68", "panic"];

/// Log time of the writes that a snapshot may replace unnoticed (docs/internals/rules.md).
const FIRST_MOMENTS_US: u64 = 1_000_000;

/// An entry, as the end of a history.
#[derive(Clone, Copy, Debug)]
struct Link {
    before: Option<EntryId>,
    /// The last configuration of the history.
    configured_at: Index,
    /// The highest log time of the history, in microseconds.
    log_time_us: u64,
}

/// The log of a running node at its last poll.
#[derive(Clone, Copy, Debug)]
struct Position {
    last: EntryId,
    committed: EntryId,
    is_state_damaged: bool,
}

/// All entries of a cluster, and the positions of its nodes among them.
#[derive(Debug)]
pub(crate) struct Branches {
    cluster: u64,
    links: BTreeMap<EntryId, Link>,
    /// The terms that have had a leader.
    terms: BTreeSet<u64>,
    repeated_term: Option<Term>,
    positions: BTreeMap<usize, Position>,
}

fn entry_id(term: u64, index: u64) -> Option<EntryId> {
    let (term, index) = (Term(term), Index::new(index)?);
    Some(EntryId { term, index })
}

impl Branches {
    /// Takes over from the observers of a cluster, and of its older copies.
    pub(super) fn of<'a>(cluster: u64, observers: impl Iterator<Item = &'a Observer>) -> Branches {
        let mut branches = Branches {
            cluster,
            links: BTreeMap::new(),
            terms: BTreeSet::new(),
            repeated_term: None,
            positions: BTreeMap::new(),
        };
        for observer in observers {
            observer.leaders.keys().for_each(|term| branches.elected(*term));
            branches.add_entries_of(observer);
            for view in observer
                .current
                .iter()
                .filter_map(|view| observer.views.get(*view))
            {
                let at = |index: u64| entry_id(super::view::at(&view.log, index)?.term, index);
                let ends = at(view.log.len() as u64).zip(at(view.commit.max(view.stored_commit)));
                let position = ends.map(|(last, committed)| Position {
                    last,
                    committed,
                    is_state_damaged: false,
                });
                branches
                    .positions
                    .extend(position.map(|position| (view.slot, position)));
            }
        }
        branches
    }

    fn add_entries_of(&mut self, observer: &Observer) {
        let mut before = None;
        for decided in &observer.decided_entries {
            self.add(&decided.entry, before);
            before = Some(decided.entry.id);
        }
        let chains = BTreeMap::from_iter(observer.chains.iter().map(|(place, chain)| (*place, *chain)));
        for (&(index, _), chain) in &chains {
            let Some(undecided) = observer.undecided.get(chain) else {
                continue;
            };
            let mut earlier = chains.range((index - 1, 0)..(index, 0));
            let before = earlier.find(|(_, earlier)| chain_of(**earlier, &undecided.entry) == *chain);
            if let Some((&(index, term), _)) = before {
                self.add(&undecided.entry, entry_id(term, index));
            }
        }
    }

    fn add(&mut self, entry: &Entry, before: Option<EntryId>) {
        let earlier = before.and_then(|before| self.links.get(&before));
        let configured_at = earlier.filter(|_| entry.configuration.is_none());
        let link = Link {
            before,
            configured_at: configured_at.map_or(entry.id.index, |earlier| earlier.configured_at),
            log_time_us: earlier
                .map_or(0, |earlier| earlier.log_time_us)
                .max(entry.stamp.log_time_us),
        };
        self.links.entry(entry.id).or_insert(link);
    }

    fn elected(&mut self, term: u64) {
        if !self.terms.insert(term) {
            self.repeated_term = Some(Term(term));
        }
    }

    /// A term that has had two leaders. An id can then stand for two entries, which no node can tell apart.
    pub(crate) fn repeated_term(&self) -> Option<Term> {
        self.repeated_term
    }

    /// The entries of a history, from its end to the root.
    fn history(&self, end: EntryId) -> impl Iterator<Item = EntryId> {
        std::iter::successors(Some(end), |id| self.links.get(id)?.before)
    }

    fn contains(&self, end: EntryId, entry: EntryId) -> bool {
        self.history(end).find(|id| id.index <= entry.index) == Some(entry)
    }

    /// Records the start of a process. After a crash, a node may not know that its last entries were committed.
    pub(super) fn started(&mut self, slot: usize) {
        self.positions.remove(&slot);
    }

    /// Follows a poll. Returns a complaint if the node has dropped an entry that it knew to be committed.
    pub(crate) fn polled(&mut self, slot: usize, node: &Replica, outputs: &[Output]) -> Option<String> {
        let before = self.positions.remove(&slot);
        let is_ours = node
            .status(Time(0))
            .cluster
            .is_some_and(|cluster| cluster.0 == self.cluster);
        let raft = node.raft().filter(|_| is_ours)?;
        // Only a leader writes an entry that is new, and it appends that to its log.
        let mut last = before.map(|before| before.last);
        for output in outputs {
            match output {
                Output::LogEvent(LogEvent::Transition(Transition::Elected { term, .. })) => {
                    self.elected(term.0)
                }
                Output::Write(write) => {
                    for entry in &write.entries {
                        self.add(entry, last.replace(entry.id));
                    }
                }
                _ => {}
            }
        }
        let committed = self.history(raft.last()).find(|id| id.index == raft.commit());
        let position = Position {
            last: raft.last(),
            committed: committed.expect("each entry of a log was written by a leader"),
            is_state_damaged: node.is_state_damaged(),
        };
        self.positions.insert(slot, position);
        self.wrong_change(before?, position.last, outputs)
    }

    fn wrong_change(&self, before: Position, last: EntryId, outputs: &[Output]) -> Option<String> {
        let kept = before.committed;
        if self.repeated_term.is_some() || self.contains(last, kept) {
            return None;
        }
        if !outputs
            .iter()
            .any(|output| matches!(output, Output::Install { .. }))
        {
            return Some(format!("drops the committed entry {kept} from its log"));
        }
        let new = BTreeSet::from_iter(self.history(last));
        let common = self.history(kept).find(|id| new.contains(id));
        let time_us = |id: EntryId| self.links[&id].log_time_us;
        let lost_us = time_us(kept) - common.map_or(0, time_us);
        (lost_us > FIRST_MOMENTS_US && !before.is_state_damaged)
            .then(|| format!("lets a snapshot replace {lost_us} us of its own history, up to {kept}"))
    }

    /// Returns whether the process on a machine has a log of this cluster.
    pub(crate) fn has_log(&self, slot: usize) -> bool {
        self.positions.contains_key(&slot)
    }

    /// Returns whether one node knows an entry to be committed that the log of another lacks.
    pub(crate) fn has_entries_beyond(&self, slot: usize, other: usize) -> bool {
        let both = self.positions.get(&slot).zip(self.positions.get(&other));
        both.is_some_and(|(own, other)| !self.contains(other.last, own.committed))
    }

    /// Returns whether a leader of a later term has lacked a committed entry of a node, and not because it had older members.
    pub(crate) fn has_rival(&self, slot: usize) -> bool {
        let Some(Position { committed, .. }) = self.positions.get(&slot) else {
            return false;
        };
        let last_of_term = |term: &u64| self.links.range(..entry_id(term + 1, 1)?).next_back();
        let mut ends = self.terms.range(committed.term.0 + 1..).filter_map(last_of_term);
        ends.any(|(end, link)| {
            link.configured_at >= self.links[committed].configured_at && !self.contains(*end, *committed)
        })
    }
}
