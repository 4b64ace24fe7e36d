//! Keys, key ranges, and the ids of leases and sessions.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{ErrorCode, Failure, Limits, Record, Spans};

/// Lease id. Keys attached to a lease are deleted when it ends. Never 0. The etcd API shows the same 64 bits
/// as a signed number, and from cluster version 2 on, conditions of transactions compare them in that way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseId(pub u64);

impl LeaseId {
    /// First id that the store assigns if no node has drawn one. At cluster version 1, clients can choose only lower ones.
    pub const FIRST_OF_SERVER: LeaseId = LeaseId(1 << 62);
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl std::str::FromStr for LeaseId {
    type Err = std::num::ParseIntError;

    /// Parses the hexadecimal form written by `Display`.
    fn from_str(text: &str) -> Result<LeaseId, Self::Err> {
        u64::from_str_radix(text, 16).map(LeaseId)
    }
}

/// Client session id: drawn by a node, chosen by the opener, or else derived from the index of the log entry that
/// opened the session. Never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId(pub u64);

impl SessionId {
    /// Ids that can be chosen when a session is opened; ids assigned by the store are lower.
    pub const CHOSEN: std::ops::Range<u64> = 1 << 61..1 << 62;
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Session and sequence number of a write, which ensure that a retry is applied only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Once {
    /// The session.
    pub session: SessionId,
    /// Number of the write within the session, from 1. Writes can arrive in any order, less than
    /// [`SESSION_WINDOW`] apart.
    pub sequence: u64,
    /// First write whose answer the client may still need. Stored answers of earlier writes are deleted.
    pub first_unacknowledged: u64,
}

/// Size of the window of unacknowledged writes: sequence numbers are less than this above the first one.
pub const SESSION_WINDOW: u64 = 4096;

/// A key with its record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The key's record; its value is empty if only keys were requested.
    pub record: Record,
}

/// A range of keys, from `from` (inclusive) to `to` (exclusive).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeySpan {
    /// First key of the range; empty: start with the first stored key.
    pub from: Bytes,
    /// First key after the range; `None`: the range has no upper bound.
    pub to: Option<Bytes>,
}

impl KeySpan {
    /// Splits the range into the keys before `key` and the rest.
    #[must_use]
    pub fn cut_at(self, key: Bytes) -> (KeySpan, KeySpan) {
        let before = KeySpan {
            from: self.from,
            to: Some(key.clone()),
        };
        (
            before,
            KeySpan {
                from: key,
                to: self.to,
            },
        )
    }

    /// Merges overlapping and adjacent spans and sorts them, so that a range across two adjacent ones lies within
    /// one. Empty spans are left out.
    #[must_use]
    pub fn joined(spans: Vec<KeySpan>) -> Vec<KeySpan> {
        let union: Spans<Bytes> = spans.into_iter().map(|span| (span.from, span.to)).collect();
        union.into_iter().map(|(from, to)| KeySpan { from, to }).collect()
    }

    /// The range of all keys.
    #[must_use]
    pub fn all() -> KeySpan {
        KeySpan {
            from: Bytes::new(),
            to: None,
        }
    }

    /// The range that contains only `key`.
    #[must_use]
    pub fn one(key: &[u8]) -> KeySpan {
        KeySpan {
            from: Bytes::copy_from_slice(key),
            to: Some(key_after(key)),
        }
    }

    /// The range of all keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: &[u8]) -> KeySpan {
        KeySpan {
            from: Bytes::copy_from_slice(prefix),
            to: prefix_end(prefix).map(Bytes::from),
        }
    }

    /// Returns whether `key` is in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        &self.from[..] <= key && self.to.as_ref().is_none_or(|to| key < &to[..])
    }

    /// The single key that can be in the range, if there is only one.
    #[must_use]
    pub fn only_key(&self) -> Option<Bytes> {
        let to = self.to.as_ref()?;
        (to.strip_prefix(&self.from[..]) == Some(&[0][..])).then(|| self.from.clone())
    }

    /// Returns whether no key can be in the range.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.to.as_ref().is_some_and(|to| *to <= self.from)
    }

    /// Checks the length of both bounds.
    ///
    /// # Errors
    /// `too_large` if a bound is more than one byte longer than the longest key.
    pub fn check(&self, limits: &Limits) -> Result<(), Failure> {
        check_end(&self.from, limits)?;
        self.to.as_ref().map_or(Ok(()), |to| check_end(to, limits))
    }
}

/// Checks a range bound. It can be one byte longer than a key, to name the first key after the longest one.
pub(crate) fn check_end(end: &[u8], limits: &Limits) -> Result<(), Failure> {
    if end.len() <= limits.key_bytes.saturating_add(1) {
        return Ok(());
    }
    let message = format!(
        "a bound of the range has {} bytes, the limit for keys is {} bytes",
        end.len(),
        limits.key_bytes
    );
    Err(Failure::new(ErrorCode::TooLarge, message))
}

/// First key after `key`.
#[must_use]
pub fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// First key after all keys that begin with `prefix`; `None` if no such key exists.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_first_key_that_does_not_begin_with_it() {
        assert_eq!(prefix_end(b"a"), Some(b"b".to_vec()));
        assert_eq!(prefix_end(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(prefix_end(b"\xff"), None);
        assert_eq!(prefix_end(b""), None);
        let span = KeySpan::prefix(b"a\xff");
        assert!(span.contains(b"a\xff") && span.contains(b"a\xff\xff\x01"));
        assert!(!span.contains(b"a\xfe") && !span.contains(b"b"));
    }

    #[test]
    fn one_key_is_a_range_of_it_alone() {
        let span = KeySpan::one(b"k");
        assert!(span.contains(b"k") && !span.is_empty());
        assert!(!span.contains(b"k\0") && !span.contains(b"j"));
        assert_eq!(span.only_key().as_deref(), Some(&b"k"[..]));
        assert_eq!(KeySpan::prefix(b"k").only_key(), None);
        assert!(KeySpan::all().contains(b"") && KeySpan::all().contains(b"\xff\xff"));
    }

    #[test]
    fn a_lease_id_reads_as_it_is_shown() {
        let id = LeaseId(LeaseId::FIRST_OF_SERVER.0 | 300);
        assert_eq!(id.to_string(), "400000000000012c");
        assert_eq!(id.to_string().parse(), Ok(id));
    }
}
