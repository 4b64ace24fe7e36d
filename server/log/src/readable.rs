//! Reads the intact batches of a damaged log, and changes no file.
//!
//! Each batch header has its own checksum and the end of its chain. So the batches after a damaged one can be
//! found and verified. Only their positions are kept in memory.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_raft::{Entry, EntryId, EntryKind, Index, Term};

use super::error::{LogError, io_error};
use super::format::{
    BATCH_HEADER_BYTES, BatchHeader, Follows, SECTOR_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader, get_u32,
};
use super::names::{self, FileKind};
use super::record::{Record, Records};
use super::{LogOwner, made};
use crate::disk::{Disk, DiskFile};

/// Position of the chain in the header of a batch.
const CHAIN_AT: usize = 40;

/// An intact batch with entries.
#[derive(Clone, Copy, Debug)]
pub struct Piece {
    segment: u64,
    offset: u64,
    chain_before: u32,
    /// The entries that no later batch has replaced.
    pub first: u64,
    pub last: u64,
    /// Number of damaged batches right before it.
    pub lost_before: u64,
}

/// The readable parts of a log.
pub struct ReadableLog<D> {
    disk: D,
    /// The node and the cluster that its segments name; `None`: none is readable.
    pub owner: Option<LogOwner>,
    /// Ascending by their entries.
    pub pieces: Vec<Piece>,
    /// The readable configuration entries, ascending.
    pub configurations: Vec<Entry>,
    /// No entry of the log had a higher index; `None`: its end is unknown.
    pub end: Option<u64>,
    /// Number of damaged batches after the last piece.
    pub lost_at_end: u64,
    /// Names of the damaged or missing files.
    pub damaged: BTreeSet<String>,
    /// Term of the last readable entry, and the last readable commit index.
    term: Term,
    commit: u64,
}

/// A segment with the valid headers in it.
struct Segment {
    number: u64,
    header: Option<SegmentHeader>,
    file_bytes: u64,
    batches: Vec<(u64, BatchHeader)>,
}

impl Segment {
    fn read(disk: &impl Disk, number: u64) -> Result<Segment, LogError> {
        let name = names::segment(number);
        let file = disk.open(&name).map_err(io_error("opening", &name))?;
        let length = file.len().map_err(io_error("measuring", &name))?;
        let header = bytes_at(&file, 0, SEGMENT_HEADER_BYTES as u64);
        let header = header.and_then(|bytes| SegmentHeader::decode(&bytes.try_into().ok()?).ok());
        let (mut batches, mut offset) = (Vec::new(), SEGMENT_HEADER_BYTES as u64);
        while offset < length {
            let batch = header_at(&file, offset).filter(|batch| batch.segment == number);
            batches.extend(batch.map(|batch| (offset, batch)));
            offset += batch.map_or(SECTOR_BYTES, |batch| batch.batch_bytes());
        }
        Ok(Segment {
            number,
            header: header.filter(|header| header.number == number),
            file_bytes: length,
            batches,
        })
    }

    /// Has its file lost an end that may have had batches? Only for the newest segment.
    fn may_lack_batches(&self) -> bool {
        let last = self.batches.last();
        let end = last.map_or(SEGMENT_HEADER_BYTES as u64, |(offset, batch)| {
            offset + batch.batch_bytes()
        });
        self.is_cut() && self.file_bytes < end + BATCH_HEADER_BYTES as u64
    }

    fn is_cut(&self) -> bool {
        self.header
            .is_some_and(|header| header.is_cut_to(self.file_bytes))
    }

    /// Number of its first batch, or of a later one.
    fn first_batch(&self) -> Option<u64> {
        let of_header = self.header.map(|header| header.first_batch);
        of_header.or_else(|| Some(self.batches.first()?.1.number))
    }
}

/// Number and chain of the batch that follows the last one with a valid header.
type Next = Option<(u64, u32)>;

impl<D: Disk> ReadableLog<D> {
    /// Verifies every batch. A failed read counts as damage.
    pub fn survey(disk: &D) -> Result<ReadableLog<D>, LogError> {
        let files = disk.list().map_err(io_error("listing", "the data directory"))?;
        let numbers = files.iter().filter_map(|name| match names::kind(name)? {
            FileKind::Segment(number) => Some(number),
            FileKind::Spare(_) | FileKind::Unfinished => None,
        });
        let numbers: BTreeSet<u64> = numbers.collect();
        let mut log = ReadableLog {
            disk: disk.clone(),
            owner: None,
            pieces: Vec::new(),
            configurations: Vec::new(),
            end: None,
            lost_at_end: 0,
            damaged: BTreeSet::new(),
            term: Term(0),
            commit: 0,
        };
        let mut segments = numbers.iter().map(|number| Segment::read(disk, *number));
        let (mut current, mut next) = (segments.next().transpose()?, None);
        while let Some(segment) = current {
            current = segments.next().transpose()?;
            log.take_segment(&segment, current.as_ref(), &mut next)?;
            let last = segment.batches.last().map_or(0, |(_, header)| header.number);
            if current.is_none()
                && (segment.may_lack_batches() || last < made::noted_end(disk, segment.number)?)
            {
                log.lose(names::segment(segment.number), u64::MAX, None);
            } else if current.is_none() && segment.is_cut() {
                log.damaged.insert(names::segment(segment.number));
            }
        }
        let missing = match made::check(disk, numbers.last().copied()) {
            Err(LogError::NewestLost { missing, .. }) => missing,
            Ok(()) if !numbers.is_empty() => return Ok(log),
            Ok(()) | Err(LogError::Lost { .. }) => "*.raftlog".to_owned(),
            Err(error) => return Err(error),
        };
        log.lose(missing, u64::MAX, None);
        Ok(log)
    }

    /// Term and index of the last readable entry.
    pub fn last_readable(&self) -> Option<(u64, u64)> {
        Some((self.term.0, self.pieces.last()?.last))
    }

    fn take_segment(
        &mut self,
        segment: &Segment,
        later: Option<&Segment>,
        next: &mut Next,
    ) -> Result<(), LogError> {
        let name = names::segment(segment.number);
        let file = self.disk.open(&name).map_err(io_error("opening", &name))?;
        self.begin_segment(segment, next);
        // The next segment begins with copies of the last batches, or in the place of a torn one.
        let end = later.and_then(Segment::first_batch).unwrap_or(u64::MAX);
        let proofs = segment.batches.iter().map(|(_, batch)| batch.synced_through);
        let proven = match later {
            Some(_) => u64::MAX,
            None => proofs
                .chain(segment.header.map(|header| header.synced_through))
                .max()
                .unwrap_or(0),
        };
        let mut expected_at = SEGMENT_HEADER_BYTES as u64;
        for (offset, batch) in segment.batches.iter().take_while(|(_, batch)| batch.number < end) {
            let (number, mut chain_before) = next.unwrap_or((batch.number, 0));
            if batch.number > number {
                if number > proven {
                    return Ok(());
                }
                self.lose(name.clone(), batch.number - number, None);
                // The damaged header may still have its chain.
                let header = bytes_at(&file, expected_at, BATCH_HEADER_BYTES as u64);
                chain_before = header.map_or(0, |header| get_u32(&header, CHAIN_AT));
            }
            match batch_at(&file, *offset, chain_before) {
                Some((records, is_padded)) => {
                    self.damaged.extend((!is_padded).then(|| name.clone()));
                    self.take_batch((segment.number, *offset, chain_before), &records);
                }
                None if batch.number > proven => return Ok(()),
                None => self.lose(
                    name.clone(),
                    u64::from(batch.records > 0),
                    Some(batch.records.into()),
                ),
            }
            self.commit = batch.hard_state.commit.get();
            *next = Some((batch.number + 1, batch.chain));
            expected_at = offset + batch.batch_bytes();
        }
        let is_cut_short = next.is_none_or(|(number, _)| later.is_none() && number <= proven);
        if is_cut_short || (segment.header.is_none() && segment.batches.is_empty()) {
            self.lose(name, u64::MAX, None);
        }
        Ok(())
    }

    fn begin_segment(&mut self, segment: &Segment, next: &mut Next) {
        let Some(header) = segment.header else {
            self.damaged.insert(names::segment(segment.number));
            return;
        };
        if header.follows == Follows::Nothing {
            self.cut_from(0);
        } else if let Some((number, _)) = next.filter(|(number, _)| *number < header.first_batch) {
            self.lose(
                names::segment(segment.number - 1),
                header.first_batch - number,
                None,
            );
        }
        self.owner = Some(header.owner);
        self.end = Some(header.last_before.map_or(0, |last| last.index.get()));
        *next = Some((header.first_batch, header.chain));
    }

    /// Notes damaged batches, which have this number of records if that is known.
    fn lose(&mut self, file: String, batches: u64, records: Option<u64>) {
        self.damaged.insert(file);
        self.lost_at_end = self.lost_at_end.saturating_add(batches);
        self.end = self.end.zip(records).map(|(end, records)| end + records);
    }

    fn take_batch(&mut self, (segment, offset, chain_before): (u64, u64, u32), records: &[Change]) {
        for record in records {
            let entry = match record {
                Change::Entry(entry) => entry,
                Change::CutAfter(last) => {
                    self.cut_from(last.index.get() + 1);
                    (self.end, self.term) = (Some(last.index.get()), last.term);
                    continue;
                }
            };
            // A damaged batch of a new leader may have replaced entries that were not committed.
            if self.lost_at_end > 0 && entry.id.term != self.term {
                self.cut_from(self.commit + 1);
            }
            let index = entry.id.index.get();
            self.cut_from(index);
            let is_same = |piece: &&mut Piece| (piece.segment, piece.offset) == (segment, offset);
            match self.pieces.last_mut().filter(is_same) {
                Some(piece) => piece.last = index,
                None => self.pieces.push(Piece {
                    segment,
                    offset,
                    chain_before,
                    first: index,
                    last: index,
                    lost_before: self.lost_at_end,
                }),
            }
            if entry.kind == EntryKind::Configuration {
                let payload = Bytes::copy_from_slice(&entry.payload);
                self.configurations.push(Entry {
                    payload,
                    ..entry.clone()
                });
            }
            (self.end, self.term, self.lost_at_end) = (Some(index), entry.id.term, 0);
        }
    }

    fn cut_from(&mut self, index: u64) {
        while self.pieces.pop_if(|piece| piece.first >= index).is_some() {}
        if let Some(piece) = self.pieces.last_mut() {
            piece.last = piece.last.min(index - 1);
        }
        while self
            .configurations
            .pop_if(|entry| entry.id.index.get() >= index)
            .is_some()
        {}
    }

    /// Index of the first readable entry.
    pub fn first(&self) -> Option<u64> {
        self.pieces.first().map(|piece| piece.first)
    }

    /// Returns whether any later entry is readable.
    pub fn has_entries_after(&self, index: Index) -> bool {
        self.pieces.last().is_some_and(|piece| piece.last > index.get())
    }

    /// Returns whether all entries from `first` through `last` are readable; `None`: through the last readable one.
    pub fn covers(&self, first: Index, last: Option<Index>) -> bool {
        let last = last.map_or(
            self.pieces.last().map_or(u64::MAX, |piece| piece.last),
            Index::get,
        );
        let mut next = first.get();
        for piece in &self.pieces {
            if (piece.first..=piece.last).contains(&next) {
                next = piece.last + 1;
            }
        }
        next > last.max(first.get())
    }

    /// The entries of a piece after the index `after`.
    pub fn entries(&self, piece: &Piece, after: Index) -> Result<Vec<Entry>, LogError> {
        if piece.last <= after.get() {
            return Ok(Vec::new());
        }
        let name = names::segment(piece.segment);
        let file = self.disk.open(&name).map_err(io_error("opening", &name))?;
        let (records, _) = batch_at(&file, piece.offset, piece.chain_before).ok_or(LogError::Damaged {
            file: name,
            offset: piece.offset,
            what: "the batch was readable a moment ago; copy the directory to another disk".to_owned(),
        })?;
        let mut entries: Vec<Entry> = Vec::new();
        for record in records {
            match record {
                Change::Entry(entry) => entries.push(entry),
                Change::CutAfter(last) => entries.retain(|entry| entry.id.index <= last.index),
            }
        }
        entries.retain(|entry| {
            entry.id.index > after && (piece.first..=piece.last).contains(&entry.id.index.get())
        });
        Ok(entries)
    }
}

/// A record with its payload.
enum Change {
    Entry(Entry),
    CutAfter(EntryId),
}

fn bytes_at(file: &impl DiskFile, offset: u64, length: u64) -> Option<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    file.read_exact_at(&mut bytes, offset).ok().map(|()| bytes)
}

fn header_at(file: &impl DiskFile, offset: u64) -> Option<BatchHeader> {
    BatchHeader::decode(&bytes_at(file, offset, BATCH_HEADER_BYTES as u64)?)
}

/// The records of a batch if they are intact, and whether its padding is. The padding is known to be zeros, so the
/// chain is verified with zeros in its place.
fn batch_at(file: &impl DiskFile, offset: u64, chain_before: u32) -> Option<(Vec<Change>, bool)> {
    let header = header_at(file, offset)?;
    let body = BATCH_HEADER_BYTES..BATCH_HEADER_BYTES + header.body_bytes as usize;
    let mut batch = bytes_at(file, offset, body.end as u64)?;
    let is_padded = header.is_intact(&batch, chain_before);
    if !is_padded {
        let after = |at: usize, _| Some(at + get_u32(batch.get(at..at + 8)?, 4) as usize);
        let end = (0..header.records).try_fold(body.start, after)?;
        batch.get_mut(end..)?.fill(0);
        header.is_intact(&batch, chain_before).then_some(())?;
    }
    let batch = Bytes::from(batch);
    let records = Records::new(&batch, body, header.records).map(|record| match record.ok()? {
        Record::Entry(entry) => entry.entry(&batch).ok().map(Change::Entry),
        Record::Truncation(last) => Some(Change::CutAfter(last)),
    });
    Some((records.collect::<Option<_>>()?, is_padded))
}
