//! Reads the keys and the revision of a backup. The server defines the rows in `store/record.rs`, `store/values/`
//! and `store/flush_metadata.rs`; all other rows are opaque here.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};

use super::part::{Content, Position, decode, take_row};
use crate::archive::StateRecord;
use crate::{LeaseId, Record, Revision};

/// Key spaces of the rows.
const RECORDS: u8 = 1;
const METADATA: u8 = 3;
const VALUE_LISTS: u8 = 253;
const VALUES: u8 = 254;
/// Second byte of the key of a list of replaced values.
const REPLACED: u8 = 1;

const RECORD_VERSION: u8 = 1;
const FLAG_DEADLINE: u8 = 1;
const FLAG_LEASE: u8 = 8;
const FLAG_APART: u8 = 16;

/// Reader of the parts of a backup. It checks their checksums and their order.
#[derive(Debug)]
pub struct RecordReader {
    expected: Position,
    last_row: Vec<u8>,
    revision: Option<Revision>,
    /// Numbers of the large values that only history needs, as a sparse bitmap.
    replaced: BTreeMap<u64, u64>,
    /// Number of records that refer to a large value, and of those values.
    references: u64,
    large_values: u64,
}

impl Default for RecordReader {
    fn default() -> RecordReader {
        RecordReader {
            expected: Position::START,
            last_row: Vec::new(),
            revision: None,
            replaced: BTreeMap::new(),
            references: 0,
            large_values: 0,
        }
    }
}

impl RecordReader {
    /// Reads the next part, and returns its records as slices of it. Records with large values follow all others, in
    /// no particular order.
    ///
    /// # Errors
    /// The reason, if the part is damaged or not the next one.
    pub fn read(&mut self, part: Bytes) -> Result<Vec<StateRecord>, &'static str> {
        let (head, mut body) = decode(part).ok_or("a part is damaged")?;
        if head.position != self.expected {
            return Err("a part is missing");
        }
        self.expected = head.next;
        let mut records = Vec::new();
        while head.content == Content::Rows && !body.is_empty() {
            let (key, value) = take_row(&mut body).ok_or("a row is truncated")?;
            if key[..] <= self.last_row[..] {
                return Err("the rows are not in order");
            }
            key[..].clone_into(&mut self.last_row);
            records.extend(self.row(&key, value).ok_or("a row is invalid")?);
        }
        Ok(records)
    }

    /// Returns the record in a row, if it has one; `None` if the row is invalid.
    fn row(&mut self, key: &Bytes, mut value: Bytes) -> Option<Option<StateRecord>> {
        match key[..] {
            [RECORDS, ..] if value.get(1)? & FLAG_APART != 0 => self.references += 1,
            [RECORDS, ..] => return record(key.slice(1..), value).map(Some),
            [METADATA] => self.revision = Some(revision_in(&value)?),
            [VALUE_LISTS, REPLACED, ..] => {
                while !value.is_empty() {
                    let (_revision, number) = (value.try_get_u64_le().ok()?, value.try_get_u64_le().ok()?);
                    *self.replaced.entry(number / 64).or_default() |= 1 << (number % 64);
                }
            }
            [VALUES, ref number @ ..] => {
                let number = u64::from_be_bytes(number.try_into().ok()?);
                let replaced = self.replaced.get(&(number / 64));
                if replaced.is_none_or(|bits| bits & 1 << (number % 64) == 0) {
                    self.large_values += 1;
                    let length = value.try_get_u32_le().ok()? as usize;
                    let key = (length <= value.len()).then(|| value.split_to(length))?;
                    return record(key, value).map(Some);
                }
            }
            _ => {}
        }
        Some(None)
    }

    /// Returns whether more rows follow. The parts after them contain only history.
    #[must_use]
    pub fn has_more_rows(&self) -> bool {
        matches!(self.expected, Position::Rows { .. })
    }

    /// Returns whether the last part was read.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.expected == Position::End
    }

    /// The revision of the state. It is known when all rows were read.
    ///
    /// # Errors
    /// If the rows so far are not a complete state.
    pub fn revision(&self) -> Result<Revision, &'static str> {
        if self.references != self.large_values {
            return Err("its large values do not match its records");
        }
        self.revision.ok_or("it has no metadata")
    }
}

fn record(key: Bytes, mut row: Bytes) -> Option<StateRecord> {
    let (version, flags) = (row.try_get_u8().ok()?, row.try_get_u8().ok()?);
    if version != RECORD_VERSION || flags & !(FLAG_DEADLINE | FLAG_LEASE) != 0 {
        return None;
    }
    let mut number = || row.try_get_u64_le().ok();
    let (mod_revision, create_revision, version) = (Revision(number()?), Revision(number()?), number()?);
    let mut optional = |flag: u8| match flags & flag {
        0 => Some(None),
        _ => number().map(Some),
    };
    let (deadline_us, lease) = (optional(FLAG_DEADLINE)?, optional(FLAG_LEASE)?.map(LeaseId));
    let record = Record {
        value: row,
        create_revision,
        mod_revision,
        version,
        lease,
    };
    Some(StateRecord {
        key,
        record,
        deadline_us,
    })
}

/// Every version of the metadata begins with its format, the memtable, a term, an index and the revision.
fn revision_in(metadata: &[u8]) -> Option<Revision> {
    let ((_, _, revision), _) = postcard::take_from_bytes::<(u8, [u64; 3], Revision)>(metadata).ok()?;
    Some(revision)
}
