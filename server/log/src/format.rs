//! Format of the log on disk, version 1. All numbers are little-endian; a checksum is CRC-32C.
//!
//! # Files
//! ```text
//! NNNNNNNNNNNNNNNN.raftlog    a segment; N: its number, sixteen decimal digits, consecutive
//! NNNNNNNNNNNNNNNN.spare      a file for a future segment: zero-filled, or a compacted segment
//! *.unfinished                an incomplete file; removed at the next start
//! log.made                    proves that there was a log, and names its newest segment (`made.rs`)
//! ```
//! A segment's number is also its **generation**: each of its batches contains it, and no number is used
//! twice. So the previous content of a recycled file is never mistaken for batches of the new segment. A file
//! gets its segment's name after its header is synced, so an unreadable header under that name means damage,
//! never a torn write.
//!
//! # Segment
//! ```text
//! byte 0      512        4096    ...                                  size of the file
//! | header    | batch    | batch | batch | zeros, or old data of a recycled file      |
//! ```
//! A disk writes whole physical blocks, of 4096 bytes on most disks. A power failure during such a write can
//! destroy the whole block, including data synced long before. So a block with synced data is never written
//! again:
//!
//! * Each batch ends at the end of a block: its body is padded with zeros, which its checksums cover.
//! * The first block, with the header, is durable before the file gets its segment's name (`lead.rs`). It
//!   contains the bootstrap entry, a batch without records, or copies of the last batches of the previous
//!   segment.
//!
//! Logs written by commit 57e2480 have batches at every multiple of 512. Both programs read both kinds.
//!
//! # Segment header, one sector of 512 bytes
//! ```text
//!   0  magic "raftkvSG"               8      72  base: term                              8
//!   8  format version                 2      80  base: index                             8
//!  10  flags                          2      88  last entry before: term                 8
//!  12  checksum of the sector,        4      96  last entry before: index, 0: none       8
//!      taken with this field as 0           104  hard state: term                        8
//!  16  segment number = generation    8     112  hard state: vote                        8
//!  24  cluster                        8     120  hard state: commit                      8
//!  32  node                           8     128  zeros                                 384
//!  40  number of the first batch      8
//!  48  synced through batch number    8
//!  56  chain before the first batch   4
//!  60  zeros                          4
//!  64  size of the file, 0: unknown   8
//! ```
//! Flag 1: `vote` was cast. Flag 2: the file was recycled. Flag 4: the log restarts here after a snapshot
//! whose last entry is "base": older segments are void. "Base" is the entry before the first one that the log
//! can still read, and "last entry before" the log's last entry at the start of the segment; the two differ
//! while an older segment exists. Magic, version and checksum keep their position in every later version.
//! A file keeps its size for as long as it is the newest segment.
//!
//! # Batch
//! ```text
//!   0  magic "RKVB"                   4      40  chain                                   4
//!   4  checksum of this header's      4      44  flags (1: vote was cast)                4
//!      bytes 8..80                           48  hard state: term                        8
//!   8  segment number = generation    8      56  hard state: vote                        8
//!  16  batch number                   8      64  hard state: commit                      8
//!  24  synced through batch number    8      72  announced snapshot: index, 0: none      8
//!  32  length of the body, bytes      4      80  body: the records in order,
//!  36  number of records              4          zeros up to the end of the block
//! ```
//! The next batch begins at the next multiple of 512 after the body. Batches are numbered from 1 without gaps
//! over all segments. `chain` is the checksum of the header's bytes 8..40 and 44..80 and of the body, with
//! the chain of the previous batch as its start value: so a batch is only valid at one position of one log.
//! The header has a checksum of its own, so that recovery can read headers after a damaged batch.
//!
//! "Synced through" is the last batch known to be durable when the header was written. It proves that this
//! batch was not a torn write (R41). A batch without records is a **mark**: it proves the previous batch when
//! no other one follows. A mark can also announce a snapshot, before the state is replaced by it (R98).
//!
//! # Record: 8 bytes, fields that differ from the previous record of the batch, payload
//! ```text
//!   0  record version, 2              1     term, index          16  flag 1: not that term, or not the next index
//!   1  kind                           1     log time, us          8  flag 2: not that log time
//!   2  flags                          1     session, sequence,       flag 4: a write of a session
//!   3  zero                           1     first unacknowledged 24
//!   4  length of the whole            4     payload, raw
//! ```
//! Session 0 means no session: "sequence" is then the time of day recorded by the entry
//! (`store/records/wall_clock.rs`). The first record of a batch contains all fields.
//! Other flags are reserved for a group, a principal and its authorisation revision.
//!
//! Kinds: 1 no-op, 2 command, 3 configuration, 4 truncation. A truncation removes every entry after (term,
//! index), which is the last remaining one. Nothing is truncated by overwriting: within a generation each
//! byte is written once.
//!
//! # Limits
//! * The last batch before a crash is only proven by the mark that follows within 500 ms. Damage to it within
//!   those 500 ms looks like a torn write. A batch with only a commit index gets no mark.
//! * The log does not detect that its oldest segment files were deleted: the first remaining header
//!   determines the base, and the caller compares it with the applied state (R46).
//! * The log is neither encrypted nor authenticated: checksums detect accidents, not attacks.

use raftkv_protocol::{ClusterId, NodeId};
use raftkv_raft::simulation::mutant;
use raftkv_raft::{EntryId, HardState, Index, Term};

use super::LogOwner;

/// Alignment of batches in bytes, the smallest block size of any disk.
pub(super) const SECTOR_BYTES: u64 = 512;
/// Largest physical block of common disks in bytes, which a power failure can destroy as a whole.
pub const BLOCK_BYTES: u64 = 4096;
/// Format version that this program writes, and the newest one it reads.
pub(super) const FORMAT_VERSION: u16 = 1;

pub(super) const SEGMENT_HEADER_BYTES: usize = 512;
pub(super) const BATCH_HEADER_BYTES: usize = 80;

const _: () = assert!(SEGMENT_HEADER_BYTES as u64 == SECTOR_BYTES);
// The space after whole sectors in a block suffices for a batch without records.
const _: () = assert!(BATCH_HEADER_BYTES as u64 <= SECTOR_BYTES);

const SEGMENT_MAGIC: &[u8; 8] = b"raftkvSG";
const BATCH_MAGIC: &[u8; 4] = b"RKVB";
const FLAG_VOTED: u32 = 1;
const FLAG_RECYCLED: u32 = 2;
const FLAG_BEGINS_ANEW: u32 = 4;

/// Rounds up to the start of the next batch.
fn to_sectors(bytes: u64) -> u64 {
    bytes.next_multiple_of(SECTOR_BYTES)
}

pub(super) fn put_u16(bytes: &mut [u8], at: usize, value: u16) {
    bytes[at..at + 2].copy_from_slice(&value.to_le_bytes());
}

pub(super) fn put_u32(bytes: &mut [u8], at: usize, value: u32) {
    bytes[at..at + 4].copy_from_slice(&value.to_le_bytes());
}

pub(super) fn put_u64(bytes: &mut [u8], at: usize, value: u64) {
    bytes[at..at + 8].copy_from_slice(&value.to_le_bytes());
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N]
        .try_into()
        .expect("a slice of N bytes is an array of N bytes")
}

pub(super) fn get_u16(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(array(bytes, at))
}

pub(super) fn get_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array(bytes, at))
}

pub(super) fn get_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array(bytes, at))
}

/// Previous use of a segment's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The file was new: zeros follow the last batch.
    ZeroFilled,
    /// The file was recycled: old data follows the last batch.
    Recycled,
}

/// Header of a segment, its first sector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) number: u64,
    pub(super) owner: LogOwner,
    pub(super) origin: Origin,
    /// Size of the file when it became a segment; 0: unknown.
    pub(super) file_bytes: u64,
    pub(super) first_batch: u64,
    pub(super) synced_through: u64,
    pub(super) chain: u32,
    pub(super) base: EntryId,
    pub(super) last_before: Option<EntryId>,
    pub(super) hard_state: HardState,
    pub(super) follows: Follows,
}

/// Relation of a segment to the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Follows {
    /// The segment continues the log.
    Former,
    /// The previous segments are void, because a snapshot has replaced their entries.
    Nothing,
}

/// Errors of a segment's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BadHeader {
    Damaged(&'static str),
    NewerFormat(u16),
}

impl SegmentHeader {
    /// Has the newest segment lost its end, if its file has this length?
    pub(super) fn is_cut_to(&self, length: u64) -> bool {
        length < self.file_bytes && !mutant("cut_log_file_accepted")
    }

    pub(super) fn encode(&self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        bytes[..8].copy_from_slice(SEGMENT_MAGIC);
        put_u16(&mut bytes, 8, FORMAT_VERSION);
        let recycled = match self.origin {
            Origin::ZeroFilled => 0,
            Origin::Recycled => FLAG_RECYCLED,
        };
        let anew = match self.follows {
            Follows::Former => 0,
            Follows::Nothing => FLAG_BEGINS_ANEW,
        };
        put_u16(
            &mut bytes,
            10,
            (vote_flag(&self.hard_state) | recycled | anew) as u16,
        );
        put_u64(&mut bytes, 16, self.number);
        put_u64(&mut bytes, 24, self.owner.cluster.0);
        put_u64(&mut bytes, 32, self.owner.node.0);
        put_u64(&mut bytes, 40, self.first_batch);
        put_u64(&mut bytes, 48, self.synced_through);
        put_u32(&mut bytes, 56, self.chain);
        put_u64(&mut bytes, 64, self.file_bytes);
        put_u64(&mut bytes, 72, self.base.term.0);
        put_u64(&mut bytes, 80, self.base.index.get());
        if let Some(last) = self.last_before {
            put_u64(&mut bytes, 88, last.term.0);
            put_u64(&mut bytes, 96, last.index.get());
        }
        put_hard_state(&mut bytes[104..128], &self.hard_state);
        let checksum = crc32c::crc32c(&bytes);
        put_u32(&mut bytes, 12, checksum);
        bytes
    }

    pub(super) fn decode(bytes: &[u8; SEGMENT_HEADER_BYTES]) -> Result<SegmentHeader, BadHeader> {
        if &bytes[..8] != SEGMENT_MAGIC {
            return Err(BadHeader::Damaged("the magic bytes of a segment are missing"));
        }
        let mut unsigned = *bytes;
        put_u32(&mut unsigned, 12, 0);
        if crc32c::crc32c(&unsigned) != get_u32(bytes, 12) {
            return Err(BadHeader::Damaged(
                "the checksum of the segment's header is wrong",
            ));
        }
        let version = get_u16(bytes, 8);
        if version != FORMAT_VERSION {
            return Err(BadHeader::NewerFormat(version));
        }
        Self::decode_fields(bytes).ok_or(BadHeader::Damaged("the segment's header contains an index 0"))
    }

    fn decode_fields(bytes: &[u8]) -> Option<SegmentHeader> {
        let flags = u32::from(get_u16(bytes, 10));
        Some(SegmentHeader {
            number: get_u64(bytes, 16),
            owner: LogOwner {
                cluster: ClusterId(get_u64(bytes, 24)),
                node: NodeId(get_u64(bytes, 32)),
            },
            origin: if flags & FLAG_RECYCLED == 0 {
                Origin::ZeroFilled
            } else {
                Origin::Recycled
            },
            file_bytes: get_u64(bytes, 64),
            first_batch: get_u64(bytes, 40),
            synced_through: get_u64(bytes, 48),
            chain: get_u32(bytes, 56),
            base: get_entry_id(bytes, 72)?,
            last_before: get_entry_id(bytes, 88),
            hard_state: get_hard_state(&bytes[104..128], flags)?,
            follows: if flags & FLAG_BEGINS_ANEW == 0 {
                Follows::Former
            } else {
                Follows::Nothing
            },
        })
    }
}

/// Header of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchHeader {
    pub(super) segment: u64,
    pub(super) number: u64,
    pub(super) synced_through: u64,
    pub(super) body_bytes: u32,
    pub(super) records: u32,
    pub(super) chain: u32,
    pub(super) hard_state: HardState,
    /// Last index of the snapshot that is about to replace the state.
    pub(super) announced: Option<Index>,
}

impl BatchHeader {
    /// Writes the header before the body of `batch`, with the chain that follows from `chain_before`, and
    /// returns that chain. `self.chain` is ignored.
    pub(super) fn seal(&self, batch: &mut [u8], chain_before: u32) -> u32 {
        let (header, body) = batch.split_at_mut(BATCH_HEADER_BYTES);
        header.fill(0);
        header[..4].copy_from_slice(BATCH_MAGIC);
        put_u64(header, 8, self.segment);
        put_u64(header, 16, self.number);
        put_u64(header, 24, self.synced_through);
        put_u32(header, 32, self.body_bytes);
        put_u32(header, 36, self.records);
        put_u32(header, 44, vote_flag(&self.hard_state));
        put_hard_state(&mut header[48..72], &self.hard_state);
        put_u64(header, 72, self.announced.map_or(0, Index::get));
        let chain = chain(header, &body[..self.body_bytes as usize], chain_before);
        put_u32(header, 40, chain);
        let checksum = crc32c::crc32c(&header[8..]);
        put_u32(header, 4, checksum);
        chain
    }

    /// Decodes the header at the start of `bytes`; `None` without a valid checksum.
    pub(super) fn decode(bytes: &[u8]) -> Option<BatchHeader> {
        let header = bytes.get(..BATCH_HEADER_BYTES)?;
        if &header[..4] != BATCH_MAGIC || crc32c::crc32c(&header[8..]) != get_u32(header, 4) {
            return None;
        }
        Some(BatchHeader {
            segment: get_u64(header, 8),
            number: get_u64(header, 16),
            synced_through: get_u64(header, 24),
            body_bytes: get_u32(header, 32),
            records: get_u32(header, 36),
            chain: get_u32(header, 40),
            hard_state: get_hard_state(&header[48..72], get_u32(header, 44))?,
            announced: Index::new(get_u64(header, 72)),
        })
    }

    /// Size of header and body in bytes, up to the start of the next batch.
    pub(super) fn batch_bytes(&self) -> u64 {
        to_sectors(BATCH_HEADER_BYTES as u64 + u64::from(self.body_bytes))
    }

    /// Is `batch` (header, body and perhaps more) valid after a batch with this chain?
    pub(super) fn is_intact(&self, batch: &[u8], chain_before: u32) -> bool {
        let body = batch.get(BATCH_HEADER_BYTES..BATCH_HEADER_BYTES + self.body_bytes as usize);
        body.is_some_and(|body| chain(batch, body, chain_before) == self.chain)
    }
}

fn chain(header: &[u8], body: &[u8], chain_before: u32) -> u32 {
    let chained = crc32c::crc32c_append(chain_before, &header[8..40]);
    let chained = crc32c::crc32c_append(chained, &header[44..BATCH_HEADER_BYTES]);
    crc32c::crc32c_append(chained, body)
}

fn vote_flag(hard_state: &HardState) -> u32 {
    if hard_state.vote.is_some() { FLAG_VOTED } else { 0 }
}

fn put_hard_state(bytes: &mut [u8], hard_state: &HardState) {
    put_u64(bytes, 0, hard_state.term.0);
    put_u64(bytes, 8, hard_state.vote.map_or(0, |vote| vote.0));
    put_u64(bytes, 16, hard_state.commit.get());
}

fn get_hard_state(bytes: &[u8], flags: u32) -> Option<HardState> {
    let vote = raftkv_raft::NodeId(get_u64(bytes, 8));
    Some(HardState {
        term: Term(get_u64(bytes, 0)),
        vote: (flags & FLAG_VOTED != 0).then_some(vote),
        commit: Index::new(get_u64(bytes, 16))?,
    })
}

pub(super) fn get_entry_id(bytes: &[u8], at: usize) -> Option<EntryId> {
    Some(EntryId {
        term: Term(get_u64(bytes, at)),
        index: Index::new(get_u64(bytes, at + 8))?,
    })
}
