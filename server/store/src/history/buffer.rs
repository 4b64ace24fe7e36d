//! Buffer for the events of the batch that is being applied.

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;
use raftkv_protocol::Revision;

use super::events::Event;
use super::format::{AUTHOR_REVISION, BLOCK_HEADER_BYTES, BlockHeader, Entry, key_hash, short};
use super::index::Pointer;
use crate::rules::Rules;
use crate::{MemtableNumber, Slot, SlotRef, Stored};

/// Memory of old blocks that is kept for reuse, in bytes. About twice the amount that waits to be written
/// under load.
const RECENT_BYTES: usize = 2 << 20;
const RECENT_BLOCKS: usize = 256;

/// Size of a record up to which the limit of the memtable bounds its events well enough.
const SMALL_EVENT_BYTES: usize = 512;

/// Maximum size of the replaced records of one block, in bytes. A large delete must not keep all its values.
pub const MAX_REPLACED_BYTES: u64 = 16 << 20;

/// The state of a key before a revision changed it. It exists only in memory.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Replaced {
    /// Revision of the change.
    pub revision: Revision,
    /// The key.
    pub key: Bytes,
    /// The record, whose lineage can be unresolved; `None`: the key did not exist.
    pub record: Option<Stored>,
}

impl Replaced {
    /// Approximate memory use, with a place in an index, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        let value_bytes = self.record.as_ref().map_or(0, |stored| stored.value.len());
        (3 * size_of::<Replaced>() + self.key.len() + value_bytes) as u64
    }
}

/// Collects the events of one applied batch in encoded form. Events need no allocation, and a batch reuses
/// the memory of an older block that was written and is no longer read, if there is one.
#[derive(Debug)]
pub struct EventBuffer {
    bytes: Vec<u8>,
    pointers: Vec<Pointer>,
    revisions: Option<(Revision, Revision)>,
    /// Author of the next event, from cluster version 2 on; empty: none.
    author: String,
    authors: Authors,
    /// Recently taken blocks, oldest first.
    recent: VecDeque<RecentBlock>,
    /// Sum of their capacities.
    recent_bytes: usize,
    keeps_replaced: bool,
    replaced: Vec<Replaced>,
    replaced_bytes: u64,
    large_bytes: usize,
}

/// A block whose memory a later batch may reuse.
#[derive(Debug)]
struct RecentBlock {
    bytes: Bytes,
    /// Size of its allocation. A block of 100 bytes occupies a megabyte if it reuses the memory of a large one.
    capacity: usize,
}

/// Authors within the current block, at cluster version 1. An empty name stands for none.
#[derive(Debug, Default)]
struct Authors {
    /// Author of the next event.
    next: String,
    /// Author of the last event.
    last: String,
    /// True if the two differ.
    has_changed: bool,
    /// Number of entries that name an author.
    entries: usize,
}

impl Default for EventBuffer {
    fn default() -> EventBuffer {
        EventBuffer {
            bytes: vec![0; BLOCK_HEADER_BYTES],
            pointers: Vec::new(),
            revisions: None,
            author: String::new(),
            authors: Authors::default(),
            recent: VecDeque::new(),
            recent_bytes: 0,
            keeps_replaced: false,
            replaced: Vec::new(),
            replaced_bytes: 0,
            large_bytes: 0,
        }
    }
}

impl EventBuffer {
    /// Adds an event: the new state of `key`. Copies key and record.
    ///
    /// # Panics
    /// If the revision is below that of the last event.
    pub fn push(&mut self, key: &[u8], slot: SlotRef<'_>) {
        let revision = slot.mod_revision();
        let first = self.revisions.map_or(revision, |(first, last)| {
            assert!(last <= revision, "event {revision} comes after event {last}");
            first
        });
        self.revisions = Some((first, revision));
        let record_bytes = slot.encoded_len();
        if record_bytes > SMALL_EVENT_BYTES {
            self.large_bytes = self.large_bytes.wrapping_add(record_bytes);
        }
        if self.authors.has_changed {
            self.push_author();
        }
        self.pointers
            .push(Pointer::new(key_hash(key), short(self.bytes.len())));
        Entry::put(
            &mut self.bytes,
            revision,
            key,
            &self.author,
            record_bytes,
            |out| {
                slot.encode(out);
            },
        );
    }

    pub(crate) fn keep_replaced(&mut self, is_wanted: bool) {
        self.keeps_replaced = is_wanted;
    }

    pub(crate) fn takes_replaced(&self) -> bool {
        self.keeps_replaced && self.replaced_bytes < MAX_REPLACED_BYTES
    }

    /// Adds the record that the next event replaces, if it fits.
    pub(crate) fn push_replaced(&mut self, key: &[u8], revision: Revision, record: Option<Stored>) {
        let key = Bytes::copy_from_slice(key);
        let replaced = Replaced {
            revision,
            key,
            record,
        };
        self.replaced_bytes += replaced.size_bytes();
        if self.replaced_bytes <= MAX_REPLACED_BYTES {
            self.replaced.push(replaced);
        }
    }

    /// Lets the block cover the revisions from `first` to `last`, which need no events.
    pub(crate) fn skip(&mut self, first: Revision, last: Revision) {
        self.revisions.get_or_insert((first, last)).1 = last;
    }

    /// Sets the author of the following events of this block; empty: none.
    pub(crate) fn set_author(&mut self, name: &str, rules: &Rules) {
        if rules.has_authors_in_events {
            return name.clone_into(&mut self.author);
        }
        name.clone_into(&mut self.authors.next);
        self.authors.has_changed = self.authors.last != name;
    }

    fn push_author(&mut self) {
        let authors = &mut self.authors;
        Entry::put(
            &mut self.bytes,
            AUTHOR_REVISION,
            authors.next.as_bytes(),
            "",
            0,
            |_| {},
        );
        authors.last.clone_from(&authors.next);
        authors.has_changed = false;
        authors.entries += 1;
    }

    /// Number of events since the last [`EventBuffer::take`].
    #[must_use]
    pub fn len(&self) -> usize {
        self.pointers.len()
    }

    /// Size of the events of more than [`SMALL_EVENT_BYTES`] that were ever added.
    pub(crate) fn large_bytes(&self) -> usize {
        self.large_bytes
    }

    /// Returns whether the buffer has no events, and no skipped revisions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.revisions.is_none()
    }

    /// Returns the events as one block of memtable `memtable` and clears the buffer; `None` if there are no
    /// events.
    #[must_use]
    pub fn take(&mut self, memtable: MemtableNumber, log_time_us: u64) -> Option<EventBlock> {
        let (first, last) = self.revisions?;
        self.revisions = None;
        let mut next = self.memory_for(self.bytes.len().min(RECENT_BYTES));
        next.resize(BLOCK_HEADER_BYTES, 0);
        let mut bytes = mem::replace(&mut self.bytes, next);
        let pointers = Vec::with_capacity(self.pointers.len().min(RECENT_BYTES / size_of::<Pointer>()));
        let pointers = mem::replace(&mut self.pointers, pointers);
        let header = BlockHeader {
            memtable,
            first,
            last,
            log_time_us,
            body_bytes: short(bytes.len() - BLOCK_HEADER_BYTES),
            entries: short(pointers.len() + mem::take(&mut self.authors).entries),
        };
        header.write(&mut bytes);
        let capacity = bytes.capacity();
        let bytes = Bytes::from(bytes);
        self.recent_bytes += capacity;
        self.recent.push_back(RecentBlock {
            bytes: bytes.clone(),
            capacity,
        });
        self.replaced_bytes = 0;
        Some(EventBlock {
            header,
            bytes,
            pointers,
            replaced: mem::take(&mut self.replaced),
            may_compress: false,
        })
    }

    /// Like [`EventBuffer::take`], but the events after revision `last` stay in the buffer.
    pub(crate) fn take_through(
        &mut self,
        last: Revision,
        memtable: MemtableNumber,
        log_time_us: u64,
    ) -> Option<EventBlock> {
        let (first, newest) = self.revisions.filter(|(first, _)| *first <= last)?;
        let is_taken =
            |pointer: &Pointer| Entry::revision_of(&self.bytes[pointer.offset() as usize..]) <= last;
        let later = self.pointers.split_off(self.pointers.partition_point(is_taken));
        let start = later
            .first()
            .map_or(self.bytes.len(), |pointer| pointer.offset() as usize);
        let later_bytes = self.bytes.split_off(start);
        self.revisions = Some((first, last));
        let taken = self
            .replaced
            .partition_point(|replaced| replaced.revision <= last);
        let later_replaced = self.replaced.split_off(taken);
        let block = self.take(memtable, log_time_us);
        self.replaced_bytes = later_replaced.iter().map(Replaced::size_bytes).sum();
        self.replaced = later_replaced;
        self.revisions = (newest > last).then_some((Revision(last.0 + 1), newest));
        self.bytes.extend_from_slice(&later_bytes);
        self.pointers.extend(later.iter().map(|pointer| {
            let offset = pointer.offset() as usize - start + BLOCK_HEADER_BYTES;
            Pointer::new(pointer.hash(), short(offset))
        }));
        block
    }

    /// Returns an empty buffer. Reuses the memory of the oldest recent block, if no one else holds it.
    fn memory_for(&mut self, length: usize) -> Vec<u8> {
        let mut memory = None;
        while let Some(oldest) = self.recent.front() {
            let too_many = self.recent_bytes > RECENT_BYTES || self.recent.len() > RECENT_BLOCKS;
            if !too_many && (memory.is_some() || !oldest.bytes.is_unique()) {
                break;
            }
            let oldest = self.recent.pop_front().expect("the block was peeked");
            self.recent_bytes -= oldest.capacity;
            memory = oldest.bytes.try_into_mut().ok().or(memory);
        }
        memory.map_or_else(
            || Vec::with_capacity(length),
            |mut memory| {
                memory.clear();
                memory.into()
            },
        )
    }
}

/// The events of one applied batch, as written to the file.
#[derive(Clone, Debug)]
pub struct EventBlock {
    pub(super) header: BlockHeader,
    /// Header and entries.
    pub(super) bytes: Bytes,
    /// Positions of the events in `bytes`, in order.
    pub(super) pointers: Vec<Pointer>,
    replaced: Vec<Replaced>,
    /// True if the file may have its values in compressed form.
    pub(super) may_compress: bool,
}

impl EventBlock {
    /// The block for a file that only builds with the cluster version of these rules read.
    pub(crate) fn at_version(mut self, rules: &Rules) -> EventBlock {
        self.may_compress = rules.compresses_events;
        self
    }

    /// Another encoding of the same events, for the file.
    pub(super) fn with_content(
        &self,
        header: BlockHeader,
        bytes: Bytes,
        pointers: Vec<Pointer>,
    ) -> EventBlock {
        EventBlock {
            header,
            bytes,
            pointers,
            replaced: Vec::new(),
            may_compress: false,
        }
    }

    /// The memtable that the events belong to.
    #[must_use]
    pub fn memtable(&self) -> MemtableNumber {
        self.header.memtable
    }

    /// The first and the last revision. Each has events, unless an import has skipped it.
    #[must_use]
    pub fn revisions(&self) -> (Revision, Revision) {
        (self.header.first, self.header.last)
    }

    /// Number of events.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.pointers.len() as u64
    }

    /// Number of events that delete their key.
    #[must_use]
    pub fn deletes(&self) -> u64 {
        // The record of a put is always larger.
        let of_delete = SlotRef::Deleted(self.header.first).encoded_len();
        let is_delete = |pointer: &&Pointer| {
            Entry::record_bytes_of(&self.bytes[pointer.offset() as usize..]) == of_delete
        };
        self.pointers.iter().filter(is_delete).count() as u64
    }

    /// The events in order, as slices of the block.
    ///
    /// # Panics
    /// If the block is damaged; it is still in memory, as apply wrote it.
    #[must_use]
    pub fn events(&self) -> Vec<Event> {
        self.events_of(Vec::with_capacity(self.pointers.len()), |_| true)
    }

    /// Like [`EventBlock::events`], for some keys. Appends their events to `events`.
    pub(crate) fn events_of(&self, mut events: Vec<Event>, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<Event> {
        let mut rest = self.bytes.slice(BLOCK_HEADER_BYTES..);
        while !rest.is_empty() {
            let length = Entry::length(&rest).expect("apply wrote it");
            let entry = Entry::decode(rest.split_to(length)).expect("apply wrote it");
            if entry.revision == AUTHOR_REVISION || !is_wanted(&entry.key) {
                continue;
            }
            events.push(Event {
                revision: entry.revision,
                key: entry.key,
                slot: Slot::decode(entry.record).expect("apply wrote it"),
                log_time_us: self.header.log_time_us,
            });
        }
        events
    }

    /// Removes the records that the events have replaced, as far as apply has kept them.
    pub fn take_replaced(&mut self) -> Vec<Replaced> {
        mem::take(&mut self.replaced)
    }

    /// Copies the block for watches. The copy takes the replaced records, which history does not need.
    #[must_use]
    pub fn split_for_watches(&mut self) -> EventBlock {
        let replaced = self.take_replaced();
        EventBlock {
            replaced,
            ..self.clone()
        }
    }

    /// Memory use with the replaced records, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.size_bytes() + self.replaced.iter().map(Replaced::size_bytes).sum::<u64>()
    }

    /// Size in the file, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.bytes.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes a block with one put of a value of this size.
    fn block_with_a_put(buffer: &mut EventBuffer, revision: u64, bytes: usize) -> EventBlock {
        let record = Slot::Live(crate::Stored {
            value: vec![revision as u8; bytes].into(),
            mod_revision: Revision(revision),
            lineage: crate::Lineage::Known {
                create_revision: Revision(revision),
                version: 1,
            },
            deadline_us: None,
            lease: None,
        });
        buffer.push(b"key", record.borrowed());
        let block = buffer.take(MemtableNumber(1), 0).expect("an event was pushed");
        assert_eq!(block.events()[0].slot, record);
        block
    }

    #[test]
    fn a_block_takes_the_memory_of_one_that_nobody_holds_any_more() {
        let mut buffer = EventBuffer::default();
        let mut revision = 0;
        let mut next = |bytes: usize| {
            revision += 1;
            let block = block_with_a_put(&mut buffer, revision, bytes);
            (block, buffer.recent_bytes)
        };
        let held: Vec<_> = (0..3).map(|_| next(100).0).collect();
        let addresses: Vec<_> = held.iter().map(|block| block.bytes.as_ptr()).collect();
        drop(held);
        // The first new block was started while all others were in use.
        let reused: Vec<_> = (0..4).map(|_| next(100).0.bytes.as_ptr()).collect();
        assert_eq!(reused[1..], addresses);

        let (held, max): (Vec<_>, Vec<_>) = (0..50).map(|_| next(RECENT_BYTES / 8)).unzip();
        let max = max.into_iter().max();
        assert!(
            max < Some(RECENT_BYTES + RECENT_BYTES / 4),
            "{max:?} bytes are kept"
        );
        drop(held);
    }

    #[test]
    fn rare_large_values_do_not_enlarge_all_kept_blocks() {
        const LARGE_BYTES: usize = 100 << 10;
        let mut buffer = EventBuffer::default();
        // Blocks wait to be written, so that many are kept. In time, each is reused for a large value.
        let mut waiting = VecDeque::new();
        for revision in 1..=20_000 {
            let bytes = if revision % 67 == 0 { LARGE_BYTES } else { 100 };
            waiting.push_back(block_with_a_put(&mut buffer, revision, bytes));
            if waiting.len() > 200 {
                waiting.pop_front();
            }
        }
        drop(waiting);

        let allocated = |block: RecentBlock| block.bytes.try_into_mut().expect("nobody holds it").capacity();
        let kept: usize = buffer.recent.into_iter().map(allocated).sum();
        assert!(kept <= RECENT_BYTES + 2 * LARGE_BYTES, "{kept} bytes are kept");
    }
}
