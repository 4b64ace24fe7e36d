//! Time and author of a revision.
//!
//! The time is in the header of its block, and so is not at hand when an event was found through the index. The headers
//! of a segment are read once, and cached. The author is in the event, except at cluster version 1.

use raftkv_log::disk::DiskFile;
use raftkv_protocol::Revision;

use super::cache::Item;
use super::file::Scan;
use super::format::{AUTHOR_REVISION, BLOCK_HEADER_BYTES, BlockHeader};
use super::view::HistoryView;
use crate::StoreError;

/// Time and author of a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Log time of the revision's batch, in microseconds.
    pub log_time_us: u64,
    /// Name of the client that wrote the revision, if it was recorded.
    pub author: Option<String>,
}

/// The origins of the revisions of one segment. Each item holds from its revision until the next item.
#[derive(Debug, Default)]
pub(super) struct Origins {
    log_times_us: Vec<(Revision, u64)>,
    /// Authors that entries of their own announce, at cluster version 1; empty: none.
    announced: Vec<(Revision, Vec<u8>)>,
}

impl Origins {
    fn read<F: DiskFile>(mut scan: Scan<F>) -> Result<Origins, StoreError> {
        let mut origins = Origins::default();
        // A segment is often one large block, of which only the beginning matters.
        scan.read_little()?;
        while !scan.is_at_end() {
            let header = scan.peek_header()?;
            scan.skip(BLOCK_HEADER_BYTES as u64);
            let end = scan.at + u64::from(header.body_bytes);
            origins.log_times_us.push((header.first, header.log_time_us));
            origins.announce(header.first, &[]);
            origins.read_announcements(&mut scan, &header)?;
            scan.skip(end.saturating_sub(scan.at));
        }
        origins.log_times_us.shrink_to_fit();
        origins.announced.shrink_to_fit();
        Ok(origins)
    }

    /// Reads the entries of a block for as long as one of them may announce an author.
    fn read_announcements<F: DiskFile>(
        &mut self,
        scan: &mut Scan<F>,
        header: &BlockHeader,
    ) -> Result<(), StoreError> {
        // At cluster version 1 each revision has an event, so such a block has no entry to spare.
        if u64::from(header.entries) <= header.last.0 + 1 - header.first.0 {
            return Ok(());
        }
        let mut next = None;
        for _ in 0..header.entries {
            let entry = scan.entry()?;
            if entry.revision == AUTHOR_REVISION {
                next = Some(entry.key);
                continue;
            }
            if let Some(author) = next.take() {
                self.announce(entry.revision, &author);
            }
            if entry.revision == header.last || !entry.author.is_empty() {
                break;
            }
        }
        Ok(())
    }

    fn announce(&mut self, from: Revision, author: &[u8]) {
        if self.announced_at(from) != author {
            self.announced.push((from, author.to_vec()));
        }
    }

    fn announced_at(&self, revision: Revision) -> &[u8] {
        holding_at(&self.announced, revision).map_or(&[], Vec::as_slice)
    }
}

fn holding_at<T>(items: &[(Revision, T)], revision: Revision) -> Option<&T> {
    let begun = items.partition_point(|(from, _)| *from <= revision);
    items[..begun].last().map(|(_, item)| item)
}

impl Item for Origins {
    fn size_bytes(&self) -> usize {
        let names: usize = self.announced.iter().map(|(_, name)| name.len()).sum();
        size_of_val(&self.log_times_us[..]) + size_of_val(&self.announced[..]) + names
    }
}

impl<F: DiskFile> HistoryView<F> {
    /// Origin of a revision, given the author in one of its events; `None` if its events are not retained.
    pub(crate) fn origin(&self, revision: Revision, author: &[u8]) -> Result<Option<Origin>, StoreError> {
        let Some(memtable) = self.memtable_of(revision).filter(|_| self.has_origin(revision)) else {
            return Ok(None);
        };
        let segment = memtable.segment_of(revision);
        let read = || Origins::read(segment.scan);
        let origins = self.cache.origins.get_or_read(segment.revisions, read)?;
        let author = match author.is_empty() {
            true => origins.announced_at(revision),
            false => author,
        };
        Ok(
            holding_at(&origins.log_times_us, revision).map(|&log_time_us| Origin {
                log_time_us,
                author: (!author.is_empty()).then(|| String::from_utf8_lossy(author).into_owned()),
            }),
        )
    }

    /// Origin of the change of `key` at a revision; `None` if its event is not retained.
    pub(crate) fn origin_of(&self, key: &[u8], revision: Revision) -> Result<Option<Origin>, StoreError> {
        if !self.has_origin(revision) {
            return Ok(None);
        }
        match self.last_change(key, (Revision(revision.0 - 1), revision))? {
            Some(change) => self.origin(revision, &change.author),
            None => Ok(None),
        }
    }

    fn has_origin(&self, revision: Revision) -> bool {
        revision >= self.oldest_kept() && revision > self.damaged_through
    }
}
