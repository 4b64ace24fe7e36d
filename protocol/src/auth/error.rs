//! Refusals of requests about users, roles and tokens.

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Reason why a request about users, roles or tokens had no effect. New variants are appended.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AuthError {
    /// The name of a new user is empty.
    #[error("the name of the user is empty")]
    UserNameEmpty,
    /// The name of a new role is empty.
    #[error("the name of the role is empty")]
    RoleNameEmpty,
    /// The name is taken.
    #[error("the user exists already")]
    UserExists,
    /// No user has this name.
    #[error("the user does not exist: `kvctl user list` shows the users")]
    UserNotFound,
    /// The name is taken.
    #[error("the role exists already")]
    RoleExists,
    /// No role has this name.
    #[error("the role does not exist: `kvctl role list` shows the roles")]
    RoleNotFound,
    /// The role to revoke is not one of the user's.
    #[error("the user does not have this role")]
    RoleNotGranted,
    /// The permission to revoke is not one of the role's.
    #[error("the role has no permission for exactly these keys")]
    PermissionNotGranted,
    /// The permission names no key.
    #[error("the permission names no key: its first key must not be empty, and must lie before its end")]
    InvalidRange,
    /// Authentication cannot be enabled without the user `root`.
    #[error("the user root does not exist: add it, and grant it the role root")]
    RootUserMissing,
    /// Authentication cannot be enabled unless `root` has the role `root`.
    #[error("the user root does not have the role root: grant it first")]
    RootRoleMissing,
    /// The change would leave the cluster without its administrator.
    #[error("the user root and its role root must stay while authentication is enabled")]
    RootNeeded,
    /// The name or the hash is taken.
    #[error("a token with this name or secret exists already: `kvctl token list` shows the tokens")]
    TokenExists,
    /// No token has this name.
    #[error("the token does not exist: `kvctl token list` shows the tokens")]
    TokenNotFound,
    /// A login needs authentication to be enabled.
    #[error("authentication is not enabled")]
    NotEnabled,
    /// The user does not exist, or has another password.
    #[error("the user name or the password is wrong")]
    LoginFailed,
    /// The user was created without a password.
    #[error("the user has no password: log in with a certificate or token")]
    NoPassword,
    /// An argument is invalid, or a limit is reached. The text names the cause.
    #[error("{0}")]
    Invalid(String),
    /// No rate limit has this scope.
    #[error("the rate limit does not exist: `kvctl limit list` shows the limits")]
    LimitNotFound,
    /// No size limit has this prefix.
    #[error("the size limit does not exist: `kvctl limit list` shows the limits")]
    SizeLimitNotFound,
}
