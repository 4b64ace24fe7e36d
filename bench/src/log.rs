//! Log on a real disk: a batch is written and synced.

use std::ops::ControlFlow;
use std::path::Path;

use raftkv_log::disk::RealDisk;
use raftkv_log::membership::Membership;
use raftkv_log::{Log, LogConfig, LogOwner};
use raftkv_protocol::{ClusterId, NodeId};
use raftkv_raft::{
    Configuration, Entry, EntryId, EntryKind, HardState, Index, Stamp, Term, Write, WriteNumber,
};
use tempfile::TempDir;

use crate::Operation;
use crate::commands::put;

/// Measures an append of `entries` entries as one write, with its sync. The data is below `directory`, which
/// must be on a disk.
///
/// # Panics
/// Panics if the disk fails.
#[must_use]
pub fn append(directory: &Path, entries: usize) -> Operation {
    let mut appender = Appender::new(directory);
    Box::new(move || appender.append(entries))
}

struct Appender {
    log: Log<RealDisk>,
    next: Index,
    number: WriteNumber,
    /// Directory of the log, which must be dropped last.
    _directory: TempDir,
}

impl Appender {
    fn new(directory: &Path) -> Appender {
        let directory = tempfile::Builder::new()
            .prefix("log-")
            .tempdir_in(directory)
            .expect("a directory");
        let disk = RealDisk::open(&directory.path().join("data")).expect("a data directory");
        let owner = LogOwner {
            cluster: ClusterId(7),
            node: NodeId(1),
        };
        let bootstrap = bootstrap(owner.cluster);
        let log =
            Log::create(disk, LogConfig::default(), owner, &bootstrap, hard_state()).expect("a new log");
        // As in the server, where a separate thread does this, a new segment is never created while a batch
        // waits.
        log.spare_pool()
            .prepare(&mut || ControlFlow::Continue(()))
            .expect("space for a preallocated segment");
        Appender {
            log,
            next: Index::FIRST.next(),
            number: WriteNumber(0),
            _directory: directory,
        }
    }

    fn append(&mut self, entries: usize) {
        self.number.0 += 1;
        let first = self.next;
        self.next = first.plus(entries as u64);
        let entries = (0..entries as u64).map(|place| entry(first.plus(place)));
        let write = Write {
            number: self.number,
            hard_state: hard_state(),
            truncate_from: None,
            entries: entries.collect(),
        };
        self.log.append(&[write]).expect("the write succeeds");
        self.log.sync().expect("the sync succeeds");
    }
}

fn hard_state() -> HardState {
    HardState {
        term: Term(1),
        vote: None,
        commit: Index::FIRST,
    }
}

fn bootstrap(cluster: ClusterId) -> Entry {
    let membership = Membership::of(cluster, Vec::new());
    Entry {
        id: EntryId {
            term: Term(1),
            index: Index::FIRST,
        },
        kind: EntryKind::Configuration,
        stamp: Stamp::default(),
        payload: membership.encode(),
        configuration: Some(std::sync::Arc::new(Configuration::of_voters([]))),
    }
}

fn entry(index: Index) -> Entry {
    Entry {
        id: EntryId { term: Term(1), index },
        kind: EntryKind::Command,
        stamp: Stamp::default(),
        payload: put(index.get()).encoded().clone(),
        configuration: None,
    }
}
