//! Users, roles and tokens of a cluster: what clients ask, and what they are told.
//!
//! The node that receives an [`AuthRequest`] hashes its password, if any. Only an [`AdminCommand`] enters the log.

mod command;
mod error;
pub(crate) mod guard;
mod permission;
mod rate_limit;
mod size_limit;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use command::{AdminCommand, AuthImport, ImportedUser, Password, PasswordHash, SigningKey, StoredToken};
pub use error::AuthError;
pub(crate) use guard::is_guarded;
pub use guard::{Guard, split_guard};
pub use permission::{Permission, PermissionKind};
pub use rate_limit::{
    LimitScope, MAX_LIMITED_PREFIX_BYTES, MAX_RATE_LIMITS, Network, NetworkError, RateLimit,
};
pub use size_limit::{MAX_SIZE_LIMITS, PrefixSize, SizeLimit};

use crate::{Grouping, Holdings, HoldingsQuestion, KeySpan, SIZE_LIMITS, Top};

/// Name of the user that must exist while authentication is enabled, and of the role that may do everything.
pub const ROOT: &str = "root";

/// Maximum length of the name of a user, role or token, in bytes.
pub const MAX_AUTH_NAME_BYTES: usize = 255;

/// Maximum length of a password, in bytes. bcrypt would ignore the rest.
pub const MAX_PASSWORD_BYTES: usize = 72;

/// Beginning of the tokens that a login by password returns.
pub const LOGIN_TOKEN_PREFIX: &str = "rkl_";

/// A password or a token. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// A request about users, roles and tokens. It is reserved for administrators unless its description says
/// otherwise. Every change is answered with [`AuthAnswer::Changed`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthRequest {
    /// Returns [`AuthAnswer::Status`] to any client.
    Status,
    /// Returns [`AuthAnswer::Identity`] to any client. It needs no leader.
    WhoAmI,
    /// Exchanges a password for [`AuthAnswer::LoginToken`], for any client. The token is used like any other.
    /// The rights of the present connection stay the same.
    Login {
        /// Name of the user.
        name: String,
        /// The password.
        password: Secret,
    },
    /// Returns [`AuthAnswer::Users`] with all users.
    Users,
    /// Returns [`AuthAnswer::Users`] with this user. Users can read their own entry.
    User(String),
    /// Returns [`AuthAnswer::Roles`] with all roles.
    Roles,
    /// Returns [`AuthAnswer::Roles`] with this role. Users can read their own roles.
    Role(String),
    /// Returns [`AuthAnswer::Tokens`].
    Tokens,
    /// Enables authentication; see [`AdminCommand::Enable`].
    Enable,
    /// Creates a user.
    AddUser {
        /// Name of the user.
        name: String,
        /// `None`: the user logs in only by certificate or token.
        password: Option<Secret>,
    },
    /// Replaces the password of a user, and ends the user's login tokens.
    SetPassword {
        /// Name of the user.
        name: String,
        /// `None`: the user logs in only by certificate or token.
        password: Option<Secret>,
    },
    /// Executes a change that needs no preparation by the node.
    Change(AdminCommand),
    /// Returns [`AuthAnswer::Top`] after a sample. It needs no leader. A client gets
    /// the load of the cluster, a node that of the listener.
    Top(Grouping),
    /// Returns [`AuthAnswer::Limits`].
    Limits,
    /// Replaces the password of the client's own user, and ends the user's login tokens. Any user with a password can
    /// send it.
    ChangePassword {
        /// The present password. A token does not count as one.
        current: Secret,
        /// The new password; not empty.
        new: Secret,
    },
    /// Returns [`AuthAnswer::Holdings`].
    Holdings(HoldingsQuestion),
    /// Returns [`AuthAnswer::SizeLimits`].
    SizeLimits,
}

impl AuthRequest {
    /// The feature bits that a node needs to decode the request.
    #[must_use]
    pub fn features(&self) -> u64 {
        match self {
            AuthRequest::SizeLimits
            | AuthRequest::Change(AdminCommand::SetSizeLimit(_) | AdminCommand::RemoveSizeLimit(_)) => {
                SIZE_LIMITS
            }
            _ => 0,
        }
    }

    /// Returns whether the request can change something.
    #[must_use]
    pub fn is_change(&self) -> bool {
        match self {
            AuthRequest::Status
            | AuthRequest::WhoAmI
            | AuthRequest::Top(_)
            | AuthRequest::Login { .. }
            | AuthRequest::Users
            | AuthRequest::User(_)
            | AuthRequest::Roles
            | AuthRequest::Role(_)
            | AuthRequest::Tokens
            | AuthRequest::Holdings(_)
            | AuthRequest::Limits
            | AuthRequest::SizeLimits => false,
            AuthRequest::Enable
            | AuthRequest::AddUser { .. }
            | AuthRequest::SetPassword { .. }
            | AuthRequest::ChangePassword { .. }
            | AuthRequest::Change(_) => true,
        }
    }
}

/// Answer to an [`AuthRequest`] or an [`AdminCommand`]. Lists are ordered by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthAnswer {
    /// The request contradicts the present users and roles; nothing was changed.
    Refused(AuthError),
    /// The change was applied, or was in effect already.
    Changed {
        /// The auth revision afterwards.
        revision: u64,
    },
    /// State of authentication.
    Status(AuthStatus),
    /// The client of this connection.
    Identity(Identity),
    /// A token that all nodes accept until the user gets a new password or is deleted, or authentication is
    /// disabled. The settings of the nodes can also let it expire.
    LoginToken(Secret),
    /// Users.
    Users(Vec<UserInfo>),
    /// Roles.
    Roles(Vec<Role>),
    /// All named tokens.
    Tokens(Vec<TokenInfo>),
    /// The heaviest consumers.
    Top(Box<Top>),
    /// All rate limits, with their remaining times.
    Limits(Vec<RateLimit>),
    /// What is charged to clients.
    Holdings(Holdings),
    /// All size limits, ascending by prefix.
    SizeLimits(Vec<PrefixSize>),
}

/// The rules that decide about the clients of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RuleSource {
    /// There are none: every client may do everything.
    #[default]
    None,
    /// The node's file of `--access`.
    File,
    /// The users of the cluster: authentication is enabled.
    Users,
}

/// State of authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuthStatus {
    /// The rules at the answering node.
    pub rules: RuleSource,
    /// The auth revision: 1 at first, plus 1 for each change except [`AdminCommand::Enable`].
    pub revision: u64,
    /// Keys that all clients may read while authentication is enabled.
    pub public: Vec<Permission>,
}

/// The way in which a client has identified itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LoginMethod {
    /// The client is anonymous.
    #[default]
    None,
    /// A certificate.
    Certificate,
    /// A long-lived token.
    Token,
    /// A password, or the token of a login by password.
    Password,
}

/// A client and its rights.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Identity {
    /// Name of the client; `None`: it is anonymous.
    pub name: Option<String>,
    /// Origin of the name.
    pub method: LoginMethod,
    /// The rules at the answering node.
    pub rules: RuleSource,
    /// True if the client may do everything.
    pub is_administrator: bool,
    /// Roles of the user.
    pub roles: Vec<String>,
    /// Keys that the client may read, ascending.
    pub reads: Vec<KeySpan>,
    /// Keys that the client may write, ascending.
    pub writes: Vec<KeySpan>,
    /// Expiry of the client's token, in seconds since 1970.
    pub expires: Option<u64>,
}

/// A user, without the hash of the password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserInfo {
    /// Name of the user.
    pub name: String,
    /// Names of the roles, ascending.
    pub roles: Vec<String>,
    /// True if the user can log in by password.
    pub has_password: bool,
}

/// A named set of permissions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Role {
    /// Name of the role.
    pub name: String,
    /// The permissions, ascending by first key.
    pub permissions: Vec<Permission>,
}

impl Role {
    /// Creates a role.
    #[must_use]
    pub fn new(name: String, permissions: Vec<Permission>) -> Role {
        Role { name, permissions }
    }
}

/// A named token, without its hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TokenInfo {
    /// Name of the token.
    pub name: String,
    /// The user that it identifies.
    pub user: String,
    /// Time of its creation or import, in seconds since 1970.
    pub created: u64,
    /// Time from which it is invalid, in seconds since 1970.
    pub expires: Option<u64>,
}
