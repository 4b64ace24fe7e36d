//! Appends to the log: batches, syncs, marks, and the change to the next segment.

use std::io;

use raftkv_protocol::ClusterVersion;
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{Entry, EntryId, EntryKind, HardState, Index, Install, Write};

use super::batch::{BatchBuffer, max_batch_bytes};
use super::error::{LogError, io_error};
use super::format::{BatchHeader, Follows, Origin, SEGMENT_HEADER_BYTES, SegmentHeader};
use super::index::{Content, EntryIndex, Place, SharedIndex};
use super::lead::Lead;
use super::made;
use super::names::{self, FileKind};
use super::outline::Outline;
use super::reader::LogReader;
use super::segment::{self, Segment, SegmentSizes};
use super::spare::{self, SparePool};
use super::writer::Patience;
use super::{LogConfig, LogOwner};
use crate::disk::{Disk, DiskFile};
use crate::identity_file;
use crate::membership::cluster_version_in;

/// The durable log of one node. One thread appends to it.
///
/// Invariants: `proven <= synced < next_batch`; the active segment is the last of `segments`; after an error
/// nothing is written any more (R37).
#[derive(Debug)]
pub struct Log<D: Disk> {
    pub(super) disk: D,
    pub(super) config: LogConfig,
    pub(super) owner: LogOwner,
    pub(super) spares: SparePool<D>,
    pub(super) active: Segment<D::File>,
    /// The file `log.made`; `None` until the first segment has its name.
    pub(super) made: Option<D::File>,
    /// Numbers of all segments, oldest first.
    pub(super) segments: Vec<u64>,
    pub(super) outline: Outline,
    pub(super) hard_state: HardState,
    pub(super) next_batch: u64,
    /// Number of the last durable batch.
    pub(super) synced: u64,
    /// Number of the last batch that another header on disk proves to be durable.
    pub(super) proven: u64,
    /// Number of the last batch that is not a mark.
    pub(super) last_content: u64,
    /// Number of the last batch that has changed more than the commit index.
    pub(super) last_promise: u64,
    pub(super) chain: u32,
    pub(super) index: SharedIndex,
    pub(super) buffer: BatchBuffer,
    pub(super) is_stopped: bool,
    pub(super) patience: Patience,
}

/// Result of [`Log::mark`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Marked {
    Written,
    NotNeeded,
}

impl<D: Disk> Log<D> {
    /// Creates the log of a new node with the bootstrap entry (index 1) and the hard state; durable on
    /// return. A crash before the return leaves either no log ([`Log::open`] returns `None`) or the whole of
    /// it.
    ///
    /// # Errors
    /// When there is a log already (`AlreadyExists`), or the disk fails.
    ///
    /// # Panics
    /// When `bootstrap` does not have index 1, or a newer term than `hard_state`.
    pub fn create(
        disk: D,
        config: LogConfig,
        owner: LogOwner,
        bootstrap: &Entry,
        hard_state: HardState,
    ) -> Result<Log<D>, LogError> {
        assert_eq!(
            bootstrap.id.index,
            Index::FIRST,
            "the bootstrap entry has index 1"
        );
        refuse_existing(&disk)?;
        let spares = SparePool::open(disk.clone(), config)?;
        let write = Write {
            number: raftkv_raft::WriteNumber::default(),
            hard_state,
            truncate_from: None,
            entries: vec![bootstrap.clone()],
        };
        let sizes = SegmentSizes {
            usual_bytes: config.segment_size_bytes,
            needed_bytes: SEGMENT_HEADER_BYTES as u64 + checked_batch_bytes(std::slice::from_ref(&write))?,
        };
        let unfinished = names::unfinished_segment(FIRST_SEGMENT);
        let active = Segment {
            number: FIRST_SEGMENT,
            file: disk
                .create(&unfinished)
                .map_err(io_error("creating", &unfinished))?,
            name: unfinished,
            end: SEGMENT_HEADER_BYTES as u64,
            size_bytes: sizes.in_a_hurry(),
        };
        let mut log = Log {
            outline: Outline::new(bootstrap.id, None),
            segments: vec![FIRST_SEGMENT],
            disk,
            config,
            owner,
            spares,
            active,
            made: None,
            hard_state,
            next_batch: 1,
            synced: 0,
            proven: 0,
            last_content: 0,
            last_promise: 0,
            chain: 0,
            index: SharedIndex::new(EntryIndex::default()),
            buffer: BatchBuffer::default(),
            is_stopped: false,
            patience: Patience::default(),
        };
        log.found(&write)?;
        Ok(log)
    }

    /// Writes the first segment and renames it to its final name, which proves its first batch.
    fn found(&mut self, write: &Write) -> Result<(), LogError> {
        let header = SegmentHeader {
            synced_through: 1,
            file_bytes: self.active.size_bytes,
            ..self.segment_header(FIRST_SEGMENT, Origin::ZeroFilled)
        };
        let file = &self.active.file;
        file.write_all_at(&header.encode(), 0)
            .map_err(io_error("writing", &self.active.name))?;
        self.write_batch(std::slice::from_ref(write), None)?;
        let (from, to) = (self.active.end, self.active.size_bytes);
        spare::fill(&self.active.file, from, to).map_err(io_error("filling", &self.active.name))?;
        self.sync_active()?;
        self.active.name = segment::publish(&self.disk, &self.active.name, FIRST_SEGMENT)?;
        self.made = Some(made::note(&self.disk, FIRST_SEGMENT)?);
        made::note_in_identity(&self.disk, self.owner.node)?;
        self.proven = 1;
        Ok(())
    }

    /// Writes all of `writes` as one batch, which is not durable before [`Log::sync`].
    ///
    /// # Errors
    /// When the disk fails; after that the log refuses all calls.
    ///
    /// # Panics
    /// When a write does not fit the end of the log, or contradicts its hard state: a defect of the caller.
    pub fn append(&mut self, writes: &[Write]) -> Result<(), LogError> {
        if writes.is_empty() {
            return Ok(());
        }
        self.unless_stopped(|log| {
            log.make_room(checked_batch_bytes(writes)?)?;
            log.write_batch(writes, None)?;
            // A configuration can raise the version of the directory, which allows the note.
            let mut entries = writes.iter().flat_map(|write| &write.entries);
            match entries.any(|entry| entry.kind == EntryKind::Configuration) {
                true => made::note_in_identity(&log.disk, log.owner.node),
                false => Ok(()),
            }
        })
    }

    /// Makes all appended writes durable.
    ///
    /// # Errors
    /// When the disk fails; after that the log refuses all calls, because the content of the disk is unknown
    /// after a failed sync (R37).
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.unless_stopped(Log::sync_active)
    }

    /// Writes a mark, a batch that proves that the last one was synced, unless it is proven already; durable
    /// on return. Called after 500 ms without appends. Returns whether a mark was written.
    ///
    /// A batch with nothing but a commit index needs none: no acknowledgement depends on it, and the leader repeats the index.
    ///
    /// # Errors
    /// When the disk fails; after that the log refuses all calls.
    pub fn mark(&mut self) -> Result<Marked, LogError> {
        self.unless_stopped(|log| {
            if log.last_promise <= log.proven {
                return log.sync_active().map(|()| Marked::NotNeeded);
            }
            log.write_mark(None)?;
            mark("log: mark written");
            Ok(Marked::Written)
        })
    }

    /// Durably notes that a snapshot up to `last` is about to replace the state. Without this note, a start takes a
    /// state beyond the log as proof that the log has lost its end (R98).
    ///
    /// # Errors
    /// When the disk fails; after that the log refuses all calls.
    pub fn announce_snapshot(&mut self, last: EntryId) -> Result<(), LogError> {
        self.unless_stopped(|log| {
            // The snapshot can have raised the version of the directory, which allows the note.
            made::note_in_identity(&log.disk, log.owner.node)?;
            log.write_mark(Some(last.index))
        })
    }

    /// Replaces state and log by a snapshot. `switch` durably makes it the current state. That comes before the change of
    /// the log, because a start can complete a log that is behind its state, but not the reverse (R49).
    pub fn install(
        &mut self,
        install: &Install,
        switch: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), LogError> {
        self.announce_snapshot(install.last)?;
        planted!("X20_log_begun_anew_before_the_switch" => self.begin_anew(install.last, install.hard_state)?);
        switch().map_err(|what| LogError::Io {
            action: "switching to a received snapshot, the store of",
            file: "the data directory".to_owned(),
            source: std::io::Error::other(what),
        })?;
        planted!("X20_log_begun_anew_before_the_switch" => return Ok(()));
        self.begin_anew(install.last, install.hard_state)
    }

    fn write_mark(&mut self, announced: Option<Index>) -> Result<(), LogError> {
        self.sync_active()?;
        self.make_room(checked_batch_bytes(&[])?)?;
        self.write_batch(&[], announced)?;
        self.sync_active()
    }

    /// Number of the segment being written. When it changes, a spare may have been used.
    pub(super) fn segment_number(&self) -> u64 {
        self.active.number
    }

    /// The last entry, synced or not.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.outline
            .last()
            .expect("a log contains at least its bootstrap entry")
    }

    /// Id of the entry before the first readable one; see [`Recovered::base`](super::Recovered::base).
    #[must_use]
    pub fn base(&self) -> EntryId {
        self.outline.base()
    }

    /// A reader of the entries, for use in parallel to appends.
    #[must_use]
    pub fn reader(&self) -> LogReader<D> {
        LogReader::new(self.disk.clone(), self.index.clone())
    }

    /// The spare segments, for a thread that prepares them ahead of need.
    #[must_use]
    pub fn spare_pool(&self) -> SparePool<D> {
        self.spares.clone()
    }

    /// Refuses the call if an earlier one has failed: nothing is written after the first error.
    pub(super) fn unless_stopped<T>(
        &mut self,
        act: impl FnOnce(&mut Log<D>) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        if self.is_stopped {
            return Err(LogError::Stopped);
        }
        // A panic during the call also stops the log.
        self.is_stopped = true;
        let done = act(self)?;
        self.is_stopped = false;
        Ok(done)
    }

    fn write_batch(&mut self, writes: &[Write], announced: Option<Index>) -> Result<(), LogError> {
        let entries = writes.iter().flat_map(|write| &write.entries);
        for entry in entries.filter(|entry| entry.kind == EntryKind::Configuration) {
            raise_version(&self.disk, cluster_version_in(&entry.payload))?;
        }
        let content = self.buffer.fill(self.active.end, writes, &mut self.outline);
        let hard_state = writes.last().map_or(self.hard_state, |write| write.hard_state);
        planted!("X13_hard_state_after_its_entries" => let hard_state = self.hard_state);
        let ballot = |state: HardState| (state.term, state.vote);
        let promises = |write: &Write| {
            !write.entries.is_empty()
                || write.truncate_from.is_some()
                || ballot(write.hard_state) != ballot(self.hard_state)
        };
        if writes.iter().any(promises) {
            self.last_promise = self.next_batch;
        }
        self.take_hard_state(writes);
        let header = BatchHeader {
            segment: self.active.number,
            number: self.next_batch,
            synced_through: self.synced,
            body_bytes: 0,
            records: 0,
            chain: 0,
            hard_state,
            announced,
        };
        let (bytes, chain) = self.buffer.seal(&header, self.chain);
        self.active
            .file
            .write_around_cache(bytes, self.active.end)
            .map_err(io_error("writing", &self.active.name))?;
        let end = self.active.end + bytes.len() as u64;
        self.written(content, end, chain);
        if !writes.is_empty() {
            self.last_content = header.number;
        }
        self.proven = self.proven.max(header.synced_through);
        Ok(())
    }

    fn written(&mut self, content: Content, end: u64, chain: u32) {
        let place = Place {
            segment: self.active.number,
            offset: self.active.end,
            end,
            batch: self.next_batch,
            chain_before: self.chain,
        };
        self.index.change(|index| index.add(place, content));
        self.active.end = end;
        self.spares
            .note_free_space(self.active.size_bytes - end, self.active.size_bytes);
        self.chain = chain;
        self.next_batch += 1;
    }

    /// Takes the hard state of the last write. Each one is checked, so that the log stays valid for recovery.
    fn take_hard_state(&mut self, writes: &[Write]) {
        for write in writes {
            let (before, now) = (self.hard_state, write.hard_state);
            assert!(
                now.term >= before.term,
                "the term decreases from {before:?} to {now:?}"
            );
            assert!(
                now.term > before.term || before.vote.is_none() || now.vote == before.vote,
                "the vote changes within a term, from {before:?} to {now:?} (R2)"
            );
            let is_cut_committed = write.truncate_from.is_some_and(|from| from <= before.commit);
            assert!(
                !is_cut_committed,
                "{:?} truncates what {before:?} commits (R19)",
                write.number
            );
            self.hard_state = now;
        }
        if let Some(last) = self.outline.last() {
            let hard_state = self.hard_state;
            assert!(
                last.term <= hard_state.term && hard_state.commit <= last.index,
                "{hard_state:?} contradicts a log that ends at {last} (R33, R46)"
            );
        }
    }

    pub(super) fn sync_active(&mut self) -> Result<(), LogError> {
        let written = self.next_batch - 1;
        if self.synced == written {
            return Ok(());
        }
        planted!("X10_log_sync_skipped" => { self.synced = written; return Ok(()) });
        let synced = self.active.file.sync_data();
        planted!("X22_failed_sync_retried" if synced.is_err() => let synced = self.active.file.sync_data());
        synced
            .and_then(|()| self.active.file.check_exists())
            .map_err(io_error("syncing", &self.active.name))?;
        if let Some(made) = self.made.as_ref().filter(|_| self.last_content > self.synced) {
            made::note_end(made, self.active.number, self.last_content)?;
        }
        self.synced = written;
        Ok(())
    }

    /// Begins the next segment if the active one is full. All earlier batches are synced first, so that a
    /// sync always concerns one file.
    fn make_room(&mut self, batch_bytes: u64) -> Result<(), LogError> {
        if self.active.has_free_space_for(batch_bytes) {
            return Ok(());
        }
        self.sync_active()?;
        let header = self.segment_header(self.active.number + 1, Origin::ZeroFilled);
        self.begin_segment(header, batch_bytes)?;
        self.segments.push(header.number);
        mark("log: next segment");
        Ok(())
    }

    /// Begins a new segment with space for a batch of `batch_bytes`.
    pub(super) fn begin_segment(&mut self, header: SegmentHeader, batch_bytes: u64) -> Result<(), LogError> {
        let mut lead = Lead::new(header);
        let sizes = (self.config.segment_size_bytes, batch_bytes);
        self.active = segment::begin(
            &self.disk,
            &self.spares,
            &mut lead,
            sizes,
            &mut self.patience.pauses(&self.disk),
        )?;
        self.made = Some(made::note(&self.disk, header.number)?);
        self.next_batch = lead.next_batch();
        self.chain = lead.chain();
        self.synced = self.next_batch - 1;
        self.proven = self.synced;
        Ok(())
    }

    pub(super) fn segment_header(&self, number: u64, origin: Origin) -> SegmentHeader {
        SegmentHeader {
            number,
            owner: self.owner,
            origin,
            file_bytes: 0,
            first_batch: self.next_batch,
            synced_through: self.synced,
            chain: self.chain,
            base: self.outline.base(),
            last_before: self.outline.last(),
            hard_state: self.hard_state,
            follows: Follows::Former,
        }
    }
}

/// Number of the first segment of a log.
pub(super) const FIRST_SEGMENT: u64 = 1;

/// Maximum size of a batch of `writes` in bytes, without the padding.
fn checked_batch_bytes(writes: &[Write]) -> Result<u64, LogError> {
    max_batch_bytes(writes).ok_or_else(|| LogError::Io {
        action: "appending to",
        file: "the log".to_owned(),
        source: io::Error::new(io::ErrorKind::FileTooLarge, "a batch of 4 GiB or more"),
    })
}

pub(super) fn raise_version<D: Disk>(disk: &D, version: ClusterVersion) -> Result<(), LogError> {
    identity_file::raise_version(disk, version)
        .map_err(io_error("raising the version in", identity_file::FILE.name))
}

pub(super) fn refuse_existing<D: Disk>(disk: &D) -> Result<(), LogError> {
    let files = disk.list().map_err(io_error("listing", "the data directory"))?;
    let existing = files
        .into_iter()
        .find(|name| matches!(names::kind(name), Some(FileKind::Segment(_))));
    match existing {
        None => Ok(()),
        Some(file) => Err(LogError::Io {
            action: "creating a log beside",
            file,
            source: io::ErrorKind::AlreadyExists.into(),
        }),
    }
}
