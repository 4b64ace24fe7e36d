//! Permissions of roles. They keep the form in which etcd's clients send and expect them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::KeySpan;

/// The smallest key. As the end of a range it means that the range has none.
const ZERO: &[u8] = b"\0";

/// Kind of access to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PermissionKind {
    /// Reading.
    Read,
    /// Writing and deleting.
    Write,
    /// Both.
    ReadWrite,
}

/// Access to a key or a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    /// Kind of access.
    pub kind: PermissionKind,
    /// The first key; not empty.
    pub key: Bytes,
    /// The key after the range. Empty: only `key`. One zero byte: all keys from `key` on.
    pub end: Bytes,
}

impl Permission {
    /// Creates the permission for a span of keys.
    #[must_use]
    pub fn new(kind: PermissionKind, span: &KeySpan) -> Permission {
        let key = match span.from.is_empty() {
            true => Bytes::from_static(ZERO),
            false => span.from.clone(),
        };
        let end = match &span.to {
            None => Bytes::from_static(ZERO),
            Some(to) if to.strip_suffix(ZERO) == Some(&key) => Bytes::new(),
            // No key lies before this end, which must not be taken for an open one.
            Some(to) if to.as_ref() <= ZERO => return Permission::nothing(kind),
            Some(to) => to.clone(),
        };
        Permission { kind, key, end }
    }

    fn nothing(kind: PermissionKind) -> Permission {
        let (key, end) = (Bytes::new(), Bytes::new());
        Permission { kind, key, end }
    }

    /// Returns whether the permission names at least one key.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.key.is_empty() && (self.end.is_empty() || self.end == ZERO || self.key < self.end)
    }

    /// The keys.
    #[must_use]
    pub fn span(&self) -> KeySpan {
        if self.end.is_empty() {
            return KeySpan::one(&self.key);
        }
        KeySpan {
            from: match self.key == ZERO {
                true => Bytes::new(),
                false => self.key.clone(),
            },
            to: (self.end != ZERO).then(|| self.end.clone()),
        }
    }

    /// Returns whether the keys can be read.
    #[must_use]
    pub fn reads(&self) -> bool {
        self.kind != PermissionKind::Write
    }

    /// Returns whether the keys can be written.
    #[must_use]
    pub fn writes(&self) -> bool {
        self.kind != PermissionKind::Read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_has_the_keys_of_its_span() {
        for (span, key, end) in [
            (KeySpan::all(), &b"\0"[..], &b"\0"[..]),
            (KeySpan::one(b"a"), b"a", b""),
            (KeySpan::prefix(b"a/"), b"a/", b"a0"),
            (KeySpan::prefix(b"\xff"), b"\xff", b"\0"),
        ] {
            let permission = Permission::new(PermissionKind::Read, &span);
            assert_eq!((&permission.key[..], &permission.end[..]), (key, end));
            assert!(permission.is_valid());
            assert_eq!(permission.span(), span);
        }
        for to in ["", "\0", "a"] {
            let (from, to) = ("a".into(), Some(to.into()));
            assert!(!Permission::new(PermissionKind::Read, &KeySpan { from, to }).is_valid());
        }
    }
}
