//! The state that a sync gives to a prefix, and the keys about which it says nothing.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::output::file_names::{names, obstacle};

/// The content of a directory or an export.
pub(super) struct Source {
    pub(super) prefix: Bytes,
    /// The value of each key, or the reason why it is not copied. All keys have the prefix.
    pub(super) values: BTreeMap<Bytes, Result<Bytes, Exemption>>,
    pub(super) coverage: Coverage,
}

/// The keys that a source would have if they were meant to exist.
pub(super) enum Coverage {
    /// Those that can be files, and are not hidden.
    Files,
    /// Those with one of these prefixes.
    Prefixes(Vec<Bytes>),
}

/// The reason why a sync neither writes nor deletes a key, and ignores its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exemption {
    Temporary,
    Hidden,
    NoFile,
    NotExported,
}

impl Exemption {
    pub(super) fn reason(self) -> &'static str {
        match self {
            Exemption::Temporary => "it has a lease or a time to live",
            Exemption::Hidden => "its name is hidden",
            Exemption::NoFile => "it cannot be a file",
            Exemption::NotExported => "the export does not cover it",
        }
    }
}

impl Source {
    pub(super) fn new(prefix: Bytes, coverage: Coverage) -> Source {
        let values = BTreeMap::new();
        Source {
            prefix,
            values,
            coverage,
        }
    }

    /// Returns the value that a key of the prefix should have; `None` if it should not exist.
    pub(super) fn wanted(&self, key: &[u8]) -> Result<Option<&Bytes>, Exemption> {
        let path = &key[self.prefix.len()..];
        match (self.values.get(key), &self.coverage) {
            (Some(Ok(value)), _) => Ok(Some(value)),
            (Some(Err(exemption)), _) => Err(*exemption),
            (None, Coverage::Files) if obstacle(path).is_some() => Err(Exemption::NoFile),
            (None, Coverage::Files) if names(path).any(|name| name.starts_with(b".")) => {
                Err(Exemption::Hidden)
            }
            (None, Coverage::Prefixes(prefixes))
                if !prefixes.iter().any(|prefix| key.starts_with(prefix)) =>
            {
                Err(Exemption::NotExported)
            }
            (None, Coverage::Files | Coverage::Prefixes(_)) => Ok(None),
        }
    }
}
