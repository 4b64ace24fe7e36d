//! Wrong logic of the planted bugs in lookups.

use super::Gathered;

impl Gathered {
    /// Treats a key as missing, whatever the lookup has found.
    pub(super) fn note_missing(&mut self, key: &[u8]) {
        self.records.insert(key.into(), None);
    }
}
