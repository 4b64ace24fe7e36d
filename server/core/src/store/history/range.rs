//! Key ranges and directions.

use bytes::Bytes;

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
        KeyRange {
            from: Bytes::new(),
            to: None,
        }
    }

    /// The range of all keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: &[u8]) -> KeyRange {
        let mut to = prefix.to_vec();
        while to.last() == Some(&u8::MAX) {
            to.pop();
        }
        let to = to.last_mut().map(|last| *last += 1).map(|()| to.into());
        KeyRange {
            from: Bytes::copy_from_slice(prefix),
            to,
        }
    }

    /// The range that contains only `key`.
    #[must_use]
    pub fn key(key: &[u8]) -> KeyRange {
        KeyRange {
            from: Bytes::copy_from_slice(key),
            to: Some([key, &[0]].concat().into()),
        }
    }

    /// The single key that can be in the range, if there is only one.
    #[must_use]
    pub fn only_key(&self) -> Option<Bytes> {
        let to = self.to.as_ref()?;
        (to.strip_prefix(&self.from[..]) == Some(&[0][..])).then(|| self.from.clone())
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

/// Order in which the keys of a range are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Lowest key first.
    Ascending,
    /// Highest key first.
    Descending,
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
