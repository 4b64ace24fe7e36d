//! Durable state of a node in the test cluster. Every write is durable at once.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::Revision;
use raftkv_raft::{self as raft, Entry, EntryId, EntryKind, Fetch, HardState, Write};

use crate::cold_files::FilesChecked;
use crate::data_directory::quarantine;
use crate::disk::{SimulatedDisk, SimulatedFile};
use crate::replica::{
    Event, PartTaken, Quarantine, ReceivedState, Restored, RestoredLog, RestoredState, SnapshotNumber,
};
use crate::store::base::{Base, TwinBase, TwinView};
use crate::store::history::History;
use crate::store::snapshot::TwinStores;
use crate::store::snapshot::{Intake, Received, Source, Taken};
use crate::store::{
    BaseRecords, FlushMetadata, ImmutableMemtable, PageJob, PageReader, ScanWanted, StoreNumber,
    flush_memtable, flush_metadata_in, tables_in,
};

/// State that survives a restart.
pub(super) struct Disk {
    /// The first entry is the log's base.
    pub(super) log: Option<(HardState, Vec<Entry>)>,
    pub(super) base: TwinBase,
    pub(super) files: SimulatedDisk,
    pub(super) history: History<SimulatedDisk>,
    pub(super) store: StoreNumber,
    pub(super) sources: BTreeMap<SnapshotNumber, Source<TwinView, SimulatedFile>>,
    pub(super) pages: PageReader<TwinView>,
    pub(super) incoming: Option<(raft::NodeId, SnapshotNumber, Intake<TwinBase, SimulatedDisk>)>,
    pub(super) received: Option<Box<Received<TwinBase, SimulatedDisk>>>,
    /// Result of the checks of immutable files.
    pub(super) checked: FilesChecked,
    /// Results that arrive late, and their delay.
    slow: Option<(Results, Duration)>,
}

impl Default for Disk {
    fn default() -> Self {
        let files = SimulatedDisk::new(1);
        Disk {
            log: None,
            base: TwinBase::new(),
            history: open_history(&files, StoreNumber::FIRST, None),
            files,
            store: StoreNumber::FIRST,
            sources: BTreeMap::new(),
            pages: PageReader::default(),
            incoming: None,
            received: None,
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
pub(in crate::replica::tests) type Results = fn(&Event) -> bool;

impl super::Cluster {
    /// Lets each further job of a machine's worker take this time.
    pub(in crate::replica::tests) fn slow_down(&mut self, machine: usize, results: Results, by: Duration) {
        self.machines[machine].disk.slow = Some((results, by));
    }

    pub(super) fn slowness(&self, machine: usize, delivery: &super::Delivery) -> Duration {
        match (&self.machines[machine].disk.slow, delivery) {
            (Some((results, by)), super::Delivery::Event(event)) if results(event) => *by,
            _ => Duration::ZERO,
        }
    }

    /// Limits the free space of a machine's disk, and reports it to the node.
    pub(in crate::replica::tests) fn leave_free(&mut self, machine: usize, bytes: u64) {
        self.machines[machine].disk.files.limit_free_bytes(Some(bytes));
        self.measure(machine, bytes);
    }

    /// The oldest revision that a machine can read.
    pub(in crate::replica::tests) fn oldest_readable(&self, machine: usize) -> raftkv_protocol::Revision {
        self.machines[machine].disk.history.oldest_kept()
    }

    /// Returns whether a machine has an unfinished snapshot.
    pub(in crate::replica::tests) fn is_receiving(&self, machine: usize) -> bool {
        self.machines[machine].disk.incoming.is_some()
    }

    /// Size of the rows in a machine's LSM store.
    pub(in crate::replica::tests) fn stored_bytes(&self, machine: usize) -> u64 {
        self.machines[machine].disk.base.size_bytes()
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

    pub(super) fn look_up(&self, keys: &[Bytes], ranges: Option<Box<ScanWanted>>) -> BaseRecords {
        BaseRecords::read(&self.base.view().unwrap(), keys, ranges).unwrap()
    }

    pub(super) fn flush_memtable(&self, immutable: &ImmutableMemtable, most_image_bytes: Option<u64>) {
        let images = self
            .history
            .image_writer(immutable.number(), most_image_bytes)
            .unwrap();
        flush_memtable(immutable, &self.base, images, &mut |_| {}).unwrap();
    }

    /// Stores the finding and reads it back, like the real file.
    pub(super) fn quarantine(&mut self, quarantine: &Quarantine) {
        quarantine::store(&self.files, quarantine).unwrap();
    }

    pub(super) fn restored(&mut self) -> Option<Restored> {
        let view = self.base.view().unwrap();
        let flush_metadata = flush_metadata_in(&view).unwrap();
        self.history = open_history(&self.files, self.store, flush_metadata.as_ref());
        (self.incoming, self.received) = (None, None);
        self.sources.clear();
        self.pages = PageReader::default();
        let state = flush_metadata.map(|flush_metadata| RestoredState {
            flush_metadata,
            tables: tables_in(&view).unwrap(),
        });
        let log = self.restored_log()?;
        Some(Restored {
            log,
            store: self.store,
            state,
            quarantine: quarantine::load(&self.files).unwrap(),
        })
    }

    pub(super) fn read_page(&mut self, job: PageJob) -> Event {
        let outcome = match self.pages.open(&self.base, job.source).unwrap() {
            Err(outcome) => outcome,
            Ok(state) => {
                let read = self
                    .pages
                    .read(&self.history, state, (job.page, job.keep), &job.wanted);
                read.unwrap()
            }
        };
        Event::PageRead {
            page: job.page,
            outcome,
        }
    }

    pub(super) fn take_part(
        &mut self,
        (from, snapshot): (raft::NodeId, SnapshotNumber),
        last: EntryId,
        part: &Bytes,
        reserve_bytes: u64,
    ) -> PartTaken {
        let is_known =
            |(known, number, _): &(raft::NodeId, SnapshotNumber, _)| *known == from && *number == snapshot;
        if !self.incoming.as_ref().is_some_and(is_known) {
            let store = StoreNumber(self.store.0 + 1);
            let intake = Intake::new(self.files.clone(), store, last, reserve_bytes);
            self.incoming = Some((from, snapshot, intake));
        }
        let (_, _, intake) = self.incoming.as_mut().expect("begun just now");
        let stores = TwinStores {
            current: self.base.clone(),
            disk: self.files.clone(),
        };
        match intake.take(&stores, part).unwrap() {
            Taken::Next(position) => PartTaken::Wanted(position.encode()),
            Taken::Broken(what) => {
                self.incoming = None;
                PartTaken::Broken(what)
            }
            Taken::Whole(received) => {
                self.incoming = None;
                let state = ReceivedState {
                    store: received.store,
                    flush_metadata: received.flush_metadata.clone(),
                    tables: received.tables.clone(),
                };
                self.received = Some(received);
                PartTaken::Whole(Box::new(state))
            }
        }
    }

    pub(super) fn install(&mut self, install: &raft::Install, store: StoreNumber) {
        let received = self.received.take().expect("it was received");
        assert_eq!(received.store, store);
        (self.store, self.base, self.history) = (store, received.base, received.history);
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
