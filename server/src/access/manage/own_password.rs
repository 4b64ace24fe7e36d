//! The change of a user's own password.
//!
//! The node checks the current password, and proposes an ordinary [`AdminCommand::SetPassword`] under the guard of the
//! user. A new password and the deletion of the user both outdate that guard, so the state machine refuses the
//! command after either.

use raftkv_node::rights::Need;
use raftkv_protocol::{
    AdminCommand, AuthAnswer, AuthError, ErrorCode, Failure, Guard, Header, MAX_PASSWORD_BYTES, Password,
    Secret,
};

use super::super::{Login, NodeAccess, audit};
use super::{Served, too_long};

impl Login {
    /// Serves the request of a login that was renewed after a barrier.
    pub(super) async fn change_own_password(
        &self,
        node: &impl NodeAccess,
        header: Header,
        current: &Secret,
        new: Secret,
    ) -> Served {
        let refused = |error| Ok((header, AuthAnswer::Refused(error)));
        let name = match self.grants().map(|grants| grants.guard()) {
            Some(Guard::User { name, .. }) => name.to_string(),
            Some(Guard::Public { .. } | Guard::Node) => {
                let message = "only a user can change the own password; log in as that user";
                let failure = Failure::new(ErrorCode::PermissionDenied, message);
                audit::note_denial(&self.client(), &failure);
                return Err(failure);
            }
            None | Some(Guard::Local | Guard::File { .. }) => return refused(AuthError::NotEnabled),
        };
        self.check_stops(&Need::Administrator.into())?;
        match new.0.len() {
            0 => return refused(AuthError::Invalid("the new password is empty".to_owned())),
            1..=MAX_PASSWORD_BYTES => {}
            _ => return refused(too_long()),
        }
        self.check_current_password(&name, current)
            .await
            .inspect_err(|failure| audit::failed_login(self.caller(), Some(&name), &failure.message))?;
        let password = self.hashed(Some(new)).await?;
        let command = AdminCommand::SetPassword { name, password };
        self.unrestricted().propose(node, command).await
    }

    async fn check_current_password(&self, name: &str, password: &Secret) -> Result<(), Failure> {
        // This state is at least as new as the guard, so the guard never stands for a later password.
        let applied = self.caller().users.applied();
        let state = applied.state();
        if self
            .caller()
            .knows_password(state, name, password.0.as_bytes())
            .await?
        {
            return Ok(());
        }
        let message = match state.user(name).map(|user| &user.password) {
            Some(Password::Hash(_)) => "the current password is wrong",
            _ => "this user has no password to change: an administrator can set one",
        };
        Err(Failure::new(ErrorCode::PermissionDenied, message))
    }
}
