//! Size limits of prefixes. They are stored with the users, so their encoding never changes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum number of size limits of a cluster.
pub const MAX_SIZE_LIMITS: usize = 100;

/// A limit for the sum of the lengths of all keys with a prefix, and of their values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SizeLimit {
    /// A cluster has at most one size limit for each prefix.
    pub prefix: Bytes,
    /// A write that would make the prefix larger than this is refused.
    pub max_bytes: u64,
}

impl SizeLimit {
    /// Creates a limit.
    #[must_use]
    pub fn new(prefix: impl Into<Bytes>, max_bytes: u64) -> SizeLimit {
        let prefix = prefix.into();
        SizeLimit { prefix, max_bytes }
    }
}

/// A size limit, with the present size of its prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PrefixSize {
    /// The limit.
    pub limit: SizeLimit,
    /// The size; `None`: the node has just started, and is still counting.
    pub bytes: Option<u64>,
}

impl PrefixSize {
    /// Combines a limit with the size of its prefix.
    #[must_use]
    pub fn new(limit: SizeLimit, bytes: Option<u64>) -> PrefixSize {
        PrefixSize { limit, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AdminCommand::{RemoveSizeLimit, SetSizeLimit};

    #[test]
    fn the_bytes_of_the_commands_never_change() {
        for (command, bytes) in [
            (SetSizeLimit(SizeLimit::new("p", 300)), &[20, 1, b'p', 172, 2][..]),
            (RemoveSizeLimit("p".into()), &[21, 1, b'p']),
        ] {
            assert_eq!(postcard::to_allocvec(&command).unwrap(), bytes);
            assert_eq!(crate::CheckedCommand::auth(command).cluster_version().0, 8);
        }
    }
}
