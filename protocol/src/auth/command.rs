//! Changes of users, roles and tokens, in the form in which they are written to the log.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{LimitScope, Permission, RateLimit, Role, SizeLimit};
use crate::{ClusterVersion, Forgetting};

/// Lowest and highest cost of a bcrypt hash. A check at the highest takes seconds.
const COSTS: std::ops::RangeInclusive<u8> = 4..=16;

/// A bcrypt hash in its usual text form, such as `$2a$10$...`. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash(pub String);

impl PasswordHash {
    /// Returns whether the text has the form of a bcrypt hash with a cost of 4 to 16.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"./".contains(&byte);
        match self.0.splitn(4, '$').collect::<Vec<_>>()[..] {
            ["", "2a" | "2b" | "2x" | "2y", cost, rest] => {
                cost.len() == 2
                    && cost.parse().is_ok_and(|cost| COSTS.contains(&cost))
                    && rest.len() == 53
                    && rest.bytes().all(is_digit)
            }
            _ => false,
        }
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(..)")
    }
}

/// The stored password of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Password {
    /// The user is meant to have none. etcd's `UserChangePassword` does not set one.
    Never,
    /// The user has none at present.
    Unset,
    /// Hash of the password.
    Hash(PasswordHash),
}

/// Random key that signs login tokens. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey(pub [u8; 32]);

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey(..)")
    }
}

/// A named, long-lived token. `Debug` does not show its hash.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredToken {
    /// Name of the token, unique in the cluster.
    pub name: String,
    /// The user that it identifies.
    pub user: String,
    /// SHA-256 of the token.
    pub hash: [u8; 32],
    /// Time of its creation, in seconds since 1970.
    pub created: u64,
    /// Time from which it is invalid, in seconds since 1970.
    pub expires: Option<u64>,
}

impl fmt::Debug for StoredToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoredToken({:?} of {:?})", self.name, self.user)
    }
}

/// A user in an [`AuthImport`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedUser {
    /// Name of the user.
    pub name: String,
    /// With [`Password::Unset`], an existing user keeps the password.
    pub password: Password,
    /// Roles to grant.
    pub roles: Vec<String>,
}

/// Users, roles and tokens that are added together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuthImport {
    /// Roles. An existing one gets these permissions instead of its own.
    pub roles: Vec<Role>,
    /// Users. An existing one keeps its roles and gets these as well.
    pub users: Vec<ImportedUser>,
    /// Tokens. One that its user has already keeps its name, and gets this expiry.
    pub tokens: Vec<StoredToken>,
    /// Replacement for the keys that all clients may read; `None`: they stay.
    pub public: Option<Vec<Permission>>,
}

/// An atomic change that is reserved for administrators, mostly of users, roles or tokens. New variants are appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminCommand {
    /// Makes the users of the cluster decide about all requests. Needs the user `root` with the role `root`.
    Enable(SigningKey),
    /// Disables authentication. Users, roles and named tokens stay; login tokens end.
    Disable,
    /// Creates a user.
    AddUser {
        /// Name of the user.
        name: String,
        /// The password.
        password: Password,
    },
    /// Deletes the user with this name, and the user's tokens.
    DeleteUser(String),
    /// Replaces the password of a user, and ends the user's login tokens.
    SetPassword {
        /// Name of the user.
        name: String,
        /// The password.
        password: Password,
    },
    /// Gives a role to a user. The role `root` need not exist.
    GrantRole {
        /// Name of the user.
        user: String,
        /// Name of the role.
        role: String,
    },
    /// Takes a role from a user.
    RevokeRole {
        /// Name of the user.
        user: String,
        /// Name of the role.
        role: String,
    },
    /// Creates a role with this name and no permissions.
    AddRole(String),
    /// Deletes the role with this name, and takes it from all users.
    DeleteRole(String),
    /// Adds a permission to a role, or replaces the kind of the one with the same keys.
    GrantPermission {
        /// Name of the role.
        role: String,
        /// The permission.
        permission: Permission,
    },
    /// Removes the permission with exactly these keys from a role.
    RevokePermission {
        /// Name of the role.
        role: String,
        /// See [`Permission::key`].
        key: Bytes,
        /// See [`Permission::end`].
        end: Bytes,
    },
    /// Adds a named token.
    AddToken(StoredToken),
    /// Deletes the token with this name.
    RevokeToken(String),
    /// Replaces the keys that all clients may read, also anonymous ones. The permissions must be for reading.
    SetPublic(Vec<Permission>),
    /// Adds many users, roles and tokens. It does not enable authentication, and can be repeated.
    Import(AuthImport),
    /// Adds a rate limit, or replaces that of the same scope.
    SetLimit(RateLimit),
    /// Removes the rate limit of this scope.
    RemoveLimit(LimitScope),
    /// Replaces a key of login tokens that was set before cluster version 3, because backups may have it. That ends
    /// all login tokens. A newer key stays.
    RenewKey(SigningKey),
    /// Sets whether the cluster has an archive, so that its nodes warn when no archiver reports.
    ExpectArchive(bool),
    /// Drops idempotency keys with their stored answers, and returns [`Holdings::Forgotten`](crate::Holdings::Forgotten).
    Forget(Forgetting),
    /// Adds a size limit, or replaces that of the same prefix.
    SetSizeLimit(SizeLimit),
    /// Removes the size limit of this prefix.
    RemoveSizeLimit(Bytes),
}

impl AdminCommand {
    /// The lowest cluster version that has the command.
    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        match self {
            AdminCommand::Enable(_)
            | AdminCommand::Disable
            | AdminCommand::AddUser { .. }
            | AdminCommand::DeleteUser(_)
            | AdminCommand::SetPassword { .. }
            | AdminCommand::GrantRole { .. }
            | AdminCommand::RevokeRole { .. }
            | AdminCommand::AddRole(_)
            | AdminCommand::DeleteRole(_)
            | AdminCommand::GrantPermission { .. }
            | AdminCommand::RevokePermission { .. }
            | AdminCommand::AddToken(_)
            | AdminCommand::RevokeToken(_)
            | AdminCommand::SetPublic(_)
            | AdminCommand::Import(_) => ClusterVersion::V2,
            AdminCommand::SetLimit(_) | AdminCommand::RemoveLimit(_) | AdminCommand::RenewKey(_) => {
                ClusterVersion::V3
            }
            AdminCommand::ExpectArchive(_) => ClusterVersion::V4,
            AdminCommand::Forget(_) => ClusterVersion::V5,
            AdminCommand::SetSizeLimit(_) | AdminCommand::RemoveSizeLimit(_) => ClusterVersion::V8,
        }
    }

    /// Returns whether the leader proposes this command by itself, so that it carries the rights of no client.
    #[must_use]
    pub fn is_of_the_leader(&self) -> bool {
        matches!(
            self,
            AdminCommand::ExpectArchive(true) | AdminCommand::Forget(Forgetting::Beyond(_))
        )
    }

    /// Returns whether the command adds data. The others are accepted also when the disk is nearly full, so
    /// that rights can always be taken away.
    #[must_use]
    pub fn grows(&self) -> bool {
        matches!(
            self,
            AdminCommand::AddUser { .. }
                | AdminCommand::AddRole(_)
                | AdminCommand::GrantPermission { .. }
                | AdminCommand::AddToken(_)
                | AdminCommand::Import(_)
        )
    }
}
