//! Durable state of a node in the test cluster. Every write is durable at once.

use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::Revision;
use raftkv_raft::{self as raft, Entry, EntryId, EntryKind, Fetch, HardState, Write};

use crate::cold_files::FilesChecked;
use crate::data_directory::quarantine;
use crate::disk::SimulatedDisk;
use crate::jobs::{Incoming, Outgoing, StoreFiles};
use crate::life::{Directory, SimulatedDirectory};
use crate::replica::{Input, Restored, RestoredLog, RestoredState};
use crate::store::base::{Base, TwinView};
use crate::store::history::History;
use crate::store::{FlushMetadata, PageReader, StoreNumber, flush_metadata_in, tables_in};

/// Size of the parts of a snapshot.
const PART_BYTES: usize = 200;

/// State that survives a restart.
pub(super) struct Disk {
    /// The first entry is the log's base.
    pub(super) log: Option<(HardState, Vec<Entry>)>,
    directory: SimulatedDirectory,
    pub(super) files: StoreFiles<SimulatedDirectory>,
    pub(super) outgoing: Outgoing<SimulatedDirectory>,
    pub(super) incoming: Incoming<SimulatedDirectory>,
    pub(super) pages: PageReader<TwinView>,
    /// Result of the checks of immutable files.
    pub(super) checked: FilesChecked,
    /// Results that arrive late, and their delay.
    slow: Option<(Results, Duration)>,
}

impl Default for Disk {
    fn default() -> Self {
        let (disk, number) = (SimulatedDisk::new(1), StoreNumber::FIRST);
        let directory = SimulatedDirectory::new(disk.clone());
        Disk {
            log: None,
            files: StoreFiles {
                number,
                base: directory.open_base(number).unwrap(),
                history: open_history(&disk, number, None),
                disk,
            },
            outgoing: Outgoing::new(PART_BYTES),
            incoming: Incoming::new(directory.clone(), number),
            directory,
            pages: PageReader::default(),
            checked: FilesChecked::default(),
            slow: None,
        }
    }
}

fn open_history(
    files: &SimulatedDisk,
    store: StoreNumber,
    flush_metadata: Option<&FlushMetadata>,
) -> History<SimulatedDisk> {
    let through = flush_metadata.map(|flush_metadata| flush_metadata.memtable);
    let oldest_kept = flush_metadata.map_or(Revision(1), |flush_metadata| flush_metadata.oldest_kept);
    History::open(files.clone(), store, through, oldest_kept).unwrap()
}

/// Selects the results of one worker.
pub(in crate::replica::tests) type Results = fn(&Input) -> bool;

impl super::Cluster {
    /// Lets each further job of a machine's worker take this time.
    pub(in crate::replica::tests) fn slow_down(&mut self, machine: usize, results: Results, by: Duration) {
        self.machines[machine].disk.slow = Some((results, by));
    }

    pub(super) fn slowness(&self, machine: usize, delivery: &super::Delivery) -> Duration {
        match (&self.machines[machine].disk.slow, delivery) {
            (Some((results, by)), super::Delivery::Input(event)) if results(event) => *by,
            _ => Duration::ZERO,
        }
    }

    /// Limits the free space of a machine's disk, and reports it to the node.
    pub(in crate::replica::tests) fn leave_free(&mut self, machine: usize, bytes: u64) {
        self.machines[machine]
            .disk
            .files
            .disk
            .limit_free_bytes(Some(bytes));
        self.measure(machine, bytes);
    }

    /// The oldest revision that a machine can read.
    pub(in crate::replica::tests) fn oldest_readable(&self, machine: usize) -> raftkv_protocol::Revision {
        self.machines[machine].disk.files.history.oldest_kept()
    }

    /// Returns whether a machine has an unfinished snapshot.
    pub(in crate::replica::tests) fn is_receiving(&self, machine: usize) -> bool {
        self.machines[machine].disk.incoming.is_busy()
    }

    /// Size of the rows in a machine's LSM store.
    pub(in crate::replica::tests) fn stored_bytes(&self, machine: usize) -> u64 {
        self.machines[machine].disk.files.base.size_bytes()
    }
}

impl Disk {
    pub(super) fn write(&mut self, write: &Write) {
        let (hard_state, entries) = self.log.as_mut().expect("a formed node has a log");
        *hard_state = write.hard_state;
        if let Some(from) = write.truncate_from {
            entries.retain(|entry| entry.id.index < from);
        }
        entries.extend(write.entries.iter().cloned());
    }

    pub(super) fn read(&self, fetch: Fetch) -> Vec<Entry> {
        let (_, entries) = self.log.as_ref().expect("a formed node has a log");
        let wanted = entries
            .iter()
            .filter(|entry| (fetch.from..=fetch.to).contains(&entry.id.index));
        wanted.take(3).cloned().collect()
    }

    /// Cuts the entries below `keep_from`. Returns the new base, if it moved.
    pub(super) fn cut(&mut self, keep_from: raft::Index) -> Option<EntryId> {
        let (_, entries) = self.log.as_mut().expect("a formed node has a log");
        let before = entries[0].id;
        entries.retain(|entry| entry.id.index.next() >= keep_from);
        let base = entries[0].id;
        (base != before).then_some(base)
    }

    pub(super) fn restored(&mut self) -> Option<Restored> {
        let view = self.files.base.view().unwrap();
        let flush_metadata = flush_metadata_in(&view).unwrap();
        self.files.history = open_history(&self.files.disk, self.files.number, flush_metadata.as_ref());
        self.outgoing = Outgoing::new(PART_BYTES);
        self.incoming = Incoming::new(self.directory.clone(), self.files.number);
        self.pages = PageReader::default();
        let state = flush_metadata.map(|flush_metadata| RestoredState {
            flush_metadata,
            tables: tables_in(&view).unwrap(),
        });
        let log = self.restored_log()?;
        Some(Restored {
            log,
            store: self.files.number,
            state,
            quarantine: quarantine::load(&self.files.disk).unwrap(),
        })
    }

    pub(super) fn install(&mut self, install: &raft::Install, store: StoreNumber) {
        self.files = self
            .incoming
            .received()
            .take(store)
            .expect("it was received")
            .files;
        let base = Entry {
            id: install.last,
            kind: EntryKind::Noop,
            stamp: raft::Stamp::default(),
            payload: Bytes::new(),
            configuration: None,
        };
        self.log = Some((install.hard_state, vec![base]));
    }

    pub(super) fn restored_log(&self) -> Option<RestoredLog> {
        let (hard_state, entries) = self.log.as_ref()?;
        let mut term_runs: Vec<(raft::Index, raft::Term)> = Vec::new();
        for entry in &entries[1..] {
            if term_runs.last().is_none_or(|(_, term)| *term != entry.id.term) {
                term_runs.push((entry.id.index, entry.id.term));
            }
        }
        let configurations = entries
            .iter()
            .filter(|entry| entry.kind == EntryKind::Configuration);
        let mut log_times: Vec<(raft::Index, u64)> = Vec::new();
        for entry in entries {
            let log_time_us = entry.stamp.log_time_us;
            if log_times.last().is_none_or(|(_, last)| log_time_us > *last) {
                log_times.push((entry.id.index, log_time_us));
            }
        }
        Some(RestoredLog {
            hard_state: *hard_state,
            base: entries[0].id,
            term_runs,
            last: entries[entries.len() - 1].id,
            configurations: configurations.cloned().collect(),
            log_times,
        })
    }
}
