//! Reads the state in a snapshot from its parts, without a new store.

use bytes::Bytes;
use raftkv_protocol::Revision;
use raftkv_protocol::backup_file::rows::{Row, RowReader};

use super::part::{Content, Position, decode, take_row};
use crate::records::reading::{damaged, record_of_row};
use crate::records::rows;
use crate::{Checkpoint, StoreError, Stored, Tables};

/// The rows of a snapshot that were read so far, except the records.
#[derive(Debug, Default)]
pub struct Contents {
    checkpoint: Option<Checkpoint>,
    tables: Tables,
    rows: RowReader,
    is_complete: bool,
}

impl Contents {
    /// Reads the next part, and returns its keys and records. Records with large values follow all others, in
    /// no particular order.
    ///
    /// # Errors
    /// If the part is damaged.
    pub fn read(&mut self, part: Bytes) -> Result<Vec<(Bytes, Stored)>, StoreError> {
        let rows = decode(part).filter(|(head, _)| head.content == Content::Rows);
        let (head, mut body) = rows.ok_or_else(|| damaged("a part of a snapshot is damaged"))?;
        self.is_complete = !matches!(head.next, Position::Rows { .. });
        let mut records = Vec::new();
        while !body.is_empty() {
            let row = take_row(&mut body).filter(|(key, _)| !key.is_empty());
            let (key, value) = row.ok_or_else(|| damaged("a row is truncated"))?;
            match self.rows.read(&key, value).map_err(damaged)? {
                Row::Record { key, record } => {
                    let stored = record_of_row(record)?.into_inline();
                    records.extend(stored.map(|stored| (key, stored)));
                }
                Row::LargeRecord { key, record } => {
                    let stored = record_of_row(record)?.into_inline();
                    records.push((
                        key,
                        stored.ok_or_else(|| damaged("the row of a value has no value"))?,
                    ));
                }
                Row::Metadata(value) => {
                    self.checkpoint = Some(Checkpoint::decode(&value).map_err(damaged)?);
                }
                Row::Unneeded => {}
                // The records have the same information.
                Row::Table(_) if matches!(key[0], rows::DEADLINES | rows::ATTACHED) => {}
                Row::Table(_) if matches!(key[0], rows::CACHED_RESPONSE_ORDER | rows::CACHED_RESPONSES) => {}
                Row::Table(value) => self.tables.restore(&key, &value)?,
            }
        }
        Ok(records)
    }

    /// The revision of the state; `None`: its row was not read yet.
    #[must_use]
    pub fn revision(&self) -> Option<Revision> {
        self.checkpoint.as_ref().map(|state| state.revision)
    }

    /// Returns whether the remaining parts contain only history.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// The numbers of the state, and its tables without deadlines and attached keys.
    ///
    /// # Errors
    /// If the snapshot has no checkpoint.
    pub fn finish(self) -> Result<(Checkpoint, Tables), StoreError> {
        let checkpoint = self
            .checkpoint
            .ok_or_else(|| damaged("a snapshot has no flush metadata"))?;
        Ok((checkpoint, self.tables))
    }
}
