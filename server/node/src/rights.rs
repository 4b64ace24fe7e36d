//! The rights of a client: the keys that it may see, and the end of its streams.
//!
//! A node admits requests on many threads. They all decide by an [`Edition`], which the event loop replaces before
//! it carries out the effects of a batch. The server identifies clients and adds the access file; the simulator
//! runs the same decisions for clients with a name.
//!
//! | step | decision |
//! |---|---|
//! | a request arrives | [`Rights::permits`] its [`Need`] |
//! | the node has just started | the request waits (`replica/running/starting.rs`) |
//! | its answer is ready | [`Edition::confirm`] |
//! | the users change | a stream continues while [`Needs::are_met`] |

#[cfg(any(test, feature = "simulation"))]
mod planted;

use raftkv_protocol::{BACKUP_ROLE, Failure, Guard, HistorySubject, KeySpan, Keys, Permission, Request};
use raftkv_raft::simulation::planted;
use raftkv_raft::{RoleName, Time};
use raftkv_replica::{Outage, Replica};
use raftkv_store::AuthState;

/// The keys and calls that a client may use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rights {
    /// The client may do everything.
    pub is_administrator: bool,
    /// The rules list the name of the client.
    pub is_listed: bool,
    /// Keys that the client may read, as ascending spans that do not touch.
    pub reads: Vec<KeySpan>,
    /// Keys that the client may write, in the same form.
    pub writes: Vec<KeySpan>,
    /// The client has the role for backups.
    has_backup_role: bool,
}

impl Rights {
    /// The rights of an administrator, and of all clients where there are no rules.
    #[must_use]
    pub fn unlimited() -> Rights {
        Rights {
            is_administrator: true,
            ..Rights::default()
        }
    }

    /// The rights of a client that the rules do not list.
    #[must_use]
    pub fn public(reads: Vec<KeySpan>) -> Rights {
        Rights {
            reads: KeySpan::joined(reads),
            ..Rights::default()
        }
    }

    /// The rights of a client that the rules list.
    #[must_use]
    pub fn listed(is_administrator: bool, reads: Vec<KeySpan>, writes: Vec<KeySpan>) -> Rights {
        Rights {
            is_administrator,
            is_listed: true,
            reads: KeySpan::joined(reads),
            writes: KeySpan::joined(writes),
            has_backup_role: false,
        }
    }

    /// The rights of the client with this name while authentication is enabled.
    #[must_use]
    pub fn among(users: &AuthState, name: Option<&str>) -> Rights {
        let public = users.public().iter().map(Permission::span);
        let Some(user) = name.and_then(|name| users.user(name)) else {
            return Rights::public(public.collect());
        };
        let own = |is_granted: fn(&Permission) -> bool| {
            let granted = users.permissions(user).filter(move |one| is_granted(one));
            granted.map(Permission::span)
        };
        Rights {
            has_backup_role: user.has_role(BACKUP_ROLE),
            ..Rights::listed(
                user.is_administrator(),
                own(Permission::reads).chain(public).collect(),
                own(Permission::writes).collect(),
            )
        }
    }

    /// Returns whether the client may read all of these keys.
    #[must_use]
    pub fn may_read(&self, keys: &Keys<'_>) -> bool {
        self.is_administrator || is_within(&self.reads, keys)
    }

    /// Returns whether the client may write all of these keys.
    #[must_use]
    pub fn may_write(&self, keys: &Keys<'_>) -> bool {
        self.is_administrator || is_within(&self.writes, keys)
    }

    /// Returns whether the client has this right.
    #[must_use]
    pub fn permits(&self, need: &Need) -> bool {
        match need {
            Need::Read(span) => span.is_empty() || self.may_read(&keys_of(span)),
            Need::Write(span) => span.is_empty() || self.may_write(&keys_of(span)),
            Need::Listed => self.is_listed || self.is_administrator,
            Need::Administrator => self.is_administrator,
            Need::Backup => self.has_backup_role || self.is_administrator,
        }
    }
}

/// Returns whether one of the spans contains all of `keys`.
#[must_use]
pub fn is_within(spans: &[KeySpan], keys: &Keys<'_>) -> bool {
    spans.iter().any(|span| match *keys {
        Keys::One(key) => span.contains(key),
        Keys::Range { from, to } => {
            let ends_within = |end: &[u8]| to.is_some_and(|to| to <= end);
            span.from <= from && span.to.as_deref().is_none_or(ends_within)
        }
    })
}

/// The keys of a span.
#[must_use]
pub fn keys_of(span: &KeySpan) -> Keys<'_> {
    Keys::Range {
        from: &span.from,
        to: span.to.as_deref(),
    }
}

/// A right on which a stream depends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Need {
    /// Reading these keys.
    Read(KeySpan),
    /// Writing these keys.
    Write(KeySpan),
    /// A name that the rules list.
    Listed,
    /// All rights.
    Administrator,
    /// Taking backups, and archiving.
    Backup,
}

impl Need {
    /// The need of a request that begins or continues a stream; `None`: it is complete in itself.
    #[must_use]
    pub fn of(request: &Request) -> Option<Need> {
        Some(match request {
            Request::Range(range) => Need::Read(range.span.clone()),
            Request::Watch(watch) => Need::Read(watch.span.clone()),
            Request::History(history) => Need::Read(match &history.subject {
                HistorySubject::Key(key) => KeySpan::one(key),
                HistorySubject::Diff { span, .. } | HistorySubject::Changes(span) => span.clone(),
            }),
            Request::Backup(_) => Need::Backup,
            _ => return None,
        })
    }

    fn includes(&self, other: &Need) -> bool {
        match (self, other) {
            (Need::Read(own), Need::Read(other)) | (Need::Write(own), Need::Write(other)) => {
                is_within(std::slice::from_ref(own), &keys_of(other))
            }
            _ => self == other,
        }
    }
}

/// All rights on which one stream depends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs(Vec<Need>);

impl Needs {
    /// The needs of a stream that may use all of these rights.
    #[must_use]
    pub fn all_of(rights: &Rights) -> Needs {
        let reads = rights.reads.iter().cloned().map(Need::Read);
        let writes = rights.writes.iter().cloned().map(Need::Write);
        let ranks = [Need::Listed, Need::Administrator, Need::Backup].into_iter();
        let ranks = ranks.filter(|need| rights.permits(need));
        Needs(reads.chain(writes).chain(ranks).collect())
    }

    /// Adds a need, unless an earlier one includes it.
    pub fn add(&mut self, need: Need) {
        if !self.0.iter().any(|own| own.includes(&need)) {
            self.0.push(need);
        }
    }

    /// Returns whether the stream continues for a client with these rights.
    #[must_use]
    pub fn are_met(&self, rights: &Rights) -> bool {
        self.0.iter().all(|need| rights.permits(need))
    }
}

impl From<Need> for Needs {
    fn from(need: Need) -> Needs {
        Needs(vec![need])
    }
}

/// Facts about the age of a node's users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Freshness {
    has_caught_up: bool,
    knows_users: bool,
    must_catch_up: bool,
    may_lag: bool,
}

impl Default for Freshness {
    /// A node without a log knows nothing, not even that its cluster has no users.
    fn default() -> Freshness {
        Freshness {
            has_caught_up: false,
            knows_users: false,
            must_catch_up: true,
            may_lag: true,
        }
    }
}

/// The users that a node has applied, with all that depends on them. It is one value, so no thread sees a part of a
/// change. The default is the edition of a node without a log.
#[derive(Clone, Debug, Default)]
pub struct Edition {
    number: u64,
    users: AuthState,
    freshness: Freshness,
}

impl Edition {
    /// The edition after a poll of the node; `None`: it equals this one.
    #[must_use]
    pub fn after_poll(&self, node: &Replica, now: Time) -> Option<Edition> {
        let (store, raft) = (node.store()?, node.raft()?);
        let (users, has_caught_up) = (store.auth(), node.has_caught_up());
        let is_follower = raft.role() != RoleName::Leader;
        let knows_users = node.knows_users(now);
        // A node that waits for the raise reads nothing through its leader, but an operator must be able to ask it why.
        let can_ask = node.mode().outage != Some(Outage::OldVersion);
        let freshness = Freshness {
            has_caught_up,
            knows_users,
            must_catch_up: !node.knows_cluster()
                || (can_ask && node.leader_term(now).is_some())
                || !knows_users,
            may_lag: users.is_enabled() || is_follower,
        };
        let identity = |users: &AuthState| (users.revision(), users.is_enabled());
        let is_new = identity(users) != identity(&self.users);
        let number = self.number + u64::from(is_new);
        planted!("streams_miss_the_start_of_authentication" if self.is_enabled_by(users) => let number = self.number);
        (is_new || freshness != self.freshness).then(|| Edition {
            number,
            users: users.clone(),
            freshness,
        })
    }

    /// A number that rises whenever the users change. Each stream is checked again then.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The users, roles and tokens.
    #[must_use]
    pub fn users(&self) -> &AuthState {
        &self.users
    }

    /// Returns whether the node has caught up with a leader since its start. Until then it can find that
    /// authentication has long been enabled.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.freshness.has_caught_up
    }

    /// Returns whether a refusal has to wait for the changes that other nodes have acknowledged. A node that has
    /// lost its leader refuses by the users that it knows.
    #[must_use]
    pub fn must_catch_up(&self) -> bool {
        self.freshness.must_catch_up
    }

    /// Returns whether authentication may seem disabled only because the node is starting.
    #[must_use]
    pub fn may_miss_users(&self) -> bool {
        !self.users.is_enabled() && !self.freshness.knows_users
    }

    /// Returns whether another node can have acknowledged a change of users that this one has not applied.
    #[must_use]
    pub fn may_lag(&self) -> bool {
        self.freshness.may_lag
    }

    /// Checks that the client of a read may still get its answer. If the read is part of a stream, only the loss
    /// of its `need` or of the login counts.
    ///
    /// # Errors
    /// Those of [`AuthState::confirm`].
    pub fn confirm(&self, guard: &Guard, need: Option<&Need>) -> Result<(), Failure> {
        let is_permitted = |need| {
            let name = match guard {
                Guard::User { name, .. } if self.users.is_same_login(guard) => Some(&**name),
                Guard::User { .. } => return false,
                _ => None,
            };
            Rights::among(&self.users, name).permits(need)
        };
        match self.users.confirm(guard) {
            Err(_) if need.is_some_and(is_permitted) => Ok(()),
            confirmed => confirmed,
        }
    }
}
