//! Rules for users, roles and tokens, and for the guards of writes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, AuthError, ClusterVersion, Command, Guard, Hold, KeySpan, LimitScope,
    Owner, Password, Permission, PermissionKind, ROOT, RateLimit, Replay, decode_command, split_guard,
};
use raftkv_raft::{Entry, EntryKind};

use super::{Model, Outcome};

/// The part of the state that clients can read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// Whether clients need a login.
    pub is_enabled: bool,
    /// Number of changes that took an auth revision.
    pub changes: u64,
    /// The password and the roles of each user.
    pub users: BTreeMap<String, (Password, BTreeSet<String>)>,
    /// The permissions of each role.
    pub roles: BTreeMap<String, Vec<Permission>>,
    /// The user of each token.
    pub tokens: BTreeMap<String, String>,
    /// Permissions of all clients.
    pub public: Vec<Permission>,
    /// The rate limits, each with the log time of its end.
    pub limits: BTreeMap<LimitScope, (RateLimit, Option<u64>)>,
    /// The size limit of each prefix.
    pub size_limits: BTreeMap<Bytes, u64>,
}

/// The users, with the auth revisions at which guards end.
#[derive(Clone, Debug, Default)]
pub(super) struct Users {
    listed: Listed,
    /// Last creation or loss of a right, for each user.
    narrowed: BTreeMap<String, u64>,
    token_added: BTreeMap<String, u64>,
    token_expires: BTreeMap<String, Option<u64>>,
    public_set: u64,
}

impl Users {
    /// Executes a command, and returns whether it takes an auth revision.
    fn execute(&mut self, command: &AdminCommand, now_us: u64) -> Result<bool, AuthError> {
        let before = self.listed.clone();
        let (listed, next) = (&mut self.listed, before.changes + 2);
        let holders = |role: &String| {
            let holders = before.users.iter().filter(|(_, (_, roles))| roles.contains(role));
            holders.map(|(name, _)| (name.clone(), next)).collect::<Vec<_>>()
        };
        let keep_root = |is_root: bool| match is_root && before.is_enabled {
            true => Err(AuthError::RootNeeded),
            false => Ok(()),
        };
        match command {
            AdminCommand::Enable(_) => {
                let (_, roles) = listed.users.get(ROOT).ok_or(AuthError::RootUserMissing)?;
                roles.get(ROOT).ok_or(AuthError::RootRoleMissing)?;
                listed.is_enabled = true;
                return Ok(false);
            }
            AdminCommand::Disable => listed.is_enabled = false,
            AdminCommand::AddUser { name, password } => {
                if listed
                    .users
                    .insert(name.clone(), (password.clone(), BTreeSet::new()))
                    .is_some()
                {
                    return Err(AuthError::UserExists);
                }
                self.narrowed.insert(name.clone(), next);
            }
            AdminCommand::DeleteUser(name) => {
                keep_root(name == ROOT)?;
                listed.users.remove(name).ok_or(AuthError::UserNotFound)?;
                listed.tokens.retain(|_, user| user != name);
            }
            AdminCommand::SetPassword { name, password } => {
                listed.users.get_mut(name).ok_or(AuthError::UserNotFound)?.0 = password.clone();
                self.narrowed.insert(name.clone(), next);
                return Ok(true);
            }
            AdminCommand::GrantRole { user, role } => {
                listed
                    .users
                    .get_mut(user)
                    .ok_or(AuthError::UserNotFound)?
                    .1
                    .insert(role.clone());
                if role != ROOT && !listed.roles.contains_key(role) {
                    return Err(AuthError::RoleNotFound);
                }
            }
            AdminCommand::RevokeRole { user, role } => {
                keep_root(user == ROOT && role == ROOT)?;
                let (_, roles) = listed.users.get_mut(user).ok_or(AuthError::UserNotFound)?;
                roles.take(role).ok_or(AuthError::RoleNotGranted)?;
                self.narrowed.insert(user.clone(), next);
            }
            AdminCommand::AddRole(name) => {
                if listed.roles.insert(name.clone(), Vec::new()).is_some() {
                    return Err(AuthError::RoleExists);
                }
            }
            AdminCommand::DeleteRole(name) => {
                keep_root(name == ROOT)?;
                listed.roles.remove(name).ok_or(AuthError::RoleNotFound)?;
                for (_, roles) in listed.users.values_mut() {
                    roles.remove(name);
                }
                self.narrowed.extend(holders(name));
            }
            AdminCommand::GrantPermission { role, permission } => {
                let permissions = listed.roles.get_mut(role).ok_or(AuthError::RoleNotFound)?;
                let loses =
                    |old: &Permission| ![old.kind, PermissionKind::ReadWrite].contains(&permission.kind);
                if permissions
                    .iter()
                    .any(|old| old.key == permission.key && loses(old))
                {
                    self.narrowed.extend(holders(role));
                }
                // The tenants draw one range for each first key.
                permissions.retain(|old| old.key != permission.key);
                permissions.push(permission.clone());
                permissions.sort_by(|one, other| one.key.cmp(&other.key));
                return Ok(true);
            }
            AdminCommand::RevokePermission { role, key, .. } => {
                let permissions = listed.roles.get_mut(role).ok_or(AuthError::RoleNotFound)?;
                let place = permissions.iter().position(|old| old.key == key);
                permissions.remove(place.ok_or(AuthError::PermissionNotGranted)?);
                self.narrowed.extend(holders(role));
            }
            AdminCommand::AddToken(token) => {
                listed.users.get(&token.user).ok_or(AuthError::UserNotFound)?;
                if listed
                    .tokens
                    .insert(token.name.clone(), token.user.clone())
                    .is_some()
                {
                    return Err(AuthError::TokenExists);
                }
                self.token_added.insert(token.name.clone(), next);
                self.token_expires.insert(token.name.clone(), token.expires);
            }
            AdminCommand::RevokeToken(name) => {
                drop(listed.tokens.remove(name).ok_or(AuthError::TokenNotFound)?)
            }
            AdminCommand::SetPublic(public) if *public == before.public => {}
            AdminCommand::SetPublic(public) => (listed.public, self.public_set) = (public.clone(), next),
            // The tenants import only users without passwords.
            AdminCommand::Import(import) => {
                for imported in &import.users {
                    let (name, password) = (imported.name.clone(), imported.password.clone());
                    if !before.users.contains_key(&name) {
                        self.execute(&AdminCommand::AddUser { name, password }, now_us)?;
                    }
                    for role in imported.roles.iter().cloned() {
                        let user = imported.name.clone();
                        self.execute(&AdminCommand::GrantRole { user, role }, now_us)?;
                    }
                }
            }
            AdminCommand::SetLimit(limit) => {
                let end_us = limit.duration_ms.map(|ms| now_us + ms * 1000);
                listed.limits.insert(limit.scope.clone(), (limit.clone(), end_us));
            }
            AdminCommand::RemoveLimit(scope) => {
                drop(listed.limits.remove(scope).ok_or(AuthError::LimitNotFound)?)
            }
            AdminCommand::SetSizeLimit(limit) => {
                listed.size_limits.insert(limit.prefix.clone(), limit.max_bytes);
            }
            AdminCommand::RemoveSizeLimit(prefix) => drop(
                listed
                    .size_limits
                    .remove(prefix)
                    .ok_or(AuthError::SizeLimitNotFound)?,
            ),
            _ => unreachable!("the tenants do not draw {command:?}"),
        }
        Ok(self.listed != before)
    }

    /// Keeps only the last hundred of the tokens that have expired at this second.
    fn delete_expired_tokens(&mut self, now: u64) {
        let with_end =
            |name: &String| Some((self.token_expires[name].filter(|end| *end <= now)?, name.clone()));
        let expired = BTreeSet::from_iter(self.listed.tokens.keys().filter_map(with_end));
        for (_, name) in expired.iter().rev().skip(100) {
            self.listed.tokens.remove(name);
        }
    }

    fn holds(&self, guard: &Guard) -> bool {
        match guard {
            Guard::Local | Guard::File { .. } => false,
            Guard::Node => true,
            Guard::Public { since } => *since >= self.public_set,
            Guard::User {
                name,
                since,
                token,
                token_since,
            } => {
                self.listed.users.contains_key(&**name)
                    && *since >= self.narrowed[&**name].max(self.public_set)
                    && token.as_deref().is_none_or(|token| {
                        self.listed.tokens.contains_key(token) && *token_since >= self.token_added[token]
                    })
            }
        }
    }

    fn may_write(&self, name: &str, key: &[u8]) -> bool {
        self.listed.users[name].1.iter().any(|role| {
            let mut permissions = self.listed.roles.get(role).into_iter().flatten();
            role == ROOT || permissions.any(|one| one.writes() && one.span().contains(key))
        })
    }
}

impl Model {
    /// Returns the users after the entry at `index`.
    pub fn users_at(&self, index: u64) -> Listed {
        self.users
            .at_of(index, &())
            .map(|users| users.listed.clone())
            .unwrap_or_default()
    }

    /// Returns whether the users as of an entry let a client read a span. Visitors ask for no span that only two
    /// permissions together would cover.
    pub fn may_read(&self, index: u64, name: Option<&str>, span: &KeySpan) -> bool {
        let Some(Users { listed, .. }) = self.users.at_of(index, &()) else {
            return true;
        };
        let covers = |permission: &Permission| {
            let KeySpan { from, to } = permission.span();
            let ends_within = to.is_none_or(|end| span.to.as_ref().is_some_and(|to| *to <= end));
            permission.reads() && from <= span.from && ends_within
        };
        let user = name.and_then(|name| listed.users.get(name));
        let mut roles = user.into_iter().flat_map(|(_, roles)| roles);
        !listed.is_enabled
            || listed.public.iter().any(covers)
            || roles.any(|role| role == ROOT || listed.roles[role].iter().any(covers))
    }

    pub(super) fn change_users(&mut self, command: &AdminCommand) -> Outcome {
        let mut users = self.users.now(&()).cloned().unwrap_or_default();
        let answer = match users.execute(command, self.log_time_us) {
            Err(error) => AuthAnswer::Refused(error),
            Ok(takes_revision) => {
                if let (AdminCommand::AddToken(new), Some((wall_us, at_us))) = (command, self.wall_time_us)
                    && self.version >= ClusterVersion::V7
                {
                    let leader_us = wall_us.saturating_add(self.log_time_us - at_us);
                    users.delete_expired_tokens(new.created.min(leader_us / 1_000_000));
                }
                users.listed.changes += u64::from(takes_revision);
                let revision = users.listed.changes + 1;
                self.users.set(self.index(), &(), Some(users));
                AuthAnswer::Changed { revision }
            }
        };
        Ok(Answer::Auth(Box::new(answer)))
    }

    /// Notes the leader's time of day. At cluster version 1 it is in the stamp of a tick.
    pub(super) fn follow_wall_time(&mut self, entry: &Entry) {
        let wall_us = match (entry.kind, decode_command(&entry.payload)) {
            (EntryKind::Command, Ok(Command::WallTime { wall_us })) => wall_us,
            (EntryKind::Command, Ok(Command::Tick))
                if entry.stamp.session == 0 && entry.stamp.sequence != 0 =>
            {
                entry.stamp.sequence
            }
            _ => return,
        };
        self.wall_time_us = Some((wall_us, self.log_time_us));
    }

    pub(super) fn size_limits(&self) -> impl Iterator<Item = (&Bytes, &u64)> {
        self.users
            .now(&())
            .into_iter()
            .flat_map(|users| &users.listed.size_limits)
    }

    /// Removes the rate limits whose time has passed.
    pub(super) fn end_limits(&mut self) {
        let limits = self
            .users
            .now(&())
            .into_iter()
            .flat_map(|users| &users.listed.limits);
        let due = limits.filter(|(_, (_, end_us))| end_us.is_some_and(|end_us| end_us <= self.log_time_us));
        for scope in due.map(|(scope, _)| scope.clone()).collect::<Vec<_>>() {
            let _ = self.change_users(&AdminCommand::RemoveLimit(scope));
        }
    }

    /// Returns whether the guard of an entry lets its command run. Otherwise the client learns that it failed.
    pub(super) fn passes_guard(&self, entry: &Entry, command: &Command<'_>) -> bool {
        let (guard, _) = split_guard(&entry.payload).expect("the command was decoded");
        let Some(users) = self.users.now(&()).filter(|users| users.listed.is_enabled) else {
            let Some(Guard::File { name, writes }) = guard else {
                return true;
            };
            let leases = command.used_leases().into_iter();
            let of_others = leases.filter(|id| Owner::of_lease(*id) != Some(Owner::of(&name)));
            let mut keys = of_others.flat_map(|id| self.keys_on(id, self.revision));
            return keys.all(|key| writes.iter().any(|span| span.contains(&key)));
        };
        let is_of_leader = matches!(
            command,
            Command::Tick
                | Command::WallTime { .. }
                | Command::Authors { .. }
                | Command::KeepHistoryFrom { .. }
                | Command::Scrub { .. }
                | Command::Replay(Replay::Release(Hold::Members))
        );
        let guard = guard.unwrap_or(if is_of_leader { Guard::Node } else { Guard::Local });
        if !users.holds(&guard) {
            return false;
        }
        let Guard::User { name, .. } = guard else {
            return true;
        };
        let mut keys = command
            .used_leases()
            .into_iter()
            .flat_map(|id| self.keys_on(id, self.revision));
        keys.all(|key| users.may_write(&name, &key))
    }
}
