//! Guards: a node admits a request by the rules that it has applied, which can be outdated. The guard names
//! those rules, and is checked again where the request takes effect.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use raftkv_protocol::{
    Command, ErrorCode, Failure, Guard, Hold, KeySpan, LeaseId, Owner, Reason, Replay, split_guard,
};
use raftkv_raft::Entry;
use raftkv_raft::simulation::planted;

use super::{AuthState, User};
use crate::tables::leases::Leases;
use crate::tables::shares::Caller;

impl AuthState {
    /// The guard for the present rights of a user, who has logged in with the token of this hash, if any.
    /// Without such a user it is the guard for the rights of all clients.
    #[must_use]
    pub fn guard(&self, name: Option<&str>, token: Option<&[u8; 32]>) -> Guard {
        let public_since = self.settings.public_since;
        let Some((name, user)) = name.and_then(|name| Some((name, self.user(name)?))) else {
            return Guard::Public { since: public_since };
        };
        let token = token.and_then(|hash| self.tokens.get(hash));
        Guard::User {
            name: name.into(),
            since: user.rights_since.max(public_since),
            token: token.map(|stored| stored.token.name.as_str().into()),
            token_since: token.map_or(0, |stored| stored.since),
        }
    }

    /// Checks that no right which the guard stands for was taken away.
    ///
    /// # Errors
    /// `not_serving`, after which clients repeat the request. It is then checked by the present rules.
    pub fn confirm(&self, guard: &Guard) -> Result<(), Failure> {
        let holds = match guard {
            _ if !self.is_enabled() => true,
            Guard::Local | Guard::File { .. } => false,
            Guard::Node => true,
            Guard::Public { since } => *since == self.settings.public_since,
            Guard::User { name, since, .. } => {
                let is_unchanged = |user: &User| user.rights_since.max(self.settings.public_since) == *since;
                self.user(name).is_some_and(is_unchanged) && self.is_same_login(guard)
            }
        };
        holds.then_some(()).ok_or_else(Reason::outdated_rights)
    }

    /// Returns whether the user of a guard still has the password and the token of that time.
    pub fn is_same_login(&self, guard: &Guard) -> bool {
        let Guard::User {
            name,
            since,
            token,
            token_since,
        } = guard
        else {
            return false;
        };
        let stored = |name: &str| self.tokens.get(self.token_hashes.get(name)?);
        match token {
            Some(token) => stored(token).is_some_and(|stored| stored.since == *token_since),
            None => self.user(name).is_some_and(|user| user.password_since <= *since),
        }
    }

    /// The client that the guard of an entry names.
    pub(crate) fn caller(&self, entry: &Entry) -> Option<Caller> {
        let (guard, _) = split_guard(&entry.payload).expect("the command was decoded");
        let (owner, has_quota) = match guard? {
            Guard::User { name, .. } => (
                Some(Owner::of(&name)),
                !self.user(&name).is_some_and(User::is_administrator),
            ),
            Guard::File { name, .. } => (Some(Owner::of(&name)), true),
            Guard::Local | Guard::Node => (None, false),
            Guard::Public { .. } => return None,
        };
        Some(Caller { owner, has_quota })
    }

    /// Checks that the client of an entry still has the rights with which it was admitted, and that it may
    /// write all keys of the leases that it uses.
    pub(crate) fn check_guard(
        &self,
        table: &Leases,
        payload: &[u8],
        command: &Command<'_>,
    ) -> Result<(), Failure> {
        let (guard, _) = split_guard(payload).expect("the command was decoded");
        let Some(guard) = guard else {
            return match needs_guard(command) {
                true => self.confirm(&Guard::Local),
                false => Ok(()),
            };
        };
        self.confirm(&guard)?;
        let mut leases = command.used_leases();
        leases.retain(|id| table.key_count(*id) > 0);
        if leases.is_empty() {
            return Ok(());
        }
        leases.sort_unstable();
        leases.dedup();
        let of_file;
        let writes: Vec<&[KeySpan]> = match &guard {
            Guard::File { name, writes } => {
                leases.retain(|id| Owner::of_lease(*id) != Some(Owner::of(name)));
                of_file = KeySpan::joined(writes.to_vec());
                vec![&of_file[..]]
            }
            Guard::User { name, .. } => match self.user(name) {
                Some(user) if self.is_enabled() && !user.is_administrator() => {
                    let of_roles = user.roles.iter().filter_map(|role| self.writable.get(role));
                    of_roles.map(|spans| &spans[..]).collect()
                }
                _ => return Ok(()),
            },
            Guard::Public { .. } => Vec::new(),
            Guard::Local | Guard::Node => return Ok(()),
        };
        planted!("permissions_joined_for_each_entry" => drop(KeySpan::joined(writes.concat())));
        match leases
            .into_iter()
            .find(|id| !has_only_keys_in(table, *id, &writes))
        {
            None => Ok(()),
            // The refusal must not name the key.
            Some(id) => Err(Failure::new(
                ErrorCode::PermissionDenied,
                format!("this client may not write all keys of lease {id}, so it may not use that lease"),
            )),
        }
    }
}

/// Returns whether each key of a lease lies in one of these lists of ascending, disjoint spans. It looks at one key for
/// each span, however many the lease has, and passes each list only once.
fn has_only_keys_in(table: &Leases, id: LeaseId, lists: &[&[KeySpan]]) -> bool {
    let mut rests = lists.to_vec();
    let starts = lists.iter().enumerate();
    let mut starts: BinaryHeap<_> = starts
        .filter_map(|(at, spans)| Some(Reverse((&spans.first()?.from[..], at))))
        .collect();
    let mut next = table.keys_from(id, &[]).next();
    while let Some(key) = next.clone() {
        let key = key.as_bytes();
        let Some(Reverse((_, at))) = starts.pop().filter(|Reverse((from, _))| *from <= key) else {
            return false;
        };
        let spans = rests[at];
        let rest = &spans[spans.partition_point(|span| span.to.as_ref().is_some_and(|to| to[..] <= *key))..];
        rests[at] = rest;
        let Some(span) = rest.first() else { continue };
        starts.push(Reverse((&span.from[..], at)));
        if span.contains(key) {
            next = span.to.as_ref().and_then(|to| table.keys_from(id, to).next());
        }
    }
    true
}

/// Returns false for the leader's own commands.
fn needs_guard(command: &Command<'_>) -> bool {
    if let Command::Admin(change) = command {
        return !change.is_of_the_leader();
    }
    !matches!(
        command,
        Command::Tick
            | Command::WallTime { .. }
            | Command::Authors { .. }
            | Command::KeepHistoryFrom { .. }
            | Command::Scrub { .. }
            | Command::Replay(Replay::Release(Hold::Members))
    )
}
