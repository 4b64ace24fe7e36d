//! In-memory representation of keys.

use std::borrow::Borrow;
use std::cmp::Ordering;

/// Maximum length of an inline key, in bytes. Makes [`Key`] as large as a `Vec` (pointer, length and
/// capacity).
const SHORT_BYTES: usize = 22;

/// An owned key. Short keys are stored inline; otherwise most comparisons would wait for a cache miss.
#[derive(Clone, Debug)]
pub enum Key {
    /// An inline key.
    #[allow(missing_docs)]
    Short { length: u8, bytes: [u8; SHORT_BYTES] },
    /// A key in its own allocation.
    Long(Box<[u8]>),
}

const _: () = assert!(size_of::<Key>() == 24, "a key is three words");

impl Key {
    /// The bytes of the key.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Key::Short { length, bytes } => &bytes[..usize::from(*length)],
            Key::Long(bytes) => bytes,
        }
    }
}

impl From<&[u8]> for Key {
    fn from(key: &[u8]) -> Key {
        if key.len() > SHORT_BYTES {
            return Key::Long(key.into());
        }
        let mut bytes = [0; SHORT_BYTES];
        bytes[..key.len()].copy_from_slice(key);
        Key::Short {
            length: key.len() as u8,
            bytes,
        }
    }
}

/// Allows lookups by plain bytes; equality, order and hash must therefore match those of the bytes.
impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl std::hash::Hash for Key {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Key {}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Key) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}
