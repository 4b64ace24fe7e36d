//! Reads entries from the files, for lagging followers and for the replay at startup.

use std::ops::ControlFlow;

use bytes::Bytes;
use raftkv_raft::{Entry, Index};

use super::error::{LogError, io_error};
use super::format::{BATCH_HEADER_BYTES, BatchHeader};
use super::index::{SharedIndex, Stretch};
use super::names;
use super::record::{EntryRecord, Record, Records};
use crate::disk::{Disk, DiskFile};

/// Reads entries in parallel to appends, from any thread. All clones read the same log.
#[derive(Clone, Debug)]
pub struct LogReader<D: Disk> {
    disk: D,
    pub(super) index: SharedIndex,
}

impl<D: Disk> LogReader<D> {
    pub(super) fn new(disk: D, index: SharedIndex) -> LogReader<D> {
        LogReader { disk, index }
    }

    /// Reads the entries from `from` to at most `to` and verifies their checksums. Stops after the entry that
    /// exceeds `max_bytes`, and returns at least one. Payloads are slices of a few large buffers, so each one
    /// keeps a whole buffer in memory.
    ///
    /// # Errors
    /// [`LogError::NotInLog`] when `from` was truncated or compacted meanwhile; [`LogError::Damaged`]; or an
    /// error of the disk.
    pub fn read(&self, from: Index, to: Index, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let stretches = self.index.read(|index| index.find_run(from, to, max_bytes));
        if stretches.is_empty() {
            return Err(LogError::NotInLog { wanted: from });
        }
        let mut read = Wanted {
            from,
            to,
            bytes_left: max_bytes,
            entries: Vec::new(),
        };
        let mut open = None;
        for stretch in stretches {
            match self.read_stretch(stretch, &mut open, &mut read) {
                Ok(()) => {}
                // The stretch was compacted meanwhile and its file perhaps recycled, which is not damage.
                Err(_) if self.is_gone(stretch) && read.entries.is_empty() => {
                    return Err(LogError::NotInLog { wanted: from });
                }
                Err(_) if self.is_gone(stretch) => break,
                Err(error) => return Err(error),
            }
            if read.is_full() {
                break;
            }
        }
        Ok(read.entries)
    }

    /// Reads all entries and verifies all checksums. Calls `after` with the size of each piece; it can end
    /// the check.
    ///
    /// # Errors
    /// [`LogError::Damaged`], or an error of the disk.
    pub fn check(&self, after: &mut dyn FnMut(u64) -> ControlFlow<()>) -> Result<(), LogError> {
        const PIECE_BYTES: usize = 1 << 20;
        const LAST: Index = Index::new(u64::MAX).expect("not 0");
        let first_here = || self.index.read(|index| index.first_from(0));
        let mut next = first_here();
        while let Some(from) = next {
            match self.read(from, LAST, PIECE_BYTES) {
                Ok(entries) => {
                    let bytes = entries.iter().map(|entry| entry.size_bytes() as u64).sum();
                    next = entries.last().map(|last| last.id.index.next());
                    if after(bytes).is_break() {
                        return Ok(());
                    }
                }
                // Either the end is reached, or the log was compacted meanwhile: then the check continues at
                // its new start.
                Err(LogError::NotInLog { .. }) => next = first_here().filter(|first| *first > from),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn is_gone(&self, stretch: Stretch) -> bool {
        let first = self.index.read(|index| index.first_from(0));
        first.is_none_or(|first| first > stretch.last)
    }

    fn read_stretch(
        &self,
        stretch: Stretch,
        open: &mut Option<(u64, D::File)>,
        read: &mut Wanted,
    ) -> Result<(), LogError> {
        let name = names::segment(stretch.segment);
        let file = match open.take() {
            Some((segment, file)) if segment == stretch.segment => file,
            _ => self
                .disk
                .open_to_read(&name)
                .map_err(io_error("opening", &name))?,
        };
        let mut buffer = vec![0; (stretch.end - stretch.offset) as usize];
        file.read_exact_at(&mut buffer, stretch.offset)
            .map_err(io_error("reading", &name))?;
        *open = Some((stretch.segment, file));
        let bytes = Bytes::from(buffer);
        take_entries(&bytes, stretch, read).map_err(|(at, what)| LogError::Damaged {
            file: name,
            offset: stretch.offset + at as u64,
            what,
        })
    }
}

/// Progress of a read: the missing range, and the entries found so far.
struct Wanted {
    from: Index,
    to: Index,
    bytes_left: usize,
    entries: Vec<Entry>,
}

impl Wanted {
    fn is_full(&self) -> bool {
        let is_at_end = self.entries.last().is_some_and(|last| last.id.index >= self.to);
        is_at_end || (self.bytes_left == 0 && !self.entries.is_empty())
    }

    fn take(&mut self, record: &EntryRecord, bytes: &Bytes) -> Result<(), String> {
        let entry = record.entry(bytes)?;
        self.bytes_left = self.bytes_left.saturating_sub(entry.size_bytes());
        self.entries.push(entry);
        Ok(())
    }
}

/// Extracts the valid entries from the bytes of a stretch. An error contains the offset and a description.
fn take_entries(bytes: &Bytes, stretch: Stretch, read: &mut Wanted) -> Result<(), (usize, String)> {
    let mut at = 0;
    let mut number = stretch.first_batch;
    let mut chain = stretch.chain_before;
    while at < bytes.len() && !read.is_full() {
        let header =
            checked_header(&bytes[at..], stretch.segment, number, chain).map_err(|what| (at, what))?;
        let body = at + BATCH_HEADER_BYTES..at + BATCH_HEADER_BYTES + header.body_bytes as usize;
        let survivors = survivors(Records::new(bytes, body, header.records)).map_err(|what| (at, what))?;
        for record in &survivors {
            let index = record.id.index;
            let counts = index >= stretch.first && index <= stretch.last;
            if counts && index >= read.from && index <= read.to && !read.is_full() {
                read.take(record, bytes).map_err(|what| (at, what))?;
            }
        }
        at += header.batch_bytes() as usize;
        number += 1;
        chain = header.chain;
    }
    Ok(())
}

fn checked_header(batch: &[u8], segment: u64, number: u64, chain: u32) -> Result<BatchHeader, String> {
    let header = BatchHeader::decode(batch).ok_or("the batch's header can not be read")?;
    if header.segment != segment || header.number != number {
        return Err(format!(
            "found batch {} of segment {} in place of batch {number} of segment {segment}",
            header.number, header.segment
        ));
    }
    if !header.is_intact(batch, chain) {
        return Err(format!("the checksum of batch {number} is wrong"));
    }
    Ok(header)
}

/// Entries of a batch that no later record of the batch truncates.
fn survivors(records: Records<'_>) -> Result<Vec<EntryRecord>, String> {
    let mut survivors: Vec<EntryRecord> = Vec::new();
    for record in records {
        match record? {
            Record::Entry(entry) => survivors.push(entry),
            Record::Truncation(left) => {
                let kept = survivors.partition_point(|entry| entry.id.index <= left.index);
                survivors.truncate(kept);
            }
        }
    }
    Ok(survivors)
}
