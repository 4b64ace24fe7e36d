//! The records that an operation returns, selected from a scan in bounded memory.

use bytes::Bytes;
use raftkv_protocol::{ErrorCode, Failure, KeyValue, Query, Record, Shape, SortBy};

use super::source::{Source, Stop, outline_of};
use crate::records::record::LazyRecord;
use crate::rules::Rules;

/// Space in the answer of a transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    records: usize,
    /// Size of keys and values.
    bytes: usize,
}

impl Room {
    /// The space in an empty answer.
    pub(super) fn of(rules: &Rules) -> Room {
        Room {
            records: rules.max_answer_records,
            bytes: rules.max_answer_bytes,
        }
    }

    /// The refusal of a transaction whose answer needs more space.
    pub(super) fn exceeded(rules: &Rules) -> Failure {
        let Room { records, bytes } = Room::of(rules);
        // At version 1 the length of the message is replicated state, and no answer has that many records.
        let records = match rules.streams_ranges {
            true => format!(", or more than {records} records"),
            false => String::new(),
        };
        let message = format!(
            "the transaction would return more than {bytes} bytes of keys and values{records}; nothing was changed"
        );
        Failure::new(ErrorCode::TooLarge, message)
    }
}

/// A record that may become part of the answer.
struct Candidate {
    kv: KeyValue,
    /// The source of the value, if `kv` still lacks it.
    unread: Option<LazyRecord>,
}

impl Candidate {
    fn size_bytes(&self) -> usize {
        let unread = self.unread.as_ref().map_or(0, |record| record.value.len());
        self.kv.key.len() + self.kv.record.value.len() + unread
    }

    fn parts(&self) -> (&[u8], &Record) {
        (&self.kv.key, &self.kv.record)
    }
}

/// The first records in the order of a query, among those offered so far. It holds at most twice its room,
/// and one more record. It reads only the values of the result, unless they decide the order.
pub(super) struct Best<'q, S> {
    query: &'q Query,
    shape: Shape,
    limit: usize,
    room: Room,
    kvs: Vec<Candidate>,
    /// Size of the keys and values in `kvs`.
    bytes: usize,
    /// `kvs` begins with `limit` sorted records.
    is_full: bool,
    /// The selected records have exceeded the room.
    is_too_large: bool,
    source: &'q S,
}

impl<'q, S: Source> Best<'q, S> {
    pub(super) fn new(source: &'q S, query: &'q Query, shape: Shape, room: Room) -> Self {
        Best {
            query,
            shape,
            limit: match shape {
                Shape::CountOnly => 0,
                Shape::Records | Shape::KeysOnly => query.limit.map_or(usize::MAX, |limit| limit as usize),
            },
            room,
            kvs: Vec::new(),
            bytes: 0,
            is_full: false,
            is_too_large: false,
            source,
        }
    }

    pub(super) fn offer(&mut self, key: &[u8], stored: &LazyRecord) -> Result<(), Stop> {
        let mut record = outline_of(stored);
        if self.limit == 0 || self.is_too_large || !self.query.admits(&record) {
            return Ok(());
        }
        let has_values = self.shape == Shape::Records;
        let is_read = has_values && self.query.sort_by == SortBy::Value;
        if is_read {
            record.value = self.source.examine(key, stored)?;
        }
        let is_behind = |last: &Candidate| self.query.compare((key, &record), last.parts()).is_gt();
        if self.is_full && is_behind(&self.kvs[self.limit - 1]) {
            return Ok(());
        }
        let key = Bytes::copy_from_slice(key);
        let candidate = Candidate {
            kv: KeyValue { key, record },
            unread: (has_values && !is_read).then(|| S::keep(stored)),
        };
        self.bytes += candidate.size_bytes();
        if self.kvs.is_empty() {
            // Most operations name one key, and the first push would allocate room for four records.
            self.kvs.reserve_exact(1);
        }
        self.kvs.push(candidate);
        let max = self.limit.min(self.room.records + 1);
        if self.kvs.len() / 2 >= max || self.bytes / 2 > self.room.bytes {
            self.cut();
        }
        Ok(())
    }

    /// Drops the records beyond the limit, or all if the rest exceeds the room.
    fn cut(&mut self) {
        self.kvs.sort_by(|a, b| self.query.compare(a.parts(), b.parts()));
        self.kvs.truncate(self.limit);
        self.is_full = self.kvs.len() == self.limit;
        self.bytes = self.kvs.iter().map(Candidate::size_bytes).sum();
        if self.kvs.len() > self.room.records || self.bytes > self.room.bytes {
            (self.kvs, self.is_too_large) = (Vec::new(), true);
        }
    }

    /// Returns the records and the room that they leave; `None`: they exceed it.
    pub(super) fn finish(mut self) -> Result<Option<(Vec<KeyValue>, Room)>, Stop> {
        self.cut();
        if self.is_too_large {
            return Ok(None);
        }
        let left = Room {
            records: self.room.records - self.kvs.len(),
            bytes: self.room.bytes - self.bytes,
        };
        let mut kvs = Vec::with_capacity(self.kvs.len());
        for Candidate { mut kv, unread } in self.kvs {
            if let Some(record) = unread {
                kv.record.value = self.source.load(&kv.key, &record)?;
            }
            kvs.push(kv);
        }
        Ok(Some((kvs, left)))
    }
}
