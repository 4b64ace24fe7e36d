//! The effect of each command on users, roles and tokens. The rules and their order are those of etcd.

use std::sync::Arc;

use raftkv_protocol::{
    AdminCommand, AuthError, AuthImport, MAX_AUTH_NAME_BYTES, Owner, Password, Permission, PermissionKind,
    ROOT, SigningKey, SizeLimit, StoredToken,
};

use super::{AuthState, Rows, Settings, StoredLimit, Token, User};
use crate::base::Row;
use crate::tables::context::Context;

type Done = Result<(), AuthError>;

/// Returns the state after a command, and the rows that differ.
pub(super) fn execute(
    before: &AuthState,
    command: &AdminCommand,
    context: &Context<'_>,
) -> Result<(AuthState, Rows), AuthError> {
    let mut draft = Draft {
        state: before.clone(),
        rows: Rows::new(),
        revision: before.revision() + 1,
        context,
    };
    draft.execute(command)?;
    if !draft.rows.is_empty() && !matches!(command, AdminCommand::Enable(_)) {
        draft.change_settings(|settings| settings.changes += 1);
        assert_eq!(
            draft.state.revision(),
            draft.revision,
            "a change takes one revision"
        );
    }
    let (Draft { state, rows, .. }, rules) = (draft, context.rules);
    if command.grows() && state.size_bytes > before.size_bytes.max(rules.max_auth_bytes) {
        let limit = rules.max_auth_bytes;
        return Err(AuthError::Invalid(format!(
            "users, roles and tokens would exceed their limit of {limit} bytes: delete unused ones"
        )));
    }
    assert!(
        !state.is_enabled() || state.user(ROOT).is_some_and(User::is_administrator),
        "root stays an administrator"
    );
    assert_eq!(state.owners.len(), state.users.len(), "each user is one owner");
    assert_eq!(
        state.token_hashes.len(),
        state.tokens.len(),
        "each token has one name"
    );
    Ok((state, rows))
}

/// A copy of the state that a command changes. It is dropped if the command fails.
struct Draft<'a> {
    state: AuthState,
    rows: Rows,
    /// The auth revision after the command.
    revision: u64,
    context: &'a Context<'a>,
}

impl Draft<'_> {
    fn execute(&mut self, command: &AdminCommand) -> Done {
        match command {
            AdminCommand::Enable(key) => self.enable(key),
            AdminCommand::Disable => {
                if self.state.is_enabled() {
                    self.change_settings(|settings| (settings.key, settings.is_key_private) = (None, false));
                }
                Ok(())
            }
            AdminCommand::RenewKey(key) => {
                if self.state.has_exposed_key() {
                    self.set_key(key);
                }
                Ok(())
            }
            AdminCommand::AddUser { name, password } => self.add_user(name, password),
            AdminCommand::DeleteUser(name) => self.delete_user(name),
            AdminCommand::SetPassword { name, password } => self.set_password(name, password),
            AdminCommand::GrantRole { user, role } => self.grant_role(user, role),
            AdminCommand::RevokeRole { user, role } => self.revoke_role(user, role),
            AdminCommand::AddRole(name) => self.add_role(name),
            AdminCommand::DeleteRole(name) => self.delete_role(name),
            AdminCommand::GrantPermission { role, permission } => {
                check_permission(permission)?;
                let mut permissions = self.role(role)?;
                insert(&mut permissions, permission);
                self.set_permissions(role, permissions)
            }
            AdminCommand::RevokePermission { role, key, end } => {
                let mut permissions = self.role(role)?;
                let place = permissions
                    .iter()
                    .position(|one| (&one.key, &one.end) == (key, end));
                permissions.remove(place.ok_or(AuthError::PermissionNotGranted)?);
                self.set_permissions(role, permissions)
            }
            AdminCommand::AddToken(token) => {
                self.add_token(token).map(|()| self.delete_expired_tokens(token))
            }
            AdminCommand::RevokeToken(name) => {
                let hash = *self
                    .state
                    .token_hashes
                    .get(name)
                    .ok_or(AuthError::TokenNotFound)?;
                self.put_token(hash, None);
                Ok(())
            }
            AdminCommand::SetPublic(permissions) => self.set_public(permissions),
            AdminCommand::Import(import) => self.import(import),
            AdminCommand::SetLimit(limit) => {
                let limits = self.state.limits_with(limit, self.context);
                limits.map(|limits| self.put_limits(limits))
            }
            AdminCommand::RemoveLimit(scope) => self
                .state
                .limits_without(scope)
                .map(|limits| self.put_limits(limits)),
            AdminCommand::SetSizeLimit(limit) => {
                let limits = self.state.size_limits_with(limit);
                limits.map(|limits| self.put_size_limits(limits))
            }
            AdminCommand::RemoveSizeLimit(prefix) => {
                let limits = self.state.size_limits_without(prefix);
                limits.map(|limits| self.put_size_limits(limits))
            }
            &AdminCommand::ExpectArchive(expects) => {
                if std::mem::replace(&mut self.state.expects_archive, expects) != expects {
                    let Row { key, value } = self.state.archive_row();
                    self.rows.insert(key, value);
                }
                Ok(())
            }
            AdminCommand::Forget(_) => unreachable!("the command is not for this table"),
        }
    }

    fn enable(&mut self, key: &SigningKey) -> Done {
        let root = self.state.user(ROOT).ok_or(AuthError::RootUserMissing)?;
        if !root.is_administrator() {
            return Err(AuthError::RootRoleMissing);
        }
        if !self.state.is_enabled() {
            self.set_key(key);
        }
        Ok(())
    }

    fn set_key(&mut self, key: &SigningKey) {
        let new = (Some(key.clone()), self.context.rules.has_private_keys);
        self.change_settings(|settings| (settings.key, settings.is_key_private) = new);
    }

    fn add_user(&mut self, name: &str, password: &Password) -> Done {
        check_name(name, AuthError::UserNameEmpty)?;
        check_password(password)?;
        match self.state.name_of(Owner::of(name)) {
            None => {}
            Some(other) if other == name => return Err(AuthError::UserExists),
            Some(other) => {
                let message =
                    format!("the ids of sessions cannot distinguish {name} and {other}: choose another name");
                return Err(AuthError::Invalid(message));
            }
        }
        let user = User {
            password: password.clone(),
            password_since: self.revision,
            roles: Vec::new(),
            rights_since: self.revision,
        };
        self.put_user(name, Some(user));
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Done {
        self.keep_root(name == ROOT)?;
        self.user(name)?;
        let tokens = self.state.tokens().filter(|token| token.user == name);
        for hash in tokens.map(|token| token.hash).collect::<Vec<_>>() {
            self.put_token(hash, None);
        }
        self.put_user(name, None);
        Ok(())
    }

    fn set_password(&mut self, name: &str, password: &Password) -> Done {
        let mut user = self.user(name)?;
        check_password(password)?;
        (user.password, user.password_since) = (password.clone(), self.revision);
        self.put_narrowed(name, user);
        Ok(())
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Done {
        let mut user = self.user(name)?;
        if role != ROOT && self.state.role(role).is_none() {
            return Err(AuthError::RoleNotFound);
        }
        if let Err(place) = user.roles.binary_search_by(|own| own.as_str().cmp(role)) {
            user.roles.insert(place, role.to_owned());
            check_count(
                user.roles.len(),
                self.context.rules.max_user_roles,
                "roles for one user",
            )?;
            self.put_user(name, Some(user));
        }
        Ok(())
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Done {
        self.keep_root(name == ROOT && role == ROOT)?;
        let mut user = self.user(name)?;
        let place = user.roles.iter().position(|own| own == role);
        user.roles.remove(place.ok_or(AuthError::RoleNotGranted)?);
        self.put_narrowed(name, user);
        Ok(())
    }

    fn add_role(&mut self, name: &str) -> Done {
        check_name(name, AuthError::RoleNameEmpty)?;
        if self.state.role(name).is_some() {
            return Err(AuthError::RoleExists);
        }
        self.put_role(name, Some(Vec::new()));
        Ok(())
    }

    fn delete_role(&mut self, role: &str) -> Done {
        self.keep_root(role == ROOT)?;
        self.role(role)?;
        for name in self.holders(role) {
            self.revoke_role(&name, role)?;
        }
        self.put_role(role, None);
        Ok(())
    }

    /// Replaces the permissions of an existing role.
    fn set_permissions(&mut self, role: &str, permissions: Vec<Permission>) -> Done {
        self.check_permission_count(&permissions)?;
        let is_kept = |old: &Permission| {
            let covers = |new: &Permission| new.kind == old.kind || new.kind == PermissionKind::ReadWrite;
            permissions
                .iter()
                .any(|new| has_same_keys(new, old) && covers(new))
        };
        if !self.role(role)?.iter().all(is_kept) {
            for name in self.holders(role) {
                self.put_narrowed(&name, self.user(&name)?);
            }
        }
        self.put_role(role, Some(permissions));
        Ok(())
    }

    fn add_token(&mut self, token: &StoredToken) -> Done {
        let empty = AuthError::Invalid("the name of the token is empty".to_owned());
        check_name(&token.name, empty)?;
        self.user(&token.user)?;
        if self.state.token_hashes.contains_key(&token.name) || self.state.token(&token.hash).is_some() {
            return Err(AuthError::TokenExists);
        }
        self.put_token(token.hash, Some(token.clone()));
        Ok(())
    }

    /// Deletes the tokens that had expired when `new` was issued, so that they never fill the table. The last ones stay, so
    /// that their clients learn the reason, and a rotation can still revoke them.
    ///
    /// Both the issuer's clock and the leader's must have passed an expiry, because one of them can be far ahead.
    fn delete_expired_tokens(&mut self, new: &StoredToken) {
        let context = self.context;
        let leader_us = context
            .wall_clock
            .newest()
            .map_or(0, |record| record.wall_at(context.log_time_us));
        let now = new.created.min(leader_us / 1_000_000);
        let expired = |token: &StoredToken| Some((token.expires.filter(|end| *end <= now)?, token.hash));
        let mut expired = Vec::from_iter(self.state.tokens().filter_map(expired));
        // The sort is stable, so the names decide between equal times.
        expired.sort_by_key(|(end, _)| *end);
        expired.truncate(expired.len().saturating_sub(context.rules.kept_expired_tokens));
        for (_, hash) in expired {
            self.put_token(hash, None);
        }
    }

    fn set_public(&mut self, permissions: &[Permission]) -> Done {
        if permissions.iter().any(Permission::writes) {
            let message = "all clients can only be granted read: clients that write need a name";
            return Err(AuthError::Invalid(message.to_owned()));
        }
        let (public, revision) = (self.sorted(permissions)?, self.revision);
        if public != self.state.public() {
            self.change_settings(|settings| (settings.public, settings.public_since) = (public, revision));
        }
        Ok(())
    }

    fn import(&mut self, import: &AuthImport) -> Done {
        for role in &import.roles {
            let permissions = self.sorted(&role.permissions)?;
            match self.state.role(&role.name) {
                Some(old) if old == permissions => continue,
                Some(_) => {}
                None => self.add_role(&role.name)?,
            }
            self.set_permissions(&role.name, permissions)?;
        }
        for user in &import.users {
            match self.state.user(&user.name) {
                None => self.add_user(&user.name, &user.password)?,
                Some(old) if user.password == Password::Unset || user.password == old.password => {}
                Some(_) => self.set_password(&user.name, &user.password)?,
            }
            for role in &user.roles {
                self.grant_role(&user.name, role)?;
            }
        }
        for token in &import.tokens {
            match self.state.token(&token.hash).filter(|old| old.user == token.user) {
                None => self.add_token(token)?,
                Some(old) if old.expires == token.expires => {}
                Some(old) => {
                    let expires = token.expires;
                    self.put_token(
                        token.hash,
                        Some(StoredToken {
                            expires,
                            ..old.clone()
                        }),
                    );
                }
            }
        }
        import
            .public
            .as_ref()
            .map_or(Ok(()), |public| self.set_public(public))
    }

    /// Checks a list of permissions, and returns it as it is stored.
    fn sorted(&self, permissions: &[Permission]) -> Result<Vec<Permission>, AuthError> {
        self.check_permission_count(permissions)?;
        let mut sorted: Vec<Permission> = Vec::new();
        for permission in permissions {
            check_permission(permission)?;
            match sorted.iter_mut().find(|old| has_same_keys(old, permission)) {
                Some(old) if old.kind != permission.kind => old.kind = PermissionKind::ReadWrite,
                Some(_) => {}
                None => insert(&mut sorted, permission),
            }
        }
        Ok(sorted)
    }

    fn check_permission_count(&self, permissions: &[Permission]) -> Done {
        check_count(
            permissions.len(),
            self.context.rules.max_role_permissions,
            "permissions in one role",
        )
    }

    fn keep_root(&self, is_affected: bool) -> Done {
        match is_affected && self.state.is_enabled() {
            true => Err(AuthError::RootNeeded),
            false => Ok(()),
        }
    }

    fn user(&self, name: &str) -> Result<User, AuthError> {
        self.state.user(name).cloned().ok_or(AuthError::UserNotFound)
    }

    fn role(&self, name: &str) -> Result<Vec<Permission>, AuthError> {
        self.state
            .role(name)
            .map(Vec::from)
            .ok_or(AuthError::RoleNotFound)
    }

    fn holders(&self, role: &str) -> Vec<String> {
        let holders = self.state.users().filter(|(_, user)| user.has_role(role));
        holders.map(|(name, _)| name.to_owned()).collect()
    }

    /// Stores a user that has lost something, which outdates the user's guards.
    fn put_narrowed(&mut self, name: &str, mut user: User) {
        user.rights_since = self.revision;
        self.put_user(name, Some(user));
    }

    fn put_user(&mut self, name: &str, user: Option<User>) {
        let Row { key, value } = self.state.set_user(name, user);
        self.rows.insert(key, value);
    }

    fn put_role(&mut self, name: &str, role: Option<Vec<Permission>>) {
        let Row { key, value } = self.state.set_role(name, role);
        self.rows.insert(key, value);
    }

    fn put_token(&mut self, hash: [u8; 32], token: Option<StoredToken>) {
        let since = self.revision;
        let Row { key, value } = self
            .state
            .set_token(hash, token.map(|token| Token { token, since }));
        self.rows.insert(key, value);
    }

    fn put_limits(&mut self, limits: Vec<StoredLimit>) {
        if limits != self.state.limits() {
            self.state.set_limits(limits);
            let Row { key, value } = self.state.limits_row();
            self.rows.insert(key, value);
        }
    }

    fn put_size_limits(&mut self, limits: Vec<SizeLimit>) {
        if limits != *self.state.size_limits {
            self.state.size_limits = Arc::new(limits);
            let Row { key, value } = self.state.size_limits_row();
            self.rows.insert(key, value);
        }
    }

    fn change_settings(&mut self, change: impl FnOnce(&mut Settings)) {
        let settings = Arc::make_mut(&mut self.state.settings);
        change(settings);
        let Row { key, value } = settings.row();
        self.rows.insert(key, value);
    }
}

fn has_same_keys(one: &Permission, other: &Permission) -> bool {
    one.key == other.key && one.end == other.end
}

/// Replaces the permission with the same keys, or adds it after those with the same first key.
fn insert(permissions: &mut Vec<Permission>, new: &Permission) {
    match permissions.iter_mut().find(|old| has_same_keys(old, new)) {
        Some(old) => old.kind = new.kind,
        None => permissions.insert(permissions.partition_point(|old| old.key <= new.key), new.clone()),
    }
}

fn check_name(name: &str, empty: AuthError) -> Done {
    match name.is_empty() {
        true => Err(empty),
        false => check_count(name.len(), MAX_AUTH_NAME_BYTES, "bytes in a name"),
    }
}

fn check_count(count: usize, limit: usize, what: &str) -> Done {
    match count <= limit {
        true => Ok(()),
        false => Err(AuthError::Invalid(format!(
            "the limit of {limit} {what} is exceeded"
        ))),
    }
}

fn check_password(password: &Password) -> Done {
    match password {
        Password::Hash(hash) if !hash.is_valid() => Err(AuthError::Invalid(
            "the hash of a password must be a bcrypt hash with a cost of 4 to 16".to_owned(),
        )),
        _ => Ok(()),
    }
}

fn check_permission(permission: &Permission) -> Done {
    permission.is_valid().then_some(()).ok_or(AuthError::InvalidRange)
}
