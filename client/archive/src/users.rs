//! Applies later revocations to the users of a state.
//!
//! A client keeps only the access that it has both in that state and in the later one, and logs in with its later
//! password. Later users, tokens and grants are not added, except for `root` if authentication was enabled.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use raftkv_cli::escaped;
use raftkv_protocol::{KeySpan, Password, Permission, PermissionKind, ROOT, SigningKey, StoredToken};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The first two bytes of the keys of the rows. These and the next types repeat the stored format, which
/// `server/store/src/tables/auth.rs` defines.
const SETTINGS: [u8; 2] = [9, 0];
const USER: [u8; 2] = [9, 1];
const ROLE: [u8; 2] = [9, 2];
const TOKEN: [u8; 2] = [9, 3];
/// The first byte of a value. The settings can have a later one, with the same fields.
const FORMAT: u8 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Settings {
    changes: u64,
    /// Present while authentication is enabled. It is a placeholder, which a restore replaces.
    key: Option<SigningKey>,
    public: Vec<Permission>,
    public_since: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct User {
    password: Password,
    password_since: u64,
    roles: Vec<String>,
    rights_since: u64,
}

impl User {
    fn is_administrator(&self) -> bool {
        self.roles.iter().any(|role| role == ROOT)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Token {
    token: StoredToken,
    since: u64,
}

/// A change that takes access away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Revocation {
    Token(String),
    TokenExpiry(String),
    User(String),
    Password(String),
    RoleOfUser { user: String, role: String },
    Role(String),
    Permissions(String),
    PublicKeys,
    OpenAccess,
}

impl fmt::Display for Revocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |name: &String| escaped(name.as_bytes()).to_string();
        match self {
            Revocation::Token(name) => write!(f, "token {} is revoked", shown(name)),
            Revocation::TokenExpiry(name) => write!(f, "token {} expires earlier", shown(name)),
            Revocation::User(name) => write!(f, "user {} is deleted", shown(name)),
            Revocation::Password(name) => write!(f, "the password of {} is changed", shown(name)),
            Revocation::RoleOfUser { user, role } => {
                write!(f, "user {} loses the role {}", shown(user), shown(role))
            }
            Revocation::Role(name) => write!(f, "role {} is deleted", shown(name)),
            Revocation::Permissions(name) => write!(f, "role {} loses permissions", shown(name)),
            Revocation::PublicKeys => f.write_str("fewer keys are public"),
            Revocation::OpenAccess => f.write_str("authentication is enabled"),
        }
    }
}

/// The table of users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Users {
    /// With the format of their row.
    settings: Option<(u8, Settings)>,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Vec<Permission>>,
    tokens: BTreeMap<[u8; 32], Token>,
    /// The rows that grant no access, such as that of the rate limits.
    others: BTreeMap<Bytes, Bytes>,
}

impl Users {
    /// Decodes the rows; `None` if one has an unknown format.
    pub(crate) fn decode(rows: &[(Bytes, Bytes)]) -> Option<Users> {
        let mut all = Users::default();
        for (key, value) in rows {
            let (&kind, name) = key.split_first_chunk()?;
            let text = || String::from_utf8(name.to_vec()).ok();
            match kind {
                SETTINGS => all.settings = Some((*value.first()?, item(value)?)),
                USER => drop(all.users.insert(text()?, item(value)?)),
                ROLE => drop(all.roles.insert(text()?, item(value)?)),
                TOKEN => drop(all.tokens.insert(name.try_into().ok()?, item(value)?)),
                _ => drop(all.others.insert(key.clone(), value.clone())),
            }
        }
        Some(all)
    }

    /// Encodes the rows, ascending.
    pub(crate) fn encode(&self) -> Vec<(Bytes, Bytes)> {
        let mut rows = self.others.clone();
        rows.extend((self.settings.iter()).map(|settings| row(SETTINGS, &[], settings)));
        rows.extend((self.users.iter()).map(|(name, user)| row(USER, name.as_bytes(), &(FORMAT, user))));
        rows.extend((self.roles.iter()).map(|(name, role)| row(ROLE, name.as_bytes(), &(FORMAT, role))));
        rows.extend((self.tokens.iter()).map(|(hash, token)| row(TOKEN, hash, &(FORMAT, token))));
        rows.into_iter().collect()
    }

    fn is_enabled(&self) -> bool {
        matches!(self.settings, Some((_, Settings { key: Some(_), .. })))
    }

    /// Takes away the access that the `later` users lack, and returns what that was.
    pub(crate) fn revoke_like(&mut self, later: &Users) -> Vec<Revocation> {
        let mut revoked = Vec::new();
        self.revoke_tokens(later, &mut revoked);
        self.revoke_users(later, &mut revoked);
        self.roles.retain(|name, permissions| {
            let Some(later) = later.roles.get(name) else {
                revoked.push(Revocation::Role(name.clone()));
                return false;
            };
            revoked.extend(narrow(permissions, later).then(|| Revocation::Permissions(name.clone())));
            true
        });
        if let Some(((_, own), (_, later))) = self.settings.as_mut().zip(later.settings.as_ref()) {
            revoked.extend(narrow(&mut own.public, &later.public).then_some(Revocation::PublicKeys));
        }
        if later.is_enabled() && !self.is_enabled() {
            self.enable_like(later);
            revoked.push(Revocation::OpenAccess);
        }
        revoked
    }

    fn revoke_tokens(&mut self, later: &Users, revoked: &mut Vec<Revocation>) {
        let mut tokens = Vec::from_iter(std::mem::take(&mut self.tokens).into_values());
        tokens.sort_by(|one, other| one.token.name.cmp(&other.token.name));
        for mut own in tokens {
            let same = later.tokens.get(&own.token.hash).map(|same| &same.token);
            let Some(same) = same.filter(|same| same.user == own.token.user) else {
                revoked.push(Revocation::Token(own.token.name));
                continue;
            };
            if same.expires.unwrap_or(u64::MAX) < own.token.expires.unwrap_or(u64::MAX) {
                own.token.expires = same.expires;
                revoked.push(Revocation::TokenExpiry(own.token.name.clone()));
            }
            self.tokens.insert(own.token.hash, own);
        }
    }

    fn revoke_users(&mut self, later: &Users, revoked: &mut Vec<Revocation>) {
        self.users.retain(|name, user| {
            let Some(same) = later.users.get(name) else {
                revoked.push(Revocation::User(name.clone()));
                return false;
            };
            if user.password != same.password {
                user.password = same.password.clone();
                revoked.push(Revocation::Password(name.clone()));
            }
            let lost = user.roles.extract_if(.., |role| !same.roles.contains(role));
            revoked.extend(lost.map(|role| Revocation::RoleOfUser {
                user: name.clone(),
                role,
            }));
            true
        });
    }

    /// Enables authentication, which needs the user `root` with the role `root`.
    fn enable_like(&mut self, later: &Users) {
        let (_, settings) = self.settings.get_or_insert((FORMAT, Settings::default()));
        settings.key = later.settings.as_ref().and_then(|(_, later)| later.key.clone());
        let Some(root) = later.users.get(ROOT) else { return };
        let revision = settings.changes + 1;
        let root = self.users.entry(ROOT.to_owned()).or_insert(User {
            password: root.password.clone(),
            password_since: revision,
            roles: Vec::new(),
            rights_since: revision,
        });
        if let Err(place) = root.roles.binary_search_by(|role| role.as_str().cmp(ROOT)) {
            root.roles.insert(place, ROOT.to_owned());
        }
    }

    /// Returns whether the change from `before` has locked out the administrators, at this time in seconds since 1970.
    ///
    /// The table says nothing about certificates. If it had no password or token of an administrator even before, they
    /// use certificates, and can still do so.
    pub(crate) fn locks_out(&self, before: &Users, now: u64) -> bool {
        let has_root = self.users.get(ROOT).is_some_and(User::is_administrator);
        self.is_enabled() && !has_root || before.admits_administrator(now) && !self.admits_administrator(now)
    }

    fn admits_administrator(&self, now: u64) -> bool {
        let has_token = |name: &String| {
            let mut tokens = self.tokens.values().map(|stored| &stored.token);
            tokens.any(|token| token.user == *name && token.expires.is_none_or(|end| now < end))
        };
        let mut administrators = self.users.iter().filter(|(_, user)| user.is_administrator());
        !self.is_enabled()
            || administrators
                .any(|(name, user)| matches!(user.password, Password::Hash(_)) || has_token(name))
    }
}

fn item<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    let (item, rest) = postcard::take_from_bytes(value.get(1..)?).ok()?;
    rest.is_empty().then_some(item)
}

fn row(kind: [u8; 2], name: &[u8], value: &impl Serialize) -> (Bytes, Bytes) {
    let value = postcard::to_allocvec(value).expect("plain data always encodes");
    ([&kind, name].concat().into(), value.into())
}

/// Reduces `own` to what `later` permits too. Returns whether anything was lost; otherwise the list keeps its form.
fn narrow(own: &mut Vec<Permission>, later: &[Permission]) -> bool {
    let spans = |list: &[Permission], allows: fn(&Permission) -> bool| {
        KeySpan::joined(
            list.iter()
                .filter(|one| allows(one))
                .map(Permission::span)
                .collect(),
        )
    };
    let kinds = [Permission::reads, Permission::writes];
    let kept = kinds.map(|allows| intersection(&spans(own, allows), &spans(later, allows)));
    if kept == kinds.map(|allows| spans(own, allows)) {
        return false;
    }
    let [reads, mut writes] = kept;
    own.clear();
    for span in &reads {
        let kind = match writes.extract_if(.., |written| written == span).count() {
            0 => PermissionKind::Read,
            _ => PermissionKind::ReadWrite,
        };
        own.push(Permission::new(kind, span));
    }
    own.extend(
        writes
            .iter()
            .map(|span| Permission::new(PermissionKind::Write, span)),
    );
    own.sort_by(|one, other| one.key.cmp(&other.key));
    true
}

fn intersection(ones: &[KeySpan], others: &[KeySpan]) -> Vec<KeySpan> {
    let common = |one: &KeySpan, other: &KeySpan| KeySpan {
        from: (&one.from).max(&other.from).clone(),
        to: one.to.iter().chain(&other.to).min().cloned(),
    };
    let pairs = ones
        .iter()
        .flat_map(|one| others.iter().map(move |other| common(one, other)));
    KeySpan::joined(pairs.filter(|span| !span.is_empty()).collect())
}

#[cfg(test)]
mod tests {
    use PermissionKind::{Read, ReadWrite, Write};

    use super::*;

    fn permissions(list: &[(PermissionKind, &str)]) -> Vec<Permission> {
        let permission =
            |(kind, prefix): &(_, &str)| Permission::new(*kind, &KeySpan::prefix(prefix.as_bytes()));
        list.iter().map(permission).collect()
    }

    #[test]
    fn a_role_keeps_the_keys_that_it_has_at_both_times() {
        let own = [(ReadWrite, "a/"), (Read, "a/b/")];
        for (later, kept) in [
            (&[(ReadWrite, "")][..], &own[..]),
            (&[(Read, "a/"), (Write, "a/")], &own),
            (&[(Read, "")], &[(Read, "a/")]),
            (&[(ReadWrite, "a/c/"), (ReadWrite, "b/")], &[(ReadWrite, "a/c/")]),
            (&[(Write, "a/"), (Read, "a/c/")], &[(Write, "a/"), (Read, "a/c/")]),
            (&[(ReadWrite, "b/")], &[]),
        ] {
            let mut narrowed = permissions(&own);
            assert_eq!(
                narrow(&mut narrowed, &permissions(later)),
                kept != own,
                "{later:?}"
            );
            assert_eq!(narrowed, permissions(kept), "{later:?}");
        }
    }

    /// Users whose only administrator has no password, and at most a token with this number and expiry.
    fn root_with(token: Option<(u8, Option<u64>)>) -> Users {
        let root = User {
            password: Password::Never,
            password_since: 1,
            roles: vec![ROOT.to_owned()],
            rights_since: 1,
        };
        let token = token.map(|(number, expires)| StoredToken {
            name: "admin".to_owned(),
            user: ROOT.to_owned(),
            hash: [number; 32],
            created: 0,
            expires,
        });
        let settings = Settings {
            key: Some(SigningKey([0; 32])),
            ..Settings::default()
        };
        Users {
            settings: Some((FORMAT, settings)),
            users: [(ROOT.to_owned(), root)].into(),
            tokens: BTreeMap::from_iter(token.map(|token| (token.hash, Token { token, since: 1 }))),
            ..Users::default()
        }
    }

    #[test]
    fn only_the_loss_of_the_last_login_locks_the_administrators_out() {
        let (lasting, by_certificate) = (root_with(Some((1, None))), root_with(None));
        for (before, later, locks_out) in [
            (&lasting, root_with(Some((1, Some(101)))), false),
            (&lasting, root_with(Some((1, Some(100)))), true),
            (&lasting, root_with(Some((2, None))), true),
            (&by_certificate, root_with(None), false),
            (&by_certificate, Users::default(), true),
            (&Users::default(), root_with(Some((1, None))), true),
        ] {
            let mut after = before.clone();
            after.revoke_like(&later);
            assert_eq!(after.locks_out(before, 100), locks_out, "{before:?} {later:?}");
            assert_eq!(Users::decode(&after.encode()), Some(after));
        }
    }
}
