//! Size limits. The model keeps no sizes: it adds up the keys of a prefix for each write.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::ErrorCode;

use super::Model;

impl Model {
    /// Returns the size of a prefix at a revision.
    pub fn size_at(&self, prefix: &[u8], revision: u64) -> u64 {
        let within = self
            .state_at(revision)
            .filter(|(key, ..)| key.starts_with(prefix));
        within
            .map(|(key, record, _)| (key.len() + record.value.len()) as u64)
            .sum()
    }

    /// Refuses a write that leaves a prefix larger than before, and larger than its limit. `written` has the new length of
    /// each value; `None`: the key is deleted.
    pub(super) fn check_sizes(&self, written: &BTreeMap<Bytes, Option<usize>>) -> Result<(), ErrorCode> {
        for (prefix, max_bytes) in self.size_limits() {
            let kept = self
                .state_at(self.revision)
                .filter(|(key, ..)| !written.contains_key(*key));
            let kept = kept.map(|(key, record, _)| (key, record.value.len()));
            let new = written.iter().filter_map(|(key, length)| Some((key, (*length)?)));
            let within = kept.chain(new).filter(|(key, _)| key.starts_with(prefix));
            let after: u64 = within.map(|(key, length)| (key.len() + length) as u64).sum();
            if after > self.size_at(prefix, self.revision).max(*max_bytes) {
                return Err(ErrorCode::NoSpace);
            }
        }
        Ok(())
    }
}
