//! Reads the keys and the revision of a backup.

use bytes::{Buf, Bytes};

use super::part::{Content, Position, decode, take_row};
use super::rows::{FLAG_APART, FLAG_DEADLINE, FLAG_LEASE, RECORD_VERSION, Row, RowReader, VALUES};
use crate::archive::StateRecord;
use crate::{LeaseId, Record, Revision};

/// Reader of the parts of a backup. It checks their checksums and their order.
#[derive(Debug)]
pub struct RecordReader {
    expected: Position,
    last_row: Vec<u8>,
    revision: Option<Revision>,
    log_time_us: Option<u64>,
    rows: RowReader,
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
            log_time_us: None,
            rows: RowReader::default(),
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
    fn row(&mut self, key: &Bytes, value: Bytes) -> Option<Option<StateRecord>> {
        if matches!(&key[..], [VALUES, number @ ..] if number.len() != 8) {
            return None;
        }
        match self.rows.read(key, value).ok()? {
            Row::Record { record: row, .. } if row.get(1)? & FLAG_APART != 0 => self.references += 1,
            Row::Record { key, record: row } => return record(key, row).map(Some),
            Row::LargeRecord { key, record: row } => {
                self.large_values += 1;
                return record(key, row).map(Some);
            }
            Row::Metadata(metadata) => {
                let (revision, log_time_us) = moment_in(&metadata)?;
                (self.revision, self.log_time_us) = (Some(revision), log_time_us);
            }
            Row::Unneeded | Row::Table(_) => {}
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

    /// The clock to which the deadlines of the records refer, in microseconds. It is known when all rows were read.
    ///
    /// # Errors
    /// If the rows so far lack it.
    pub fn log_time_us(&self) -> Result<u64, &'static str> {
        self.log_time_us.ok_or("its metadata has no time")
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

/// Every version of the metadata begins with its format, the memtable, a term, an index and the revision. The log time follows.
fn moment_in(metadata: &[u8]) -> Option<(Revision, Option<u64>)> {
    let ((_, _, revision), rest) = postcard::take_from_bytes::<(u8, [u64; 3], Revision)>(metadata).ok()?;
    Some((revision, postcard::from_bytes(rest).ok()))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::super::part::{Head, encode, put_row};
    use super::*;

    type Rows<'a> = &'a [(&'a [u8], &'a [u8])];

    /// Checkpoint with revision 9.
    const METADATA: (&[u8], &[u8]) = (&[3], &[1, 1, 1, 1, 9, 0]);

    fn part(position: Position, rows: Rows<'_>) -> Bytes {
        let mut body = BytesMut::new();
        for (key, value) in rows {
            put_row(&mut body, key, value);
        }
        let head = Head {
            position,
            next: Position::End,
            content: Content::Rows,
        };
        encode(&head, &body)
    }

    fn read(rows: Rows<'_>) -> Result<(Vec<StateRecord>, Revision), &'static str> {
        let mut reader = RecordReader::default();
        assert!(reader.has_more_rows());
        let records = reader.read(part(Position::START, rows))?;
        assert!(reader.is_complete() && !reader.has_more_rows());
        Ok((records, reader.revision()?))
    }

    /// A record from the revisions 2 and 5 with version 3, and the numbers that its flags announce.
    fn encoded(flags: u8, numbers: &[u64], value: &str) -> Vec<u8> {
        let numbers = [5, 2, 3]
            .iter()
            .chain(numbers)
            .flat_map(|number| number.to_le_bytes());
        [1, flags]
            .into_iter()
            .chain(numbers)
            .chain(value.bytes())
            .collect()
    }

    fn expected(
        key: &'static str,
        value: &'static str,
        deadline_us: Option<u64>,
        lease: Option<u64>,
    ) -> StateRecord {
        let record = Record {
            value: value.into(),
            create_revision: Revision(2),
            mod_revision: Revision(5),
            version: 3,
            lease: lease.map(LeaseId),
        };
        StateRecord {
            key: key.into(),
            record,
            deadline_us,
        }
    }

    #[test]
    fn records_with_large_values_come_last_and_without_the_replaced_ones() {
        let large = |value| [&b"\x01\0\0\0a"[..], &encoded(0, &[], value)].concat();
        let read = read(&[
            (b"\x01a", &encoded(16, &[1], "size")),
            (b"\x01b", &encoded(1, &[70], "expires")),
            (b"\x01c", &encoded(8, &[80], "")),
            METADATA,
            (b"\x04", b"a lease"),
            (&[253, 1], [5, 0].map(u64::to_le_bytes).as_flattened()),
            (&[253, 2], b"unknown"),
            (&[254, 0, 0, 0, 0, 0, 0, 0, 0], &large("old")),
            (&[254, 0, 0, 0, 0, 0, 0, 0, 1], &large("new")),
        ]);
        let records = vec![
            expected("b", "expires", Some(70), None),
            expected("c", "", None, Some(80)),
            expected("a", "new", None, None),
        ];
        assert_eq!(read, Ok((records, Revision(9))));
    }

    #[test]
    fn an_invalid_row_is_refused() {
        let whole = encoded(1, &[70], "");
        let flagged = [2, 4, 32, 64, 128].map(|flag| encoded(flag, &[], ""));
        let newer = [&[2], &whole[1..]].concat();
        let truncated = (0..whole.len()).map(|length| &whole[..length]);
        for record in truncated.chain(flagged.iter().chain([&newer]).map(Vec::as_slice)) {
            assert_eq!(read(&[(b"\x01a", record)]), Err("a row is invalid"), "{record:?}");
        }
        let large = [&[0; 4][..], &whole].concat();
        for row in [(&[3][..], &[1][..]), (&[253, 1], &[0]), (&[254, 0], &large)] {
            assert_eq!(read(&[row]), Err("a row is invalid"), "{row:?}");
        }
    }

    #[test]
    fn an_incomplete_state_is_refused() {
        assert_eq!(read(&[]), Err("it has no metadata"));
        assert_eq!(read(&[METADATA, METADATA]), Err("the rows are not in order"));
        assert_eq!(
            read(&[(b"\x01a", &encoded(16, &[1], "size")), METADATA]),
            Err("its large values do not match its records")
        );
        let later = part(Position::Rows { after: vec![1] }, &[METADATA]);
        assert_eq!(
            RecordReader::default().read(later.clone()),
            Err("a part is missing")
        );
        assert_eq!(
            RecordReader::default().read(later.slice(1..)),
            Err("a part is damaged")
        );
    }
}
