//! Compression of the large values in a block of events. The history thread does it before the write, so it
//! costs the node thread nothing, and live watches get the plain block. The flush reuses the results.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::Revision;

use super::buffer::EventBlock;
use super::format::{BLOCK_HEADER_BYTES, Entry, key_hash, short};
use super::index::Pointer;
use crate::Slot;
use crate::compression::Compressor;

/// Minimum size of an entry whose value is compressed, in bytes. Lower in tests, which have small values.
const LARGE_BYTES: usize = if cfg!(test) { 70 } else { 600 };

/// Maximum size of the compressed values that wait for the flush of one memtable, in bytes. The flush compresses
/// the others again.
const MAX_KEPT_BYTES: usize = 20 << 20;

/// The compressed values of one memtable's events, until its flush.
///
/// # Invariants
/// A value is that of the last written event of its key, even if a revision has several of them.
#[derive(Debug, Default)]
pub(crate) struct CompressedValues {
    /// Each event removes the value with the hash of its key.
    by_hash: BTreeMap<u32, CompressedValue>,
    bytes: usize,
}

#[derive(Debug)]
struct CompressedValue {
    revision: Revision,
    key: Bytes,
    value: Bytes,
}

impl CompressedValues {
    /// Takes the compressed value that `key` has after `revision`, if it was kept.
    pub(crate) fn take(&mut self, key: &[u8], revision: Revision) -> Option<Bytes> {
        let kept = self.remove(key_hash(key))?;
        (kept.key == key && kept.revision == revision).then_some(kept.value)
    }

    fn remove(&mut self, hash: u32) -> Option<CompressedValue> {
        let kept = self.by_hash.remove(&hash)?;
        self.bytes -= kept.key.len() + kept.value.len();
        Some(kept)
    }

    fn keep(&mut self, hash: u32, event: &Entry, value: &[u8]) {
        let bytes = self.bytes + event.key.len() + value.len();
        if bytes > MAX_KEPT_BYTES {
            return;
        }
        self.bytes = bytes;
        let kept = CompressedValue {
            revision: event.revision,
            key: Bytes::copy_from_slice(&event.key),
            value: Bytes::copy_from_slice(value),
        };
        self.by_hash.insert(hash, kept);
    }
}

/// The block with compressed values; `None`: none of them shrinks, or older builds must be able to read it. All
/// blocks of a memtable must pass here with the same `kept`.
pub(super) fn compressed(
    block: &EventBlock,
    compressor: &mut Compressor,
    kept: &mut CompressedValues,
) -> Option<EventBlock> {
    if !block.may_compress || block.bytes.len() < LARGE_BYTES {
        for pointer in &block.pointers {
            kept.remove(pointer.hash());
        }
        return None;
    }
    let mut out = Vec::new();
    let mut pointers = Vec::new();
    // The end of the part of the block that `out` replaces.
    let mut copied = 0;
    for (at, pointer) in block.pointers.iter().enumerate() {
        kept.remove(pointer.hash());
        let start = pointer.offset() as usize;
        if copied > 0 {
            pointers.push(Pointer::new(pointer.hash(), short(out.len() + start - copied)));
        }
        let length = Entry::length(&block.bytes[start..]).expect("apply wrote it");
        if length < LARGE_BYTES {
            continue;
        }
        let entry = Entry::split(block.bytes.slice(start..start + length)).expect("apply wrote it");
        let Slot::Live(stored) = Slot::decode(entry.record.clone()).expect("apply wrote it") else {
            continue;
        };
        let Some(value) = compressor.compress(&stored.value) else {
            continue;
        };
        kept.keep(pointer.hash(), &entry, value);
        if copied == 0 {
            out.reserve(block.bytes.len());
            pointers.extend_from_slice(&block.pointers[..=at]);
        }
        out.extend_from_slice(&block.bytes[copied..start]);
        let author = str::from_utf8(&entry.author).expect("apply wrote it");
        let record_bytes = stored.compressed_len(value);
        Entry::put(
            &mut out,
            entry.revision,
            &entry.key,
            author,
            record_bytes,
            |out| {
                stored.encode_compressed(value, out);
            },
        );
        copied = start + length;
    }
    if copied == 0 {
        return None;
    }
    out.extend_from_slice(&block.bytes[copied..]);
    let mut header = block.header;
    header.body_bytes = short(out.len() - BLOCK_HEADER_BYTES);
    header.write(&mut out);
    Some(block.with_content(header, out.into(), pointers))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::EventBuffer;
    use crate::{Lineage, MemtableNumber, SlotRef};

    /// The values that stay after a block with these values of one key, all at revision 2.
    fn kept_after(values: &[&[u8]]) -> CompressedValues {
        let mut buffer = EventBuffer::default();
        for value in values {
            let event = SlotRef::Live {
                value,
                mod_revision: Revision(2),
                lineage: Lineage::Over {
                    first: Revision(2),
                    writes: 1,
                },
                deadline_us: None,
                lease: None,
            };
            buffer.push(b"key", event);
        }
        let mut block = buffer.take(MemtableNumber(1), 0).unwrap();
        block.may_compress = true;
        let mut kept = CompressedValues::default();
        compressed(&block, &mut Compressor::default(), &mut kept);
        kept
    }

    #[test]
    fn only_the_last_value_of_a_key_is_kept() {
        let text: &[u8] = &[1; 1000];
        assert!(kept_after(&[b"small", text]).take(b"key", Revision(2)).is_some());
        assert_eq!(kept_after(&[text]).take(b"key", Revision(3)), None);
        assert_eq!(kept_after(&[text, b"small"]).take(b"key", Revision(2)), None);
        assert_eq!(kept_after(&[text, text]).bytes, kept_after(&[text]).bytes);
    }
}
