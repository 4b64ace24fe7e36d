//! Wrong logic of the planted bugs in the state of all roles.

use super::Shared;
use crate::Time;

impl Shared {
    pub(crate) fn forget_vote(&mut self) {
        self.vote = None;
    }

    pub(crate) fn forget_promise(&mut self) {
        self.promised_until = Time(0);
    }
}
