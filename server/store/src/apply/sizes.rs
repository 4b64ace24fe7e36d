//! The sizes of the prefixes that have a size limit, and the refusal of writes that would exceed one (R174).
//!
//! A size is a function of the records, so it is neither stored nor sent. Each node counts a prefix once, on the lookup thread:
//! when the prefix gets its limit, and when the node has loaded its state. No entry is applied during the count. After it, each
//! change of a key in the prefix waits for the old record, and adjusts the size by the difference. So all nodes have the exact
//! size at each entry, and refuse the same writes. A restore, a repair or a salvage cannot leave a wrong number behind.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::{Failure, Hold, KeySpan, Order, PrefixSize, Reason, SizeLimit};
use raftkv_raft::simulation::{mark, planted};

use super::machine::Store;
use crate::base::BaseView;
use crate::error::StoreError;
use crate::reads::scan::Scanned;
use crate::reads::state::MemoryView;

/// Sizes in bytes, by prefix.
pub type Sizes = BTreeMap<Bytes, u64>;

/// Returns whether one of the limits covers the key.
pub(crate) fn is_limited(limits: &[SizeLimit], key: &[u8]) -> bool {
    limits.iter().any(|limit| key.starts_with(&limit.prefix))
}

/// The number of bytes by which a write changes each limited prefix, in the order of the limits. Empty if it changes none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Growth(Vec<i64>);

impl Growth {
    /// Adds the change of a key. `lengths` are those of its old and its new value; `None`: the key does not exist.
    pub(super) fn add(&mut self, limits: &[SizeLimit], key: &[u8], lengths: [Option<usize>; 2]) {
        let [old, new] = lengths.map(|length| length.map_or(0, |length| (key.len() + length) as i64));
        for (place, limit) in limits.iter().enumerate() {
            if key.starts_with(&limit.prefix) {
                self.0.resize(limits.len(), 0);
                self.0[place] += new - old;
            }
        }
    }
}

/// Request for the sizes of some prefixes.
#[derive(Clone, Debug)]
pub struct SizesParams {
    prefixes: Vec<Bytes>,
    memory: MemoryView,
}

impl SizesParams {
    /// Counts the prefixes, without reading large values. Returns `None` if `view` does not fit the snapshot view.
    pub(super) fn read<V: BaseView>(self, view: V) -> Result<Option<Sizes>, StoreError> {
        let Ok(state) = self.memory.over(view)? else {
            return Ok(None);
        };
        let mut sizes = Sizes::new();
        for prefix in self.prefixes {
            let mut bytes = 0;
            for scanned in state.scan(&KeySpan::prefix(&prefix), Order::Ascending) {
                if let Scanned::Live(key, record) = scanned? {
                    bytes += (key.len() + record.value.len()) as u64;
                }
            }
            sizes.insert(prefix, bytes);
        }
        Ok(Some(sizes))
    }
}

impl Store {
    pub(super) fn size_limits(&self) -> &[SizeLimit] {
        self.auth().size_limits()
    }

    /// The size limits, with the sizes of their prefixes.
    #[must_use]
    pub fn prefix_sizes(&self) -> Vec<PrefixSize> {
        let with_size =
            |limit: &SizeLimit| PrefixSize::new(limit.clone(), self.sizes.get(&limit.prefix).copied());
        self.size_limits().iter().map(with_size).collect()
    }

    /// Returns whether a prefix must be counted, for which [`Store::missing`] returns the lookup. That waits for the end of a
    /// replay, which no limit applies to, and during which no client can write.
    #[must_use]
    pub fn lacks_sizes(&self) -> bool {
        self.sizes.len() < self.size_limits().len() && self.hold() != Some(Hold::Replay)
    }

    pub(super) fn sizes_wanted(&self) -> SizesParams {
        let prefixes = self.size_limits().iter().map(|limit| limit.prefix.clone());
        SizesParams {
            prefixes: prefixes
                .filter(|prefix| !self.sizes.contains_key(prefix))
                .collect(),
            memory: self.pin_within_entry(),
        }
    }

    /// Adjusts the sizes for a write that follows.
    ///
    /// # Errors
    /// If the write enlarges a prefix, and leaves it above its limit. No size changes then.
    pub(super) fn grow(&mut self, growth: &Growth) -> Result<(), Failure> {
        for (limit, growth) in self.size_limits().iter().zip(&growth.0) {
            let Ok(growth @ 1..) = u64::try_from(*growth) else {
                continue;
            };
            if self.sizes[&limit.prefix] + growth > limit.max_bytes {
                mark("write refused by a size limit");
                return Err(Reason::size_limit(limit));
            }
        }
        self.resize(growth);
        Ok(())
    }

    fn resize(&mut self, growth: &Growth) {
        for (limit, growth) in self.tables.auth().size_limits().iter().zip(&growth.0) {
            if let Some(bytes) = self.sizes.get_mut(&limit.prefix) {
                let resized = bytes.checked_add_signed(*growth);
                *bytes = resized.expect("a prefix is as large as the keys that leave it");
            }
        }
    }

    /// The growth by a change of one key, to a value of this length; `None`: the key is deleted.
    pub(super) fn growth_by(&self, key: &[u8], length: Option<usize>) -> Growth {
        let (mut growth, limits) = (Growth::default(), self.size_limits());
        if !self.sizes.is_empty() && is_limited(limits, key) {
            let old = self
                .outline(key)
                .expect("a change in a limited prefix waits for the old record");
            growth.add(limits, key, [old.map(|old| old.value), length]);
        }
        growth
    }

    /// Adjusts the sizes for the delete of a key that follows, outside of a transaction.
    pub(super) fn shrink_by(&mut self, key: &[u8]) {
        planted!("deleted_key_stays_in_its_size" => return);
        self.resize(&self.growth_by(key, None));
    }
}
