//! The keys of a condition or an operation.

use bytes::Bytes;
use raftkv_protocol::{KeySpan, Keys};

/// Key or range of keys of an operation or a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// Single key.
    Key(Bytes),
    /// All keys of a range.
    Range(KeySpan),
}

impl From<KeySpan> for Target {
    fn from(span: KeySpan) -> Target {
        Target::Range(span)
    }
}

impl From<Bytes> for Target {
    fn from(key: Bytes) -> Target {
        Target::Key(key)
    }
}

macro_rules! from_borrowed_key {
    ($($kind:ty),*) => {$(
        impl From<&$kind> for Target {
            fn from(key: &$kind) -> Target {
                Target::Key(Bytes::copy_from_slice(key.as_ref()))
            }
        }
    )*};
}

from_borrowed_key!(str, &str, String, [u8], &[u8], Vec<u8>, Bytes);

impl From<Vec<u8>> for Target {
    fn from(key: Vec<u8>) -> Target {
        Target::Key(key.into())
    }
}

impl From<String> for Target {
    fn from(key: String) -> Target {
        Target::Key(key.into())
    }
}

impl Target {
    /// Returns the range of all keys that begin with `prefix`. For other ranges use a [`KeySpan`].
    #[must_use]
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Target {
        Target::Range(KeySpan::prefix(prefix.as_ref()))
    }

    pub(crate) fn borrow(&self) -> Keys<'_> {
        match self {
            Target::Key(key) => Keys::One(key),
            Target::Range(span) => Keys::Range {
                from: &span.from,
                to: span.to.as_deref(),
            },
        }
    }
}
