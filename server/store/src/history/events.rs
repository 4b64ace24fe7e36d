//! Iterator over all events of a range of revisions.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_log::disk::DiskFile;
use raftkv_protocol::{KeySpan, Revision};

use super::file::Scan;
use super::format::{AUTHOR_REVISION, BLOCK_HEADER_BYTES, BlockHeader, Entry};
use super::memtable::MemtableHistory;
use super::view::decode_slot;
use crate::records::record::is_erased;
use crate::{Slot, StoreError};

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Revision of the transaction. Events of one revision are in the order of the transaction.
    pub revision: Revision,
    /// Key, as a slice of the chunk that was read; copy it to keep it.
    pub key: Bytes,
    /// New state of the key. For a blind put the lineage can be unresolved (`Past::resolve`). Also a slice of
    /// the chunk.
    pub slot: Slot,
    /// Log time of the event's batch, in microseconds.
    pub log_time_us: u64,
}

/// Iterator over events; see [`HistoryView::events`](super::HistoryView::events). Ends after an error.
pub struct Events<F> {
    memtables: VecDeque<Arc<MemtableHistory<F>>>,
    scans: VecDeque<Scan<F>>,
    /// Header of the current block, and the number of its remaining entries.
    block: Option<(BlockHeader, u32)>,
    /// Author of the last event; empty: none.
    author: Bytes,
    /// Whether the last event has zeros in the place of its value.
    is_erased: bool,
    /// Author of the following events of the block, at cluster version 1.
    announced: Bytes,
    from: Revision,
    to: Revision,
    keys: KeySpan,
}

impl<F: DiskFile> Events<F> {
    pub(super) fn new(
        memtables: Vec<Arc<MemtableHistory<F>>>,
        from: Revision,
        to: Revision,
        keys: KeySpan,
    ) -> Events<F> {
        Events {
            memtables: memtables.into(),
            scans: VecDeque::new(),
            block: None,
            author: Bytes::new(),
            is_erased: false,
            announced: Bytes::new(),
            from,
            to,
            keys,
        }
    }

    /// The events of all keys in the blocks of one scan.
    pub(super) fn of_scan(scan: Scan<F>, from: Revision, to: Revision) -> Events<F> {
        Events {
            scans: [scan].into(),
            ..Events::new(Vec::new(), from, to, KeySpan::all())
        }
    }

    fn advance(&mut self) -> Result<Option<Event>, StoreError> {
        let Some(entry) = self.next_entry()? else {
            return Ok(None);
        };
        let (header, _) = self.block.expect("an entry belongs to a block");
        self.is_erased = is_erased(&entry.record);
        Ok(Some(Event {
            revision: entry.revision,
            key: entry.key,
            slot: decode_slot(entry.record).map_err(|bad| self.scans[0].bad(bad))?,
            log_time_us: header.log_time_us,
        }))
    }

    /// The next event, without decoding its record.
    pub(super) fn next_entry(&mut self) -> Result<Option<Entry>, StoreError> {
        while let Some(scan) = next_scan(&mut self.scans, &mut self.memtables, self.from) {
            let Some((_, left)) = &mut self.block else {
                let header = scan.peek_header()?;
                if header.first > self.to {
                    self.end();
                    return Ok(None);
                }
                scan.skip(BLOCK_HEADER_BYTES as u64);
                if header.last < self.from {
                    scan.skip(u64::from(header.body_bytes));
                } else {
                    self.block = Some((header, header.entries));
                    self.announced = Bytes::new();
                }
                continue;
            };
            if *left == 0 {
                self.block = None;
                continue;
            }
            *left -= 1;
            let entry = scan.entry()?;
            if entry.revision == AUTHOR_REVISION {
                self.announced = entry.key;
                continue;
            }
            self.author = match entry.author.is_empty() {
                true => self.announced.clone(),
                false => entry.author.clone(),
            };
            if entry.revision > self.to {
                self.end();
                return Ok(None);
            }
            if entry.revision >= self.from && self.keys.contains(&entry.key) {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// Author of the last event, if it was recorded.
    pub(crate) fn author(&self) -> Option<String> {
        (!self.author.is_empty()).then(|| String::from_utf8_lossy(&self.author).into_owned())
    }

    /// Returns whether a snapshot has erased the value of the last event. Only a trimmed event can lack it.
    pub(crate) fn is_erased(&self) -> bool {
        self.is_erased
    }

    fn end(&mut self) {
        self.memtables.clear();
        self.scans.clear();
    }
}

/// The first scan that is not exhausted.
fn next_scan<'a, F: DiskFile>(
    scans: &'a mut VecDeque<Scan<F>>,
    memtables: &mut VecDeque<Arc<MemtableHistory<F>>>,
    from: Revision,
) -> Option<&'a mut Scan<F>> {
    while scans.front().is_none_or(Scan::is_at_end) {
        if scans.pop_front().is_none() {
            *scans = memtables.pop_front()?.scans(from);
        }
    }
    scans.front_mut()
}

impl<F: DiskFile> Iterator for Events<F> {
    type Item = Result<Event, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.advance();
        if next.is_err() {
            self.end();
        }
        next.transpose()
    }
}
