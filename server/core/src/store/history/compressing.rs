//! Compression of the large values in a block of events. The history thread does it before the write, so it
//! costs the node thread nothing, and live watches get the plain block.

use super::buffer::EventBlock;
use super::format::{BLOCK_HEADER_BYTES, Entry, short};
use super::index::Pointer;
use crate::store::Slot;
use crate::store::compression::Compressor;

/// Minimum size of an entry whose value is compressed, in bytes. Lower in tests, which have small values.
const LARGE_BYTES: usize = if cfg!(test) { 70 } else { 600 };

/// The block with compressed values; `None`: none of them shrinks, or older builds must be able to read it.
pub(super) fn compressed(block: &EventBlock, compressor: &mut Compressor) -> Option<EventBlock> {
    if !block.may_compress || block.bytes.len() < LARGE_BYTES {
        return None;
    }
    let mut out = Vec::new();
    let mut pointers = Vec::new();
    // The end of the part of the block that `out` replaces.
    let mut copied = 0;
    for (at, pointer) in block.pointers.iter().enumerate() {
        let start = pointer.offset() as usize;
        if copied > 0 {
            pointers.push(Pointer::new(pointer.hash(), short(out.len() + start - copied)));
        }
        let length = Entry::length(&block.bytes[start..]).expect("apply wrote it");
        if length < LARGE_BYTES {
            continue;
        }
        let entry = Entry::split(block.bytes.slice(start..start + length)).expect("apply wrote it");
        let Slot::Live(stored) = Slot::decode(entry.record).expect("apply wrote it") else {
            continue;
        };
        let Some(value) = compressor.compress(&stored.value) else {
            continue;
        };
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
