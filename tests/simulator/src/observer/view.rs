//! The observer's copy of one node.

use std::collections::VecDeque;
use std::sync::Arc;

use raftkv_raft::{Configuration, Entry, EntryKind, HardState, WriteNumber};

use crate::random::{mix, mix_bytes};

/// Entry in the observer's copy of a log. `chain` is a hash of this entry and all before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mirrored {
    pub(crate) term: u64,
    pub(crate) chain: u64,
}

/// Write that was requested and is not known to be durable.
#[derive(Clone, Debug)]
pub(crate) struct PendingWrite {
    pub(crate) number: WriteNumber,
    pub(crate) hard_state: HardState,
    /// Index of the first truncated entry.
    pub(crate) truncate_from: Option<u64>,
    pub(crate) entries: Vec<Mirrored>,
}

impl PendingWrite {
    /// Returns whether a snapshot replaces the whole log. No other write truncates the bootstrap entry.
    pub(crate) fn is_install(&self) -> bool {
        self.truncate_from == Some(1)
    }
}

/// One node identity: its content, the durable part of it, and the last observed numbers.
#[derive(Clone, Debug)]
pub(crate) struct NodeView {
    pub(crate) slot: usize,
    pub(crate) identity: u64,
    /// Log as the node sees it, starting at index 1.
    pub(crate) log: Vec<Mirrored>,
    /// Log that at least survives a power failure.
    pub(crate) durable: Vec<Mirrored>,
    pub(crate) durable_hard_state: Option<HardState>,
    /// The hard state before the last durable write, if that has changed only the commit index.
    pub(crate) before_lone_commit: Option<HardState>,
    /// Whether a fault has damaged its files.
    pub(crate) is_rotten: bool,
    pub(crate) pending: VecDeque<PendingWrite>,
    /// Configurations in `log`, by index.
    pub(crate) configurations: Vec<(u64, Arc<Configuration>)>,
    pub(crate) term: u64,
    pub(crate) commit: u64,
    pub(crate) applied: u64,
    /// Term in which the node leads.
    pub(crate) leads: Option<u64>,
    /// Latest configuration in the log at the last poll, before the entries appended by that poll.
    pub(crate) governing: Option<Arc<Configuration>>,
    /// Index up to which all configurations were checked.
    pub(crate) checked_change: Option<u64>,
    /// Last index of the latest installed snapshot.
    pub(crate) installed_up_to: u64,
    /// Number of committed entries at the last start of the process.
    pub(crate) decided_at_start: u64,
    /// Commit index that the process found at its start.
    pub(crate) stored_commit: u64,
    /// Entry whose users the node must respect, even if it has not applied it.
    pub(crate) users_floor: u64,
    /// Entry whose users the node holds. Unlike `applied`, it also follows a damaged store.
    pub(crate) users_applied: u64,
    /// Whether it was restarted from an older copy, and so may lack what it has acknowledged.
    pub(crate) is_rolled_back: bool,
}

impl NodeView {
    pub(crate) fn new(slot: usize, identity: u64) -> NodeView {
        NodeView {
            slot,
            identity,
            log: Vec::new(),
            durable: Vec::new(),
            durable_hard_state: None,
            before_lone_commit: None,
            is_rotten: false,
            pending: VecDeque::new(),
            configurations: Vec::new(),
            term: 0,
            commit: 0,
            applied: 0,
            leads: None,
            governing: None,
            checked_change: None,
            installed_up_to: 0,
            decided_at_start: 0,
            stored_commit: 0,
            users_floor: 0,
            users_applied: 0,
            is_rolled_back: false,
        }
    }

    /// Removes and returns the first pending write if it is durable, given that all up to `number` are.
    pub(crate) fn next_persisted(&mut self, number: WriteNumber) -> Option<PendingWrite> {
        self.pending.front().filter(|write| write.number <= number)?;
        self.pending.pop_front()
    }

    /// Returns the entries that a pending snapshot ending at `index` stands for.
    pub(crate) fn installed(&self, index: u64) -> Option<&[Mirrored]> {
        let installs = self.pending.iter().filter(|write| write.is_install());
        let mut ending = installs.filter(|write| write.entries.len() as u64 == index);
        ending.next().map(|write| &write.entries[..])
    }

    /// Returns whether the node has a log.
    pub(crate) fn is_initialized(&self) -> bool {
        self.durable_hard_state.is_some()
    }

    /// Returns whether the process has yet to apply entries that were committed before its start.
    pub(crate) fn is_replaying(&self) -> bool {
        self.applied < self.stored_commit
    }

    pub(crate) fn chain_at(&self, index: u64) -> Option<u64> {
        at(&self.log, index).map(|entry| entry.chain)
    }

    /// Returns whether the log has exactly this entry.
    pub(crate) fn holds(&self, entry: &Entry) -> bool {
        let index = entry.id.index.get();
        self.chain_at(index) == Some(chain_of(self.chain_at(index - 1).unwrap_or(0), entry))
    }

    pub(crate) fn durable_chain_at(&self, index: u64) -> Option<u64> {
        at(&self.durable, index).map(|entry| entry.chain)
    }

    /// Returns the latest configuration in the log.
    pub(crate) fn configuration(&self) -> Option<Arc<Configuration>> {
        self.configurations
            .last()
            .map(|(_, configuration)| Arc::clone(configuration))
    }
}

/// Returns the entry at an index of a copied log.
pub(crate) fn at(log: &[Mirrored], index: u64) -> Option<&Mirrored> {
    log.get(usize::try_from(index.checked_sub(1)?).ok()?)
}

/// Hash of an entry and all before it.
pub(crate) fn chain_of(before: u64, entry: &Entry) -> u64 {
    let kind = match entry.kind {
        EntryKind::Noop => 0,
        EntryKind::Command => 1,
        EntryKind::Configuration => 2,
    };
    let hash = mix(mix(before, entry.id.term.0), entry.id.index.get() << 2 | kind);
    let stamp = &entry.stamp;
    let session = mix(mix(stamp.session, stamp.sequence), stamp.first_unacknowledged);
    mix_bytes(mix(mix(hash, stamp.log_time_us), session), &entry.payload)
}
