//! The rows of a backup that contain its keys and its revision. They are those of the server's LSM store, which
//! describes them in `record.rs`, `values/` and `checkpoint.rs`. All other rows are opaque here.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};

/// Key space of records.
pub const RECORDS: u8 = 1;
/// Key space of the rows that describe large values.
pub const VALUE_LISTS: u8 = 253;
/// Key space of large values.
pub const VALUES: u8 = 254;

/// Key of the checkpoint.
pub const METADATA_ROW: &[u8] = &[3];
/// Key of the row with the number of the next large value.
pub const PROGRESS_ROW: &[u8] = &[VALUE_LISTS, 0];
/// First bytes of the key of a list of replaced values.
pub const REPLACED: [u8; 2] = [VALUE_LISTS, 1];

/// First byte of an encoded record. The second one has the flags.
pub const RECORD_VERSION: u8 = 1;
/// The record has a deadline.
pub const FLAG_DEADLINE: u8 = 1;
/// The creation revision and the version are relative to an older record. No backup has such a record.
pub const FLAG_OVER: u8 = 2;
/// The record is a tombstone. No backup has such a record.
pub const FLAG_DELETED: u8 = 4;
/// The record has a lease.
pub const FLAG_LEASE: u8 = 8;
/// The record has a reference in the place of its value.
pub const FLAG_APART: u8 = 16;
/// The value is compressed. No backup has such a record.
pub const FLAG_COMPRESSED: u8 = 32;

/// The meaning of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Row {
    /// The record of a key. With [`FLAG_APART`] it comes again as a [`Row::LargeRecord`].
    Record {
        /// The key.
        key: Bytes,
        /// The encoded record.
        record: Bytes,
    },
    /// The record of a key, with its large value.
    LargeRecord {
        /// The key.
        key: Bytes,
        /// The encoded record.
        record: Bytes,
    },
    /// The encoded checkpoint.
    Metadata(Bytes),
    /// A row that is no part of the state: a replaced value, or a description of large values.
    Unneeded,
    /// Any other row, with its value.
    Table(Bytes),
}

/// Reader of the rows of one backup, in their order.
#[derive(Debug, Default)]
pub struct RowReader {
    /// Numbers of the large values that only history needs, as a sparse bitmap.
    replaced: BTreeMap<u64, u64>,
}

impl RowReader {
    /// Reads the next row. The result has slices of it.
    ///
    /// # Errors
    /// The reason, if the row is invalid.
    pub fn read(&mut self, key: &Bytes, mut value: Bytes) -> Result<Row, &'static str> {
        Ok(match &key[..] {
            [RECORDS, ..] => Row::Record {
                key: key.slice(1..),
                record: value,
            },
            METADATA_ROW => Row::Metadata(value),
            PROGRESS_ROW => Row::Unneeded,
            key if key.starts_with(&REPLACED) => {
                self.note_replaced(&value)?;
                Row::Unneeded
            }
            [VALUES, number @ ..] if self.is_replaced(number) => Row::Unneeded,
            [VALUES, ..] => {
                let length = value.try_get_u32_le().ok().map(|length| length as usize);
                let length = length.filter(|length| *length <= value.len());
                Row::LargeRecord {
                    key: value.split_to(length.ok_or("the row of a value is truncated")?),
                    record: value,
                }
            }
            _ => Row::Table(value),
        })
    }

    fn note_replaced(&mut self, mut list: &[u8]) -> Result<(), &'static str> {
        if !list.len().is_multiple_of(16) {
            return Err("a list of replaced values cannot be decoded");
        }
        while !list.is_empty() {
            let (_revision, number) = (list.get_u64_le(), list.get_u64_le());
            *self.replaced.entry(number / 64).or_default() |= 1 << (number % 64);
        }
        Ok(())
    }

    fn is_replaced(&self, number: &[u8]) -> bool {
        number.try_into().map(u64::from_be_bytes).is_ok_and(|number| {
            let bits = self.replaced.get(&(number / 64));
            bits.is_some_and(|bits| bits & 1 << (number % 64) != 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(reader: &mut RowReader, key: &[u8], value: &[u8]) -> Result<Row, &'static str> {
        reader.read(&Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))
    }

    #[test]
    fn the_key_decides_the_kind_of_a_row() {
        let (key, record) = (Bytes::from("k"), Bytes::from("v"));
        for (row, expected) in [
            (&b"\x01k"[..], Row::Record { key, record }),
            (&[3], Row::Metadata("v".into())),
            (&[253, 0], Row::Unneeded),
            (&[3, 0], Row::Table("v".into())),
            (&[4, 1], Row::Table("v".into())),
            (&[253, 2], Row::Table("v".into())),
        ] {
            assert_eq!(
                read(&mut RowReader::default(), row, b"v"),
                Ok(expected),
                "{row:?}"
            );
        }
    }

    #[test]
    fn only_the_listed_values_are_left_out() {
        let mut reader = RowReader::default();
        // Each entry is a revision and the number of a value.
        for list in [[7, 0, 7, 63], [8, 65, 9, u64::MAX]] {
            let list = list.map(u64::to_le_bytes);
            assert_eq!(
                read(&mut reader, &[253, 1, 9], list.as_flattened()),
                Ok(Row::Unneeded)
            );
        }
        for number in (0..200).chain([u64::MAX]) {
            let (key, record) = (Bytes::from("k"), Bytes::from("record"));
            let expected = match number {
                0 | 63 | 65 | u64::MAX => Row::Unneeded,
                _ => Row::LargeRecord { key, record },
            };
            let row = [&[254][..], &number.to_be_bytes()].concat();
            assert_eq!(
                read(&mut reader, &row, b"\x01\0\0\0krecord"),
                Ok(expected),
                "{number}"
            );
        }
    }

    #[test]
    fn a_truncated_list_or_value_is_refused() {
        let mut reader = RowReader::default();
        for length in [1, 8, 24] {
            let read = read(&mut reader, &[253, 1], &vec![0; length]);
            assert_eq!(read, Err("a list of replaced values cannot be decoded"));
        }
        for value in [&b"\0\0\0"[..], b"\x02\0\0\0k"] {
            let read = read(&mut reader, &[254; 9], value);
            assert_eq!(read, Err("the row of a value is truncated"));
        }
    }
}
