//! Management of the cluster's users, roles and tokens.

use std::time::SystemTime;

use bytes::Bytes;
use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, AuthError, AuthImport, AuthRequest, AuthStatus, Identity, KeySpan,
    LimitScope, Permission, PermissionKind, PrefixSize, RateLimit, Reason, Request, Role, Secret, SizeLimit,
    StoredToken, TokenInfo, UserInfo,
};
use raftkv_tls::token::{Token, TokenError, TokenHash};
use thiserror::Error;

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::login::Credentials;

/// Reason why a call of [`Auth`] failed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum AuthFailure {
    /// The call contradicts the present users and roles. Nothing was changed.
    #[error(transparent)]
    Refused(#[from] AuthError),
    /// The request failed, or the client may not send it.
    #[error(transparent)]
    Request(#[from] Error),
    /// No token could be generated.
    #[error(transparent)]
    Token(#[from] TokenError),
}

/// Users, roles, tokens and rate limits of a cluster, from [`Client::auth`].
///
/// The calls need an administrator unless their description says otherwise. A change holds
/// for all nodes and returns the auth revision after it. It is not sent again if its answer is lost.
///
/// ```no_run
/// # use raftkv_client::{AuthFailure, Client, KeySpan, PermissionKind};
/// # async fn example(client: Client) -> Result<(), AuthFailure> {
/// let auth = client.auth();
/// auth.add_role("app").await?;
/// auth.grant_permission("app", PermissionKind::ReadWrite, &KeySpan::prefix(b"app/")).await?;
/// auth.add_user("alice", Some("her password")).await?;
/// auth.grant_role("alice", "app").await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Every call fails with an [`AuthFailure`].
#[derive(Clone, Debug)]
pub struct Auth(Client);

impl Client {
    /// Returns the calls that manage users, roles and tokens.
    #[must_use]
    pub fn auth(&self) -> Auth {
        Auth(self.clone())
    }

    pub(crate) async fn identity(&self) -> Result<Identity, Error> {
        let answer = self.execute(Request::Auth(Box::new(AuthRequest::WhoAmI))).await?;
        if let Answer::Auth(answer) = &answer
            && let AuthAnswer::Identity(identity) = &**answer
        {
            return Ok(identity.clone());
        }
        Err(unexpected("an identity", &answer, Applied::No))
    }
}

#[expect(
    clippy::missing_errors_doc,
    reason = "the type describes the errors of all calls"
)]
impl Auth {
    /// Returns the name and rights of this client. Any client can ask, also without a leader.
    pub async fn whoami(&self) -> Result<Identity, AuthFailure> {
        Ok(self.0.identity().await?)
    }

    /// Returns the state of authentication. Any client can ask.
    pub async fn status(&self) -> Result<AuthStatus, AuthFailure> {
        match self.ask(AuthRequest::Status).await? {
            AuthAnswer::Status(status) => Ok(status),
            other => Err(wrong("the state of authentication", other, Applied::No)),
        }
    }

    /// Makes the users decide about all requests. The user `root` must exist and have the role `root`.
    pub async fn enable(&self) -> Result<u64, AuthFailure> {
        self.change(AuthRequest::Enable).await
    }

    /// Disables authentication. Users, roles and named tokens stay stored.
    pub async fn disable(&self) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::Disable).await
    }

    /// Returns all users, ordered by name.
    pub async fn users(&self) -> Result<Vec<UserInfo>, AuthFailure> {
        self.some_users(AuthRequest::Users).await
    }

    /// Returns a user. Users can read their own entry.
    pub async fn user(&self, name: &str) -> Result<UserInfo, AuthFailure> {
        let mut users = self.some_users(AuthRequest::User(name.to_owned())).await?;
        Ok(users.pop().ok_or(AuthError::UserNotFound)?)
    }

    /// Creates a user. Without a password the user logs in by certificate or token.
    pub async fn add_user(&self, name: &str, password: Option<&str>) -> Result<u64, AuthFailure> {
        let (name, password) = (name.to_owned(), password.map(secret));
        self.change(AuthRequest::AddUser { name, password }).await
    }

    /// Replaces or removes the password of a user, and ends the logins with the old one.
    pub async fn set_password(&self, name: &str, password: Option<&str>) -> Result<u64, AuthFailure> {
        let (name, password) = (name.to_owned(), password.map(secret));
        self.change(AuthRequest::SetPassword { name, password }).await
    }

    /// Replaces the password of this client's own user, and ends the user's other logins by password. It needs no
    /// administrator. A client that logs in by password continues with the new one; calls that it makes during the
    /// change can be refused.
    pub async fn change_password(&self, current: &str, new: &str) -> Result<u64, AuthFailure> {
        let request = AuthRequest::ChangePassword {
            current: secret(current),
            new: secret(new),
        };
        let revision = self.change(request).await?;
        if let Some(Credentials::Password(login)) = self.0.endpoints(|endpoints| endpoints.credentials()) {
            login.replace_password(secret(new));
        }
        Ok(revision)
    }

    /// Deletes a user and the user's tokens.
    pub async fn delete_user(&self, name: &str) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::DeleteUser(name.to_owned())).await
    }

    /// Gives a role to a user. The role `root` permits everything and need not be created.
    pub async fn grant_role(&self, user: &str, role: &str) -> Result<u64, AuthFailure> {
        let (user, role) = (user.to_owned(), role.to_owned());
        self.command(AdminCommand::GrantRole { user, role }).await
    }

    /// Takes a role from a user.
    pub async fn revoke_role(&self, user: &str, role: &str) -> Result<u64, AuthFailure> {
        let (user, role) = (user.to_owned(), role.to_owned());
        self.command(AdminCommand::RevokeRole { user, role }).await
    }

    /// Returns all roles, ordered by name.
    pub async fn roles(&self) -> Result<Vec<Role>, AuthFailure> {
        self.some_roles(AuthRequest::Roles).await
    }

    /// Returns a role. Users can read their own roles.
    pub async fn role(&self, name: &str) -> Result<Role, AuthFailure> {
        let mut roles = self.some_roles(AuthRequest::Role(name.to_owned())).await?;
        Ok(roles.pop().ok_or(AuthError::RoleNotFound)?)
    }

    /// Creates a role without permissions.
    pub async fn add_role(&self, name: &str) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::AddRole(name.to_owned())).await
    }

    /// Deletes a role, and takes it from all users.
    pub async fn delete_role(&self, name: &str) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::DeleteRole(name.to_owned())).await
    }

    /// Adds a permission to a role. It replaces a permission for the same keys.
    pub async fn grant_permission(
        &self,
        role: &str,
        kind: PermissionKind,
        keys: &KeySpan,
    ) -> Result<u64, AuthFailure> {
        let permission = self.as_stored(role, Permission::new(kind, keys)).await?;
        let role = role.to_owned();
        self.command(AdminCommand::GrantPermission { role, permission })
            .await
    }

    /// Removes the permission for exactly these keys from a role.
    pub async fn revoke_permission(&self, role: &str, keys: &KeySpan) -> Result<u64, AuthFailure> {
        let wanted = Permission::new(PermissionKind::Read, keys);
        let Permission { key, end, .. } = self.as_stored(role, wanted).await?;
        let role = role.to_owned();
        self.command(AdminCommand::RevokePermission { role, key, end })
            .await
    }

    /// Replaces the keys that all clients may read, also anonymous ones.
    pub async fn set_public(&self, keys: &[KeySpan]) -> Result<u64, AuthFailure> {
        let reads = keys
            .iter()
            .map(|span| Permission::new(PermissionKind::Read, span));
        self.command(AdminCommand::SetPublic(reads.collect())).await
    }

    /// Returns all named tokens without their secrets, ordered by name.
    pub async fn tokens(&self) -> Result<Vec<TokenInfo>, AuthFailure> {
        match self.ask(AuthRequest::Tokens).await? {
            AuthAnswer::Tokens(tokens) => Ok(tokens),
            other => Err(wrong("tokens", other, Applied::No)),
        }
    }

    /// Generates a token for a user, and stores its hash under `name`. The secret cannot be read again.
    pub async fn issue_token(
        &self,
        name: &str,
        user: &str,
        expires: Option<SystemTime>,
    ) -> Result<Token, AuthFailure> {
        let token = Token::generate()?;
        let seconds = |time: SystemTime| {
            time.duration_since(SystemTime::UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs()
        };
        let stored = StoredToken {
            name: name.to_owned(),
            user: user.to_owned(),
            hash: TokenHash::of(token.secret().as_bytes()).to_bytes(),
            created: seconds(SystemTime::now()),
            expires: expires.map(seconds),
        };
        self.command(AdminCommand::AddToken(stored)).await?;
        Ok(token)
    }

    /// Deletes a named token. Its connections end on all nodes.
    pub async fn revoke_token(&self, name: &str) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::RevokeToken(name.to_owned())).await
    }

    /// Adds users, roles and tokens in one atomic change. The call can be repeated.
    pub async fn import(&self, import: AuthImport) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::Import(import)).await
    }

    /// Returns all rate limits, with their remaining times.
    pub async fn limits(&self) -> Result<Vec<RateLimit>, AuthFailure> {
        match self.ask(AuthRequest::Limits).await? {
            AuthAnswer::Limits(limits) => Ok(limits),
            other => Err(wrong("rate limits", other, Applied::No)),
        }
    }

    /// Adds a rate limit, or replaces that of the same scope. It holds also while
    /// authentication is disabled.
    ///
    /// ```no_run
    /// # use raftkv_client::{AuthFailure, Client, LimitScope, RateLimit};
    /// # async fn example(client: Client) -> Result<(), AuthFailure> {
    /// let mut limit = RateLimit::new(LimitScope::User("batch".into()));
    /// limit.calls_per_second = Some(100);
    /// client.auth().set_limit(limit).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn set_limit(&self, limit: RateLimit) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::SetLimit(limit)).await
    }

    /// Removes the rate limit of a scope.
    pub async fn remove_limit(&self, scope: LimitScope) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::RemoveLimit(scope)).await
    }

    /// Returns all size limits, with the sizes of their prefixes.
    pub async fn size_limits(&self) -> Result<Vec<PrefixSize>, AuthFailure> {
        match self.ask(AuthRequest::SizeLimits).await {
            Ok(AuthAnswer::SizeLimits(sizes)) => Ok(sizes),
            Ok(other) => Err(wrong("size limits", other, Applied::No)),
            Err(AuthFailure::Request(Error::Rejected(failure)))
                if Reason::of(&failure) == Some(Reason::VersionTooLow) =>
            {
                Ok(Vec::new())
            }
            Err(failure) => Err(failure),
        }
    }

    /// Adds a size limit, or replaces that of the same prefix. It needs cluster version 8.
    pub async fn set_size_limit(&self, limit: SizeLimit) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::SetSizeLimit(limit)).await
    }

    /// Removes the size limit of a prefix.
    pub async fn remove_size_limit(&self, prefix: impl Into<Bytes>) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::RemoveSizeLimit(prefix.into())).await
    }

    /// Tells the cluster that it has no archive any more.
    #[doc(hidden)]
    pub async fn forget_archive(&self) -> Result<u64, AuthFailure> {
        self.command(AdminCommand::ExpectArchive(false)).await
    }

    /// Gives a permission the form in which the role has the same keys. etcd's clients can name one key in two ways.
    async fn as_stored(&self, role: &str, wanted: Permission) -> Result<Permission, AuthFailure> {
        let stored = self.role(role).await?.permissions.into_iter();
        let mut same = stored.filter(|stored| stored.is_valid() && stored.span() == wanted.span());
        let kind = wanted.kind;
        Ok(same
            .next()
            .map_or_else(|| wanted.clone(), |stored| Permission { kind, ..stored }))
    }

    async fn some_users(&self, request: AuthRequest) -> Result<Vec<UserInfo>, AuthFailure> {
        match self.ask(request).await? {
            AuthAnswer::Users(users) => Ok(users),
            other => Err(wrong("users", other, Applied::No)),
        }
    }

    async fn some_roles(&self, request: AuthRequest) -> Result<Vec<Role>, AuthFailure> {
        match self.ask(request).await? {
            AuthAnswer::Roles(roles) => Ok(roles),
            other => Err(wrong("roles", other, Applied::No)),
        }
    }

    async fn command(&self, command: AdminCommand) -> Result<u64, AuthFailure> {
        self.change(AuthRequest::Change(command)).await
    }

    async fn change(&self, request: AuthRequest) -> Result<u64, AuthFailure> {
        // An earlier change can have ended this client's connection. A read replaces it, whereas a change that is lost
        // with it would have an unknown outcome.
        self.ask(AuthRequest::Status).await?;
        match self.ask(request).await? {
            AuthAnswer::Changed { revision } => Ok(revision),
            other => Err(wrong("an auth revision", other, Applied::Unknown)),
        }
    }

    async fn ask(&self, request: AuthRequest) -> Result<AuthAnswer, AuthFailure> {
        let applied = if request.is_change() {
            Applied::Unknown
        } else {
            Applied::No
        };
        match self.0.execute(Request::Auth(Box::new(request))).await? {
            Answer::Auth(answer) => match *answer {
                AuthAnswer::Refused(error) => Err(error.into()),
                answer => Ok(answer),
            },
            other => Err(unexpected("an answer about users", &other, applied).into()),
        }
    }
}

fn secret(password: &str) -> Secret {
    Secret(password.to_owned())
}

fn wrong(expected: &'static str, answer: AuthAnswer, applied: Applied) -> AuthFailure {
    unexpected(expected, &Answer::Auth(Box::new(answer)), applied).into()
}
