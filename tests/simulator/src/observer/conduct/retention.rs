//! Checks that a leader trims history only for a cause (I53), and that a node neither flushes without one nor keeps
//! empty files (I55).

use std::time::Duration;

use raftkv_protocol::{ClusterVersion, Command, Request, Revision, decode_command};
use raftkv_raft::{Entry, EntryKind, RoleName, Time};
use raftkv_replica::{Input, Output, Replica};
use raftkv_store::{ImmutableMemtable, StoreNumber};

use super::Verdict;
use super::space::Space;
use super::trims::Trims;

/// Time after which silent voters count as low, if another one is (R104).
const SILENCE_TOLERATED: Duration = Duration::from_secs(60);

/// Memtables without events that history may gain: the flushed one, the active one, and one that a trim refers to. It can begin with
/// more, because each recovery leaves one that records its gap in the revisions.
const MAX_EMPTY_MEMTABLES: usize = 3;

/// The most that an entry takes in the log beyond its payload.
const ENTRY_OVERHEAD_BYTES: u64 = 300;

/// A memtable and its entries below this fraction of their budgets are no cause for a flush.
const LITTLE_OF_BUDGET: u64 = 4;

/// On a low disk, deleted values of this fraction of the reserve cause a flush.
const DELETED_OF_RESERVE: u64 = 32;

/// A memtable is young within this fraction of its age limit. An idle node can flush after a fifth.
const YOUNG_OF_AGE: u32 = 8;

/// Number of needless flushes in a row. Single ones have many rare causes, such as a backup or a snapshot.
const MAX_NEEDLESS_FLUSHES: u32 = 5;

/// The state that a node has frozen for a flush.
#[derive(Clone, Copy)]
struct Frozen {
    at: Time,
    applied: u64,
    oldest_kept: Revision,
}

pub(super) struct Retention {
    started_at: Time,
    /// The last entry of the log at the start. Each file of that log counts as many writes, so its replay can flush often.
    replays_through: u64,
    volume_bytes: u64,
    trims: Trims,
    /// A store, and its memtables without events after its first flush and after its last one.
    empty_memtables: Option<(StoreNumber, usize, usize)>,
    /// The store of the latest flush, if its cluster version lets it drop those.
    drops_empty_history: Option<StoreNumber>,
    /// Whether a client has asked this node for a trim.
    is_trim_asked: bool,
    /// Whether a majority was low at the last poll, or at a flush since. A leader draws its conclusions from reports once per poll.
    has_lacked_free_space: bool,
    largest_payload_bytes: u64,
    frozen: Option<Frozen>,
    needless_flushes: u32,
}

fn is_trim(payload: &[u8]) -> bool {
    matches!(decode_command(payload), Ok(Command::KeepHistoryFrom { .. }))
}

impl Retention {
    pub(super) fn new(node: &Replica, now: Time) -> Retention {
        Retention {
            started_at: now,
            replays_through: node.raft().map_or(0, |raft| raft.last().index.get()),
            volume_bytes: u64::MAX,
            trims: Trims::default(),
            empty_memtables: None,
            drops_empty_history: None,
            is_trim_asked: false,
            has_lacked_free_space: false,
            largest_payload_bytes: 0,
            frozen: None,
            needless_flushes: 0,
        }
    }

    pub(super) fn note(&mut self, node: &Replica, now: Time, input: &Input, space: &Space) {
        self.trims.note(node, input);
        match input {
            Input::FreeSpace(measurement) => self.volume_bytes = measurement.volume_bytes,
            Input::MemtableFlushed { store, history, .. } => {
                self.has_lacked_free_space |= space.may_lack_free_space(node, now).0;
                let empty = history
                    .memtables
                    .iter()
                    .filter(|memtable| memtable.revisions.is_none());
                if self.drops_empty_history == Some(*store) {
                    let count = empty.count();
                    let known = self.empty_memtables.filter(|(of, ..)| of == store);
                    self.empty_memtables = Some((*store, known.map_or(count, |(_, first, _)| first), count));
                }
            }
            Input::Fetched { entries, .. } => self.note_sizes(entries),
            Input::Request {
                request: Request::Write(command),
                ..
            } => self.is_trim_asked |= is_trim(command.encoded()),
            _ => {}
        }
    }

    pub(super) fn check(&mut self, node: &Replica, now: Time, outputs: &[Output], space: &Space) -> Verdict {
        if let Some((_, first, count)) = self.empty_memtables
            && count > first + MAX_EMPTY_MEMTABLES
        {
            return Err((
                "I55",
                format!("keeps the files of {count} memtables without events"),
            ));
        }
        let leads = node
            .raft()
            .filter(|raft| raft.role() == RoleName::Leader)
            .map(|raft| raft.term());
        for output in outputs {
            if let Output::Write(write) = output {
                self.note_sizes(&write.entries);
            }
            match output {
                Output::Write(write) => {
                    let is_own =
                        |entry: &&Entry| entry.kind == EntryKind::Command && Some(entry.id.term) == leads;
                    for entry in write.entries.iter().filter(is_own) {
                        if let Ok(Command::KeepHistoryFrom { oldest }) = decode_command(&entry.payload)
                            && !self.trims.allows(node, entry, oldest)
                            && !self.has_other_cause(node, now, space)
                        {
                            let what =
                                "trims history within its budget, although a majority of the disks is normal";
                            return Err(("I53", what.to_owned()));
                        }
                    }
                }
                Output::FlushMemtable { store, immutable, .. } => {
                    let version = immutable.checkpoint().cluster_version();
                    self.drops_empty_history = (version >= ClusterVersion::V6).then_some(*store);
                    self.check_flush(node, now, immutable)?;
                }
                Output::OpenSnapshot(_) => self.needless_flushes = 0,
                _ => {}
            }
        }
        self.has_lacked_free_space = space.may_lack_free_space(node, now).0;
        self.trims.follow(node, outputs);
        Ok(())
    }

    fn note_sizes(&mut self, entries: &[Entry]) {
        let sizes = entries.iter().map(|entry| entry.payload.len() as u64);
        self.largest_payload_bytes = sizes.fold(self.largest_payload_bytes, u64::max);
    }

    /// Returns whether a client or the disks can have caused a trim.
    fn has_other_cause(&self, node: &Replica, now: Time, space: &Space) -> bool {
        let (is_majority_low, is_any_low) = space.may_lack_free_space(node, now);
        self.is_trim_asked
            || self.trims.exceeds(self.volume_bytes / 4)
            || is_majority_low
            || self.has_lacked_free_space
            || is_any_low && now.since(self.started_at) >= SILENCE_TOLERATED
    }

    fn check_flush(&mut self, node: &Replica, now: Time, immutable: &ImmutableMemtable) -> Verdict {
        let frozen = Frozen {
            at: now,
            applied: immutable.checkpoint().applied.index.get(),
            oldest_kept: immutable.checkpoint().oldest_kept,
        };
        let settings = node.settings();
        // Large values and a nearly full disk lower the budget of the memtables.
        let budget = node.store().map_or(settings.store, |store| store.budget());
        let budget_bytes = budget.memtables_bytes.min(settings.retention.freeze_log_bytes);
        let budget_bytes = match settings.retention.reserve_bytes {
            0 => budget_bytes,
            reserve_bytes => budget_bytes.min(reserve_bytes / DELETED_OF_RESERVE),
        };
        let few_entries =
            budget_bytes / LITTLE_OF_BUDGET / (self.largest_payload_bytes + ENTRY_OVERHEAD_BYTES);
        let is_needless = self.frozen.replace(frozen).is_some_and(|before| {
            immutable.size_bytes() < budget_bytes / LITTLE_OF_BUDGET
                && before.applied >= self.replays_through
                && before.oldest_kept == frozen.oldest_kept
                && (before.applied + 1..=before.applied + few_entries).contains(&frozen.applied)
                && now.since(before.at) < settings.retention.freeze_age / YOUNG_OF_AGE
        });
        self.needless_flushes = if is_needless { self.needless_flushes + 1 } else { 0 };
        if self.needless_flushes > MAX_NEEDLESS_FLUSHES {
            return Err((
                "I55",
                "flushes again and again, although its memtables are young and nearly empty".to_owned(),
            ));
        }
        Ok(())
    }
}
