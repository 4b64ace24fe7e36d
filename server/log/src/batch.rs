//! Encodes all waiting writes as one batch, into one reusable buffer.

use raftkv_raft::Write;

use super::format::{BATCH_HEADER_BYTES, BLOCK_BYTES, BatchHeader};
use super::index::Content;
use super::outline::Outline;
use super::record::{self, Context};
use crate::disk::AlignedBuffer;

/// A buffer that a very large batch has extended beyond this size is freed.
const KEPT_BYTES: usize = 8 << 20;

/// Maximum size of a batch of `writes` in bytes, without the padding; `None` if they exceed the limit of a
/// batch (4 GiB).
pub(super) fn max_batch_bytes(writes: &[Write]) -> Option<u64> {
    let write_bytes = |write: &Write| {
        let truncation = write.truncate_from.map_or(0, |_| record::MAX_TRUNCATION_BYTES);
        truncation + write.entries.iter().map(record::max_entry_bytes).sum::<usize>()
    };
    let bytes = (BATCH_HEADER_BYTES + writes.iter().map(write_bytes).sum::<usize>()) as u64;
    u32::try_from(bytes.next_multiple_of(BLOCK_BYTES)).ok()?;
    Some(bytes)
}

/// Buffer for the encoding of batches.
#[derive(Debug, Default)]
pub(super) struct BatchBuffer {
    bytes: AlignedBuffer,
    body_bytes: u32,
    records: u32,
}

impl BatchBuffer {
    /// Encodes the records of `writes` for a batch at `offset` with padding up to the end of a block, and
    /// updates `outline`.
    ///
    /// # Panics
    /// When the writes do not fit the end of the log. They come from the raft core, which knows the end.
    pub(super) fn fill(&mut self, offset: u64, writes: &[Write], outline: &mut Outline) -> Content {
        self.bytes.clear(KEPT_BYTES);
        self.bytes.resize(BATCH_HEADER_BYTES);
        self.records = 0;
        let mut content = Content::default();
        let mut context = Context::default();
        for write in writes {
            self.put(write, outline, &mut content, &mut context);
        }
        let end = (offset + self.bytes.len() as u64).next_multiple_of(BLOCK_BYTES);
        self.bytes.resize((end - offset) as usize);
        self.body_bytes =
            u32::try_from(self.bytes.len() - BATCH_HEADER_BYTES).expect("the batch's length was checked");
        content
    }

    fn put(&mut self, write: &Write, outline: &mut Outline, content: &mut Content, context: &mut Context) {
        if let Some(from) = write.truncate_from {
            let left = from.previous().and_then(|left| outline.entry_id(left));
            let left = left.unwrap_or_else(|| {
                panic!(
                    "{:?} truncates from {from}, but the log ends at {:?}",
                    write.number,
                    outline.last()
                )
            });
            follows(outline.cut_after(left));
            content.cut_after(left.index);
            record::put_truncation(&mut self.bytes, left, context);
            self.records += 1;
        }
        for entry in &write.entries {
            follows(outline.push(entry.id));
            content.push(entry.id.index);
            record::put_entry(&mut self.bytes, entry, context);
            self.records += 1;
        }
    }

    /// Adds the header with the length and the number of the records. Returns the complete batch and its
    /// chain.
    pub(super) fn seal(&mut self, header: &BatchHeader, chain_before: u32) -> (&[u8], u32) {
        let header = BatchHeader {
            body_bytes: self.body_bytes,
            records: self.records,
            ..*header
        };
        let chain = header.seal(&mut self.bytes, chain_before);
        (&self.bytes, chain)
    }
}

fn follows(result: Result<(), String>) {
    if let Err(what) = result {
        panic!("a write does not fit the log: {what}");
    }
}
