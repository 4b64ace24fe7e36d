//! Removes the values that a trim has made unreadable from the copy of a history file (R121).
//!
//! A trim deletes whole files, so the oldest one can still have such values. The copy has zeros in their place. Each
//! entry keeps its size, key and numbers: the index stays valid, and later events get their versions from them.
//! A flag marks the record, because archives also read trimmed events.

use raftkv_log::disk::DiskFile;
use raftkv_protocol::Revision;

use super::cache::Cache;
use super::file::{Scan, Sealed};
use super::format::{BLOCK_HEADER_BYTES, Entry, HEADER_BYTES};
use super::names::Content;
use super::search::{Bounds, Indexed};
use crate::{Slot, StoreError, Value};

impl<F: DiskFile> Sealed<F> {
    /// Erases the values that the changes up to revision `last` have replaced, in the chunk from `offset`.
    pub(super) fn erase(&self, offset: u64, chunk: &mut [u8], last: Revision) -> Result<(), StoreError> {
        let end = self.blocks.end.min(offset + chunk.len() as u64);
        if last <= self.footer.span.before || end <= offset {
            return Ok(());
        }
        let stride = self.strides[..self.strides.partition_point(|stride| stride.offset <= offset)].last();
        let start = stride.map_or(HEADER_BYTES as u64, |stride| stride.offset);
        let mut scan = Scan::file(self.blocks.clone(), start, self.blocks.end);
        let cache = Cache::default();
        while scan.at < end {
            let header = scan.peek_header()?;
            scan.skip(BLOCK_HEADER_BYTES as u64);
            let block_end = scan.at + u64::from(header.body_bytes);
            if header.first > last || block_end <= offset {
                scan.skip(header.body_bytes.into());
            }
            while scan.at < end.min(block_end) {
                let (at, entry) = (scan.at, scan.entry()?);
                if scan.at > offset
                    && self.is_replaced(&entry, last, &cache)?
                    && let Some(erased) = without_value(&entry)
                {
                    let (from, to) = (at.max(offset), scan.at.min(end));
                    chunk[(from - offset) as usize..(to - offset) as usize]
                        .copy_from_slice(&erased[(from - at) as usize..(to - at) as usize]);
                }
            }
        }
        Ok(())
    }

    fn is_replaced(&self, entry: &Entry, last: Revision, cache: &Cache) -> Result<bool, StoreError> {
        if entry.revision > last || self.blocks.id.content == Content::Images {
            return Ok(entry.revision <= last);
        }
        let later = Bounds::of(&self.strides, (entry.revision, last));
        Ok(self.indexed(cache).newest(&entry.key, &later)?.is_some())
    }
}

/// An entry of the same size with zeros as its value; `None` if it contains no value.
fn without_value(entry: &Entry) -> Option<Vec<u8>> {
    let slot = Slot::decode_lazy(entry.record.clone()).ok()?;
    let record = slot
        .live()
        .filter(|record| matches!(record.value, Value::Inline(_)))?;
    let zeros = vec![0; entry.record.len() - record.borrowed_with(&[]).encoded_len()];
    let (mut erased, author) = (Vec::new(), str::from_utf8(&entry.author).ok()?);
    let encode = |out: &mut Vec<u8>| record.borrowed_with(&zeros).encode_erased(out);
    Entry::put(
        &mut erased,
        entry.revision,
        &entry.key,
        author,
        entry.record.len(),
        encode,
    );
    Some(erased)
}
