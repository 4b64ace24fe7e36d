//! Compactions of clients, past deadlines and times, and the watches that must resume after the leader has trimmed
//! history.

use raftkv_protocol::{
    Answer, Branch, ClusterVersion, Dialect, ErrorCode, KeySpan, Revision, Txn, TxnResult,
};
use raftkv_raft::{Entry, EntryKind};

use super::{Model, Outcome};

/// The reasons, apart from a missed change, for which a watch cannot resume.
#[derive(Debug, Default)]
pub(super) struct Trims {
    /// Revision of the last compaction of a client.
    compacted: Option<u64>,
    /// The highest floor of an import.
    imported: u64,
    /// Nodes need not know the changes up to this revision; `None`: the cluster version is 1.
    unknown_through: Option<u64>,
}

impl Trims {
    pub(super) fn forget_through(&mut self, revision: u64) {
        self.unknown_through = self.unknown_through.and(Some(revision));
    }
}

impl Model {
    pub(super) fn follow_version(&mut self, entry: &Entry) {
        if entry.kind == EntryKind::Configuration {
            self.version = self.version.max((self.version_in)(&entry.payload));
        }
        if self.version > ClusterVersion::V1 {
            self.trims.unknown_through.get_or_insert(self.revision);
        }
    }

    pub(super) fn compact(&mut self, Revision(oldest): Revision) -> Outcome {
        if Some(oldest) <= self.trims.compacted {
            return Err(ErrorCode::Compacted);
        }
        if oldest > self.revision {
            return Err(ErrorCode::FutureRevision);
        }
        self.trims.compacted = Some(oldest);
        self.oldest_kept = self.oldest_kept.max(oldest);
        Ok(Answer::Txn(TxnResult {
            revision: Revision(self.revision),
            branch: Branch::Then,
            results: Vec::new(),
        }))
    }

    pub(super) fn import(&mut self, floor: Revision, txn: &Txn<'_>) -> Outcome {
        let before = self.revision;
        let outcome = self.transact(txn, Dialect::Native, Some(floor));
        if self.revision > before {
            self.trims.imported = self.trims.imported.max(floor.0);
        }
        outcome
    }

    /// Continues at a later revision of a replay. History begins there.
    pub(super) fn skip_to(&mut self, revision: u64) {
        self.revision = revision;
        self.oldest_kept = revision;
        self.trims.imported = revision;
    }

    /// Returns the oldest revision from which every node must serve a watch. A snapshot can lack the change at which a compaction
    /// or an import has cut the history (docs/applications/history.md).
    pub fn oldest_watched(&self) -> u64 {
        let cut = self.trims.compacted.unwrap_or(0).max(self.trims.imported);
        self.oldest_kept.max(cut + 1)
    }

    /// Returns the deadline of a key's record at a revision.
    pub fn deadline_at(&self, key: &[u8], revision: u64) -> Option<u64> {
        let versions = self.keys.get(key)?;
        let count = versions.partition_point(|version| version.since <= revision);
        versions[..count].last()?.deadline_us
    }

    /// Returns the log time of the entry that made a revision.
    pub fn log_time_of(&self, revision: u64) -> u64 {
        let made = self.after.partition_point(|after| after.revision < revision);
        self.after
            .get(made)
            .map_or(self.log_time_us, |after| after.log_time_us)
    }

    /// Returns the index of the entry whose leases and sessions get this id.
    pub fn index_of_name(&self, name: u64) -> u64 {
        name.saturating_sub(self.names_from)
    }

    /// Returns whether every node must accept a watch of `span` from revision `from`, whatever it has trimmed.
    pub fn must_resume(&self, span: &KeySpan, from: u64) -> bool {
        // The summary of changes knows only the beginning of each key (docs/applications/history.md).
        const KNOWN_BYTES: usize = 256;
        let span = &KeySpan {
            from: span.from.slice(..span.from.len().min(KNOWN_BYTES)),
            to: match &span.to {
                Some(to) if to.len() > KNOWN_BYTES => KeySpan::prefix(&to[..KNOWN_BYTES]).to,
                to => to.clone(),
            },
        };
        self.trims.unknown_through.is_some_and(|unknown| unknown < from)
            && self.trims.compacted < Some(from)
            && self.trims.imported < from
            && self.changes_of(span, from, self.revision).next().is_none()
    }
}
