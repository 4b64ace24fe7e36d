//! Wrong logic of the planted bugs in rights.

use raftkv_store::AuthState;

use super::Edition;

impl Edition {
    /// Returns whether the change to `users` enables authentication.
    pub(super) fn is_enabled_by(&self, users: &AuthState) -> bool {
        users.is_enabled() && !self.users.is_enabled()
    }
}
