//! The table after a loss of rows. Permissions only grant, so a state with fewer rows admits no new client.

use std::sync::Arc;

use raftkv_protocol::{Password, ROOT, SigningKey};

use super::{AuthState, Settings, User};

impl AuthState {
    /// A state that admits nobody: authentication is enabled, and `root` has no password.
    pub(crate) fn locked(key: SigningKey) -> AuthState {
        let settings = Settings {
            key: Some(key),
            ..Settings::default()
        };
        let state = AuthState {
            settings: Arc::new(settings),
            ..AuthState::default()
        };
        state.without_lost_items()
    }

    /// Restores the invariants: removes all references to lost users and roles, and adds a lost `root` without a
    /// password.
    pub(crate) fn without_lost_items(&self) -> AuthState {
        let mut state = self.clone();
        Arc::make_mut(&mut state.settings).changes += 1;
        for (name, user) in self.users() {
            let mut user = user.clone();
            user.roles
                .retain(|role| role == ROOT || self.role(role).is_some());
            state.set_user(name, Some(user));
        }
        for token in self.tokens().filter(|token| self.user(&token.user).is_none()) {
            state.set_token(token.hash, None);
        }
        if self.is_enabled() && self.user(ROOT).is_none() {
            let root = User {
                password: Password::Unset,
                password_since: state.revision(),
                roles: vec![ROOT.to_owned()],
                rights_since: state.revision(),
            };
            state.set_user(ROOT, Some(root));
        }
        state
    }
}
