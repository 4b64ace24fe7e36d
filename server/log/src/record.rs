//! Records in a batch: entries and truncations. `format.rs` describes their layout.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_raft::{Entry, EntryId, EntryKind, Stamp};

use super::format::{get_entry_id, get_u32, get_u64, put_u32, put_u64};
use crate::disk::AlignedBuffer;
use crate::membership::Membership;

/// Version of records.
const RECORD_VERSION: u8 = 2;

const NOOP: u8 = 1;
const COMMAND: u8 = 2;
const CONFIGURATION: u8 = 3;
const TRUNCATION: u8 = 4;

const FIXED_BYTES: usize = 8;
/// Maximum size of a record without its payload, in bytes.
const MAX_HEADER_BYTES: usize = FIXED_BYTES + 16 + 8 + 24;

const FLAG_ID: u8 = 1;
const FLAG_LOG_TIME: u8 = 2;
const FLAG_SESSION: u8 = 4;

/// Maximum size of an entry's record, in bytes.
pub(super) fn max_entry_bytes(entry: &Entry) -> usize {
    MAX_HEADER_BYTES + entry.payload.len()
}

/// Maximum size of a truncation's record, in bytes.
pub(super) const MAX_TRUNCATION_BYTES: usize = MAX_HEADER_BYTES;

/// Fields of the previous record in the batch, which the next one need not repeat.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Context {
    id: Option<EntryId>,
    log_time_us: u64,
}

impl Context {
    fn is_followed_by(&self, id: EntryId) -> bool {
        self.next_id() == Some(id)
    }

    fn next_id(&self) -> Option<EntryId> {
        self.id.map(|id| EntryId {
            term: id.term,
            index: id.index.next(),
        })
    }
}

/// Appends an entry's record.
///
/// # Panics
/// When the record has 4 GiB or more; the caller has checked the total length before.
pub(super) fn put_entry(buffer: &mut AlignedBuffer, entry: &Entry, context: &mut Context) {
    let kind = match entry.kind {
        EntryKind::Noop => NOOP,
        EntryKind::Command => COMMAND,
        EntryKind::Configuration => CONFIGURATION,
    };
    put_header(buffer, kind, entry.id, &entry.stamp, entry.payload.len(), context);
    buffer.extend_from_slice(&entry.payload);
}

/// Appends a truncation's record.
pub(super) fn put_truncation(buffer: &mut AlignedBuffer, last_left: EntryId, context: &mut Context) {
    put_header(buffer, TRUNCATION, last_left, &Stamp::default(), 0, context);
}

fn put_header(
    buffer: &mut AlignedBuffer,
    kind: u8,
    id: EntryId,
    stamp: &Stamp,
    payload_bytes: usize,
    context: &mut Context,
) {
    let mut header = [0; MAX_HEADER_BYTES];
    let (mut flags, mut end) = (0, FIXED_BYTES);
    let mut put = |flag, fields: &[u64]| {
        flags |= flag;
        for field in fields {
            put_u64(&mut header, end, *field);
            end += 8;
        }
    };
    if !context.is_followed_by(id) {
        put(FLAG_ID, &[id.term.0, id.index.get()]);
    }
    if context.log_time_us != stamp.log_time_us {
        put(FLAG_LOG_TIME, &[stamp.log_time_us]);
    }
    let session = [stamp.session, stamp.sequence, stamp.first_unacknowledged];
    if session != [0; 3] {
        put(FLAG_SESSION, &session);
    }
    header[..3].copy_from_slice(&[RECORD_VERSION, kind, flags]);
    let length = u32::try_from(end + payload_bytes).expect("the batch's length was checked");
    put_u32(&mut header, 4, length);
    buffer.extend_from_slice(&header[..end]);
    *context = Context {
        id: Some(id),
        log_time_us: stamp.log_time_us,
    };
}

/// A decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record {
    Entry(EntryRecord),
    /// Truncates every entry after this one.
    Truncation(EntryId),
}

/// An entry whose payload is given by its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EntryRecord {
    pub(super) id: EntryId,
    pub(super) kind: EntryKind,
    pub(super) stamp: Stamp,
    /// Position in the bytes from which the record was read.
    pub(super) payload: Range<usize>,
}

impl EntryRecord {
    /// Converts the record to an entry. Its payload is a slice of `bytes`, from which the record was read.
    pub(super) fn entry(&self, bytes: &Bytes) -> Result<Entry, String> {
        let payload = bytes.slice(self.payload.clone());
        let configuration = match self.kind {
            EntryKind::Configuration => {
                let membership = Membership::decode(&payload).map_err(|error| error.to_string())?;
                Some(Arc::new(membership.configuration()))
            }
            EntryKind::Noop | EntryKind::Command => None,
        };
        Ok(Entry {
            id: self.id,
            kind: self.kind,
            stamp: self.stamp,
            payload,
            configuration,
        })
    }
}

/// Iterator over the records of a body with a valid checksum.
pub(super) struct Records<'a> {
    bytes: &'a [u8],
    at: usize,
    left: u32,
    context: Context,
}

impl<'a> Records<'a> {
    /// Creates the iterator over the `count` records in `bytes[body]`.
    pub(super) fn new(bytes: &'a [u8], body: Range<usize>, count: u32) -> Records<'a> {
        Records {
            bytes: &bytes[..body.end],
            at: body.start,
            left: count,
            context: Context::default(),
        }
    }

    fn read(&mut self) -> Result<Record, String> {
        let rest = &self.bytes[self.at..];
        let fixed = rest.get(..FIXED_BYTES).ok_or("a record's header is truncated")?;
        let length = get_u32(fixed, 4) as usize;
        let record = rest
            .get(..length)
            .ok_or_else(|| format!("a record claims a length of {length} bytes"))?;
        let header = match fixed[0] {
            RECORD_VERSION => Header::read(record, self.context),
            other => Err(format!(
                "a record has version {other}, but only version {RECORD_VERSION} is known"
            )),
        }?;
        let payload = self.at + header.bytes..self.at + length;
        self.at = payload.end;
        self.context = Context {
            id: Some(header.id),
            log_time_us: header.stamp.log_time_us,
        };
        let kind = match fixed[1] {
            NOOP => EntryKind::Noop,
            COMMAND => EntryKind::Command,
            CONFIGURATION => EntryKind::Configuration,
            TRUNCATION => return Ok(Record::Truncation(header.id)),
            other => return Err(format!("a record has the unknown kind {other}")),
        };
        Ok(Record::Entry(EntryRecord {
            id: header.id,
            kind,
            stamp: header.stamp,
            payload,
        }))
    }
}

/// Header of a record.
struct Header {
    id: EntryId,
    stamp: Stamp,
    bytes: usize,
}

impl Header {
    fn read(record: &[u8], context: Context) -> Result<Header, String> {
        let flags = *record.get(2).ok_or("a record is shorter than its header")?;
        if flags & !(FLAG_ID | FLAG_LOG_TIME | FLAG_SESSION) != 0 {
            return Err(format!("a record has unknown flags {flags}"));
        }
        let mut end = FIXED_BYTES;
        let mut take = |flag, bytes| {
            let is_there = flags & flag != 0;
            let at = end;
            end += if is_there { bytes } else { 0 };
            is_there.then_some(at)
        };
        let (id, log_time, session) = (take(FLAG_ID, 16), take(FLAG_LOG_TIME, 8), take(FLAG_SESSION, 24));
        if record.len() < end {
            return Err("a record is shorter than its header".to_owned());
        }
        let id = match id {
            Some(at) => get_entry_id(record, at).ok_or("a record has index 0")?,
            None => context
                .next_id()
                .ok_or("the first record of a batch has no index")?,
        };
        let mut stamp = Stamp {
            log_time_us: log_time.map_or(context.log_time_us, |at| get_u64(record, at)),
            ..Stamp::default()
        };
        if let Some(at) = session {
            stamp.session = get_u64(record, at);
            stamp.sequence = get_u64(record, at + 8);
            stamp.first_unacknowledged = get_u64(record, at + 16);
        }
        Ok(Header {
            id,
            stamp,
            bytes: end,
        })
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record, String>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            return None;
        }
        self.left -= 1;
        Some(self.read())
    }
}

#[cfg(test)]
mod tests {
    use raftkv_raft::{Index, Term};

    use super::*;

    fn entry(term: u64, index: u64, stamp: Stamp) -> Entry {
        Entry {
            id: EntryId {
                term: Term(term),
                index: Index::new(index).unwrap(),
            },
            kind: EntryKind::Command,
            stamp,
            payload: Bytes::from_static(b"payload"),
            configuration: None,
        }
    }

    #[test]
    fn a_record_says_what_the_one_before_it_does_not() {
        let at = |log_time_us| Stamp {
            log_time_us,
            ..Stamp::default()
        };
        let session = Stamp {
            session: 4,
            sequence: 5,
            first_unacknowledged: 6,
            ..at(9)
        };
        let entries = [
            (entry(1, 7, at(9)), 8 + 16 + 8),
            (entry(1, 8, at(9)), 8),
            (entry(1, 9, session), 8 + 24),
            (entry(2, 10, at(9)), 8 + 16),
            (entry(2, 11, at(8)), 8 + 8),
        ];
        let (mut buffer, mut context) = (AlignedBuffer::default(), Context::default());
        for (entry, header_bytes) in &entries {
            let before = buffer.len();
            put_entry(&mut buffer, entry, &mut context);
            assert_eq!(buffer.len() - before, header_bytes + entry.payload.len());
        }
        let bytes = Bytes::copy_from_slice(&buffer);
        let read = Records::new(&bytes, 0..bytes.len(), 5).map(|record| match record.unwrap() {
            Record::Entry(record) => record.entry(&bytes).unwrap(),
            Record::Truncation(left) => panic!("nothing was cut after {left}"),
        });
        assert!(read.eq(entries.iter().map(|(entry, _)| entry.clone())));

        for at in 0..bytes.len() {
            let cut = Records::new(&bytes, 0..at, 5).find_map(Result::err);
            assert!(cut.is_some(), "{at} bytes are no five records");
            for changed in [0, 1, 0x7f, 0xff] {
                let mut bytes = bytes.to_vec();
                bytes[at] = changed;
                // Any result will do, without a panic or an endless loop.
                assert!(Records::new(&bytes, 0..bytes.len(), 5).count() <= 5);
            }
        }
    }
}
