//! Wrong logic of the planted bugs in the replication state.

use super::Progress;
use crate::Index;

impl Progress {
    pub(crate) fn take_hint_for_match(&mut self, hint: Index) {
        self.matched = self.matched.max(Some(hint));
        self.next = self.next.max(hint.next());
    }
}
