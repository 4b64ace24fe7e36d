//! [`KeySpan`] and [`Order`] as the released interface of the store names them.
//!
//! They are types of their own, because `cargo semver-checks` takes a re-export from another crate for a removal.
//! New operations on ranges belong to [`KeySpan`].

use bytes::Bytes;
use raftkv_protocol::{KeySpan, Order};

/// The key range `from..to`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// Lower bound (inclusive).
    pub from: Bytes,
    /// Upper bound (exclusive); `None`: no upper bound.
    pub to: Option<Bytes>,
}

impl KeyRange {
    /// The range of all keys.
    #[must_use]
    pub fn all() -> KeyRange {
        KeySpan::all().into()
    }

    /// The range of all keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: &[u8]) -> KeyRange {
        KeySpan::prefix(prefix).into()
    }

    /// The range that contains only `key`.
    #[must_use]
    pub fn key(key: &[u8]) -> KeyRange {
        KeySpan::one(key).into()
    }

    /// The single key that can be in the range, if there is only one.
    #[must_use]
    pub fn only_key(&self) -> Option<Bytes> {
        KeySpan::from(self.clone()).only_key()
    }

    /// Splits the range into the keys before `key` and the rest.
    #[must_use]
    pub(in crate::store) fn cut_at(self, key: Bytes) -> (KeyRange, KeyRange) {
        let before = KeyRange {
            from: self.from,
            to: Some(key.clone()),
        };
        let after = KeyRange {
            from: key,
            to: self.to,
        };
        (before, after)
    }

    /// Returns whether `key` is in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from <= key && self.to.as_ref().is_none_or(|to| to > key)
    }
}

impl From<KeySpan> for KeyRange {
    fn from(KeySpan { from, to }: KeySpan) -> KeyRange {
        KeyRange { from, to }
    }
}

impl From<KeyRange> for KeySpan {
    fn from(KeyRange { from, to }: KeyRange) -> KeySpan {
        KeySpan { from, to }
    }
}

/// Order in which the keys of a range are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Lowest key first.
    Ascending,
    /// Highest key first.
    Descending,
}

impl From<Order> for Direction {
    fn from(order: Order) -> Direction {
        match order {
            Order::Ascending => Direction::Ascending,
            Order::Descending => Direction::Descending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_holds_what_begins_with_it() {
        let range = KeyRange::prefix(b"ab");
        assert!(range.contains(b"ab") && range.contains(b"ab\xff\xff"));
        assert!(!range.contains(b"ac") && !range.contains(b"a"));
        let range = KeyRange::prefix(b"a\xff");
        assert!(range.contains(b"a\xff\xff") && !range.contains(b"b"));
        assert!(KeyRange::prefix(b"\xff\xff").to.is_none());
        assert_eq!(KeyRange::prefix(b""), KeyRange::all());
        assert!(KeyRange::key(b"k").contains(b"k") && !KeyRange::key(b"k").contains(b"k\0"));
        assert_eq!(KeyRange::key(b"k").only_key().as_deref(), Some(&b"k"[..]));
        assert_eq!(KeyRange::prefix(b"k").only_key(), None);
    }
}
