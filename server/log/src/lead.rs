//! First blocks of a segment: its header, and batches that are durable before the file is renamed to its
//! final name.
//!
//! The header shares its physical block with a batch, so that batch can not be written later (`format.rs`).
//! Recovery also copies to this place the batches that it keeps without a proof that they are on disk: after
//! a crash of the process they may exist only in the page cache. They are not rewritten in place, because a
//! power failure during that write could destroy them.

use raftkv_raft::Index;

use super::format::{BATCH_HEADER_BYTES, BLOCK_BYTES, BatchHeader, SEGMENT_HEADER_BYTES, SegmentHeader};

/// First blocks of a new segment.
#[derive(Debug)]
pub(super) struct Lead {
    header: SegmentHeader,
    /// Encoded bytes; they begin with space for the header.
    bytes: Vec<u8>,
    next_batch: u64,
    chain: u32,
    /// Hard state of the last batch, or of the header if there is none.
    hard_state: raftkv_raft::HardState,
}

impl Lead {
    /// Creates a lead without batches. `header` describes the log before the segment.
    pub(super) fn new(header: SegmentHeader) -> Lead {
        Lead {
            header,
            bytes: vec![0; SEGMENT_HEADER_BYTES],
            next_batch: header.first_batch,
            chain: header.chain,
            hard_state: header.hard_state,
        }
    }

    /// The header as passed to `new`; [`Lead::finish`] completes it.
    pub(super) fn header(&self) -> &SegmentHeader {
        &self.header
    }

    /// Offset of the next batch in the segment.
    pub(super) fn end(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Number of the first batch after the lead.
    pub(super) fn next_batch(&self) -> u64 {
        self.next_batch
    }

    /// Chain of the last batch.
    pub(super) fn chain(&self) -> u32 {
        self.chain
    }

    /// Copies a batch of the previous segment; returns the copy and its header.
    pub(super) fn copy(&mut self, header: &BatchHeader, batch: &[u8]) -> (BatchHeader, &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(batch);
        self.hard_state = header.hard_state;
        let copied = self.seal(start, header.body_bytes, header.records, header.announced);
        (copied, &self.bytes[start..])
    }

    /// Fills the rest of the last block with a batch without records.
    pub(super) fn fill_block(&mut self) {
        let start = self.bytes.len();
        let end = start.next_multiple_of(BLOCK_BYTES as usize);
        if end > start {
            self.bytes.resize(end, 0);
            self.seal(start, (end - start - BATCH_HEADER_BYTES) as u32, 0, None);
        }
    }

    /// Returns the final bytes for a file of this origin and size. The header marks all batches in them as synced,
    /// because the segment only becomes visible after its sync.
    pub(super) fn finish(&mut self, origin: super::format::Origin, file_bytes: u64) -> &[u8] {
        let header = SegmentHeader {
            origin,
            file_bytes,
            synced_through: self.next_batch - 1,
            ..self.header
        };
        self.bytes[..SEGMENT_HEADER_BYTES].copy_from_slice(&header.encode());
        &self.bytes
    }

    fn seal(&mut self, start: usize, body_bytes: u32, records: u32, announced: Option<Index>) -> BatchHeader {
        let header = BatchHeader {
            segment: self.header.number,
            number: self.next_batch,
            synced_through: self.next_batch - 1,
            body_bytes,
            records,
            chain: 0,
            hard_state: self.hard_state,
            announced,
        };
        self.chain = header.seal(&mut self.bytes[start..], self.chain);
        self.next_batch += 1;
        BatchHeader {
            chain: self.chain,
            ..header
        }
    }
}
