//! Keys and bytes of each folder below a prefix.
//!
//! A node sums each page of a listing ([`UsageEntry::of_keys`]). A folder can span many pages, so the reader joins
//! the sums, and keeps only the largest ([`UsageRanking`]).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{KeySpan, RangeRequest, Revision, Shape};

/// A key or a folder directly below a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UsageEntry {
    /// The key, or the common beginning of a folder's keys up to their first `/` after the prefix.
    pub key: Bytes,
    /// True for a folder.
    pub is_folder: bool,
    /// Number of keys, also in subfolders.
    pub keys: u64,
    /// Sum of the lengths of these keys and their values.
    pub bytes: u64,
}

impl UsageEntry {
    /// Sums sorted keys, each with the length of its value, below a prefix of this length.
    pub fn of_keys(keys: impl IntoIterator<Item = (Bytes, u32)>, prefix_bytes: usize) -> Vec<UsageEntry> {
        let mut entries: Vec<UsageEntry> = Vec::new();
        for (key, value_bytes) in keys {
            let bytes = key.len() as u64 + u64::from(value_bytes);
            let slash = key.iter().skip(prefix_bytes).position(|byte| *byte == b'/');
            let end = slash.map_or(key.len(), |slash| prefix_bytes + slash + 1);
            match entries.last_mut() {
                Some(last) if last.key == key[..end] => {
                    last.keys += 1;
                    last.bytes += bytes;
                }
                _ => entries.push(UsageEntry {
                    key: key.slice(..end),
                    is_folder: slash.is_some(),
                    keys: 1,
                    bytes,
                }),
            }
        }
        entries
    }
}

impl RangeRequest {
    /// Reads the sums of the keys and folders directly below a prefix.
    #[must_use]
    pub fn usage(prefix: &[u8]) -> RangeRequest {
        RangeRequest {
            shape: Shape::KeysOnly,
            usage_below: Some(u32::try_from(prefix.len()).unwrap_or(u32::MAX)),
            ..RangeRequest::new(KeySpan::prefix(prefix))
        }
    }
}

/// Keys and bytes below a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// Revision of the state that was counted.
    pub at: Revision,
    /// Number of keys with the prefix.
    pub keys: u64,
    /// Sum of the lengths of these keys and their values.
    pub bytes: u64,
    /// Number of keys and folders directly below the prefix.
    pub entry_count: u64,
    /// The largest of them, by bytes in descending order, and then by key.
    pub entries: Vec<UsageEntry>,
}

/// Joins the entries of consecutive pages. Its memory is that of the entries that it returns.
#[derive(Clone, Debug)]
pub struct UsageRanking {
    limit: usize,
    totals: Usage,
    /// The last entry, which the next page may continue.
    open: Option<UsageEntry>,
    largest: BTreeMap<(Reverse<u64>, Bytes), UsageEntry>,
}

impl UsageRanking {
    /// Creates a ranking of at most `limit` entries.
    #[must_use]
    pub fn new(limit: usize) -> UsageRanking {
        UsageRanking {
            limit,
            totals: Usage::default(),
            open: None,
            largest: BTreeMap::new(),
        }
    }

    /// Adds the entries of the next page.
    pub fn add(&mut self, page: Vec<UsageEntry>) {
        for entry in page {
            self.totals.keys += entry.keys;
            self.totals.bytes += entry.bytes;
            match &mut self.open {
                Some(open) if open.key == entry.key => {
                    open.keys += entry.keys;
                    open.bytes += entry.bytes;
                }
                _ => {
                    self.rank_open();
                    self.open = Some(entry);
                }
            }
        }
    }

    /// Number of keys so far.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.totals.keys
    }

    /// Returns the result of the pages, which show revision `at`.
    #[must_use]
    pub fn finish(mut self, at: Revision) -> Usage {
        self.rank_open();
        Usage {
            at,
            entries: self.largest.into_values().collect(),
            ..self.totals
        }
    }

    fn rank_open(&mut self) {
        let Some(entry) = self.open.take() else { return };
        self.totals.entry_count += 1;
        self.largest
            .insert((Reverse(entry.bytes), entry.key.clone()), entry);
        if self.largest.len() > self.limit {
            self.largest.pop_last();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn pages_of_any_size_give_the_largest_sums(
            values in btree_map("p/[ab/]{0,4}", 0..9u32, 0..60),
            page_keys in 1..9usize,
            limit in 1..12usize,
        ) {
            let mut sums: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
            for (key, value) in &values {
                let name = key[2..].split_inclusive('/').next().unwrap_or("");
                let (keys, bytes) = sums.entry(name).or_default();
                (*keys, *bytes) = (*keys + 1, *bytes + key.len() as u64 + u64::from(*value));
            }
            let entry = |(name, (keys, bytes)): (&str, _)| {
                UsageEntry { key: format!("p/{name}").into(), is_folder: name.ends_with('/'), keys, bytes }
            };
            let mut entries: Vec<UsageEntry> = sums.into_iter().map(entry).collect();
            entries.sort_by_key(|entry| Reverse(entry.bytes));
            let expected = Usage {
                at: Revision(7),
                keys: values.len() as u64,
                bytes: entries.iter().map(|entry| entry.bytes).sum(),
                entry_count: entries.len() as u64,
                entries: entries.into_iter().take(limit).collect(),
            };

            let keys: Vec<(Bytes, u32)> = values.iter().map(|(key, value)| (key.clone().into(), *value)).collect();
            let mut ranking = UsageRanking::new(limit);
            for page in keys.chunks(page_keys) {
                ranking.add(UsageEntry::of_keys(page.to_vec(), 2));
                prop_assert!(ranking.largest.len() <= limit);
            }
            prop_assert_eq!(ranking.finish(Revision(7)), expected);
        }
    }
}
