//! The table of users, roles, named tokens and limits.
//!
//! ```text
//! 9 0          the settings: switch, auth revision, public keys
//! 9 1 name     a user
//! 9 2 name     a role
//! 9 3 hash     a token
//! 9 4          all rate limits
//! 9 5          present if the cluster has an archive
//! 9 6          all size limits
//! ```
//! A value is a format version and the item in postcard. `auth/changes.rs` executes the commands,
//! `auth/guards.rs` refuses requests whose rights have ended, and `auth/login_key.rs` keeps the key out of backups.

mod changes;
mod guards;
mod limits;
pub(crate) mod login_key;
mod losses;
mod size_limits;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, KeySpan, Owner, Password, Permission, ROOT, SigningKey, SizeLimit,
    StoredToken,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::context::Context;
use super::{ChangedRows, SHORT_KEY, Table, Tables};
use crate::base::Row;
use crate::effects::kind;
use crate::records::rows::AUTH;
pub use limits::StoredLimit;

const FORMAT_VERSION: u8 = 1;

/// Second bytes of the keys of the rows.
const SETTINGS: u8 = 0;
const USER: u8 = 1;
const ROLE: u8 = 2;
const TOKEN: u8 = 3;
const LIMITS: u8 = 4;
const ARCHIVE: u8 = 5;
const SIZE_LIMITS: u8 = 6;

/// LSM key of the settings. Each change of the table writes this row.
pub(crate) const SETTINGS_ROW: &[u8] = &[AUTH, SETTINGS];

/// Rows by their keys; `None` deletes a row.
type Rows = BTreeMap<Bytes, Option<Bytes>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Settings {
    /// Number of changes, except those that enabled authentication.
    changes: u64,
    /// Present while authentication is enabled.
    key: Option<SigningKey>,
    /// True if no backup has `key`. The format version of the row stores this.
    #[serde(skip)]
    is_key_private: bool,
    public: Vec<Permission>,
    /// Auth revision at which `public` was set.
    public_since: u64,
}

/// A stored user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct User {
    /// The password.
    pub password: Password,
    /// Auth revision at which the password was set. Login tokens are bound to it.
    pub password_since: u64,
    /// Names of the roles, ascending.
    pub roles: Vec<String>,
    /// Auth revision since which the user has lost no right and no password.
    rights_since: u64,
}

impl User {
    /// Returns whether the user has this role.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|own| own == role)
    }

    /// Returns whether the user may do everything.
    #[must_use]
    pub fn is_administrator(&self) -> bool {
        self.has_role(ROOT)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Token {
    token: StoredToken,
    /// Auth revision at which the token was stored.
    since: u64,
}

/// The users, roles and tokens as of one entry. A copy takes constant time.
///
/// # Invariants
/// * Each role of a user exists, or is `root`. The user of each token exists.
/// * `owners` has each user once, `writable` each role, and `token_hashes` each token.
/// * While authentication is enabled, the user `root` has the role `root`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthState {
    settings: Arc<Settings>,
    users: OrdMap<String, Arc<User>>,
    roles: OrdMap<String, Arc<Vec<Permission>>>,
    /// The keys that each role may write, ascending and disjoint.
    writable: OrdMap<String, Arc<[KeySpan]>>,
    tokens: OrdMap<[u8; 32], Arc<Token>>,
    owners: OrdMap<Owner, String>,
    token_hashes: OrdMap<String, [u8; 32]>,
    limits: Arc<Vec<StoredLimit>>,
    /// The first deadline among `limits`.
    next_deadline_us: Option<u64>,
    size_limits: Arc<Vec<SizeLimit>>,
    /// Stored here because snapshots, backups and archives all have this table.
    expects_archive: bool,
    /// Size of the rows of users, roles and tokens, in bytes.
    size_bytes: usize,
}

impl AuthState {
    /// Returns whether the users decide about all requests.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.settings.key.is_some()
    }

    /// The auth revision. Together with [`AuthState::is_enabled`] it identifies the state.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.settings.changes + 1
    }

    /// The key of login tokens; `None`: authentication is disabled, or the state comes from a backup.
    #[must_use]
    pub fn signing_key(&self) -> Option<&SigningKey> {
        self.settings.key.as_ref().filter(|_| !self.settings.lacks_key())
    }

    /// Keys that all clients may read.
    #[must_use]
    pub fn public(&self) -> &[Permission] {
        &self.settings.public
    }

    /// The user with this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(|user| &**user)
    }

    /// Name of the user that is this owner.
    #[must_use]
    pub fn name_of(&self, owner: Owner) -> Option<&str> {
        self.owners.get(&owner).map(String::as_str)
    }

    pub(crate) fn is_administrator(&self, owner: Owner) -> bool {
        let user = self.name_of(owner).and_then(|name| self.user(name));
        user.is_some_and(User::is_administrator)
    }

    /// All users, ascending by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (name.as_str(), &**user))
    }

    /// The permissions of the role with this name.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&[Permission]> {
        self.roles.get(name).map(|role| role.as_slice())
    }

    /// All roles, ascending by name.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &[Permission])> {
        self.roles
            .iter()
            .map(|(name, role)| (name.as_str(), role.as_slice()))
    }

    /// The permissions of all roles of a user.
    pub fn permissions<'a>(&'a self, user: &'a User) -> impl Iterator<Item = &'a Permission> {
        user.roles.iter().filter_map(|role| self.role(role)).flatten()
    }

    /// The token with this hash.
    #[must_use]
    pub fn token(&self, hash: &[u8; 32]) -> Option<&StoredToken> {
        self.tokens.get(hash).map(|stored| &stored.token)
    }

    /// All tokens, ascending by name.
    pub fn tokens(&self) -> impl Iterator<Item = &StoredToken> {
        self.token_hashes.values().filter_map(|hash| self.token(hash))
    }

    /// Keys and values of all rows, ascending. There are none before the first change.
    pub(crate) fn rows(&self) -> Vec<(Bytes, Bytes)> {
        let settings = Some(&*self.settings).filter(|settings| **settings != Settings::default());
        let users = self
            .users()
            .map(|(name, user)| row(USER, name.as_bytes(), Some(user)));
        let roles = self
            .roles()
            .map(|(name, role)| row(ROLE, name.as_bytes(), Some(&role)));
        let tokens = self.tokens.iter();
        let tokens = tokens.map(|(hash, token)| row(TOKEN, hash, Some(&**token)));
        let rows = settings.map(Settings::row).into_iter();
        let rows = rows.chain(users).chain(roles).chain(tokens).chain([
            self.limits_row(),
            self.archive_row(),
            self.size_limits_row(),
        ]);
        rows.filter_map(|row| Some((row.key, row.value?))).collect()
    }

    /// Returns whether an archiver has reported, and no administrator has ended the archive since.
    pub fn expects_archive(&self) -> bool {
        self.expects_archive
    }

    fn archive_row(&self) -> Row {
        row(ARCHIVE, &[], self.expects_archive.then_some(&true))
    }

    /// Replaces or deletes a user, and returns the row. The next two functions do the same for other items.
    fn set_user(&mut self, name: &str, user: Option<User>) -> Row {
        let user = user.map(Arc::new);
        let old = match &user {
            Some(user) => {
                self.owners.insert(Owner::of(name), name.to_owned());
                self.users.insert(name.to_owned(), Arc::clone(user))
            }
            None => {
                self.owners.remove(&Owner::of(name));
                self.users.remove(name)
            }
        };
        self.counted(USER, name.as_bytes(), old.as_deref(), user.as_deref())
    }

    fn set_role(&mut self, name: &str, role: Option<Vec<Permission>>) -> Row {
        let role = role.map(Arc::new);
        let old = match &role {
            Some(role) => {
                let writes = role.iter().filter(|permission| permission.writes());
                let spans = KeySpan::joined(writes.map(Permission::span).collect());
                self.writable.insert(name.to_owned(), spans.into());
                self.roles.insert(name.to_owned(), Arc::clone(role))
            }
            None => {
                self.writable.remove(name);
                self.roles.remove(name)
            }
        };
        self.counted(ROLE, name.as_bytes(), old.as_deref(), role.as_deref())
    }

    fn set_token(&mut self, hash: [u8; 32], token: Option<Token>) -> Row {
        let token = token.map(Arc::new);
        let old = self.tokens.remove(&hash);
        if let Some(old) = &old {
            self.token_hashes.remove(&old.token.name);
        }
        if let Some(new) = &token {
            self.token_hashes.insert(new.token.name.clone(), hash);
            self.tokens.insert(hash, Arc::clone(new));
        }
        self.counted(TOKEN, &hash, old.as_deref(), token.as_deref())
    }

    /// Adjusts the size for a changed item, and returns its row.
    fn counted<T: Serialize>(&mut self, kind: u8, name: &[u8], old: Option<&T>, new: Option<&T>) -> Row {
        let size = |row: &Row| row.value.as_ref().map_or(0, |value| row.key.len() + value.len());
        let (old, new) = (row(kind, name, old), row(kind, name, new));
        self.size_bytes = self.size_bytes + size(&new) - size(&old);
        new
    }
}

fn row<T: Serialize>(kind: u8, name: &[u8], item: Option<&T>) -> Row {
    let encode = |item| postcard::to_allocvec(&(FORMAT_VERSION, item)).expect("plain data always encodes");
    Row {
        key: [&[AUTH, kind], name].concat().into(),
        value: item.map(|item| encode(item).into()),
    }
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, &'static str> {
    let item = value.strip_prefix(&[FORMAT_VERSION]);
    match postcard::take_from_bytes(item.ok_or("a row of the users has an unknown format version")?) {
        Ok((item, [])) => Ok(item),
        _ => Err("a row of the users cannot be decoded"),
    }
}

/// The state, with its changes since the last freeze.
#[derive(Clone, Default)]
pub(crate) struct AuthTable {
    state: AuthState,
    changed: Rows,
    changed_bytes: u64,
}

/// Encoded rows contain hashes, so `Debug` leaves them out.
impl std::fmt::Debug for AuthTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AuthTable(revision {})", self.state.revision())
    }
}

impl Table for AuthTable {
    fn key_spaces(&self) -> &'static [u8] {
        &[AUTH]
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        let [_, kind, name @ ..] = key else {
            return Err(SHORT_KEY);
        };
        let text = || str::from_utf8(name).map_err(|_| "the name of a user or role is not UTF-8");
        match *kind {
            SETTINGS => self.state.settings = Arc::new(Settings::decode(value)?),
            USER => drop(self.state.set_user(text()?, Some(decode(value)?))),
            ROLE => drop(self.state.set_role(text()?, Some(decode(value)?))),
            TOKEN => {
                let hash = name.try_into().map_err(|_| SHORT_KEY)?;
                self.state.set_token(hash, Some(decode(value)?));
            }
            LIMITS => self.state.set_limits(decode(value)?),
            ARCHIVE => self.state.expects_archive = decode(value)?,
            SIZE_LIMITS => self.state.size_limits = Arc::new(decode(value)?),
            _ => return Err("a row of the users has an unknown kind"),
        }
        Ok(())
    }

    fn changed_bytes(&self) -> u64 {
        self.changed_bytes
    }

    fn take_changed(&mut self) -> Box<dyn ChangedRows> {
        self.changed_bytes = 0;
        let rows = std::mem::take(&mut self.changed).into_iter();
        Box::new(rows.map(|(key, value)| Row { key, value }).collect::<Vec<_>>())
    }
}

impl Tables {
    /// The users, roles and tokens.
    #[must_use]
    pub fn auth(&self) -> &AuthState {
        &self.auth.state
    }
}

impl AuthTable {
    /// Applies a change completely, or not at all.
    pub(crate) fn change_auth(&mut self, command: &AdminCommand, context: &mut Context<'_>) -> Answer {
        let answer = match changes::execute(&self.state, command, context) {
            Err(error) => AuthAnswer::Refused(error),
            Ok((state, rows)) => {
                for (key, value) in rows {
                    let bytes = value.as_deref().unwrap_or_default();
                    context.effects.add(kind::AUTH_ROW, state.revision());
                    context.effects.add_bytes(&key);
                    context.effects.add_bytes(&login_key::for_digest(&key, bytes));
                    self.changed_bytes += (size_of::<Row>() + key.len() + bytes.len()) as u64;
                    self.changed.insert(key, value);
                }
                self.state = state;
                let revision = self.state.revision();
                AuthAnswer::Changed { revision }
            }
        };
        Answer::Auth(Box::new(answer))
    }
}
