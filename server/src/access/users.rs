//! The users of the cluster as this node has applied them, for all threads that admit requests.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use raftkv_protocol::{
    Failure, Guard, Header, KeySpan, LeaseId, LeaseQuery, Owner, Permission, Request, Response,
};
use tokio::sync::watch;

use super::passwords::Passwords;
use super::{ANONYMOUS, Admitted, Basis, Grants, Listing, Rank};
use crate::store::AuthState;

/// A way to send requests to this node.
pub(crate) trait NodeAccess {
    /// Sends a request and waits for its response.
    fn call(&self, request: Admitted) -> impl Future<Output = Result<Response, Failure>>;
}

/// The cheapest request whose answer shows that the node has applied all acknowledged writes.
pub(super) fn barrier() -> Request {
    Request::Lease(LeaseQuery::One(LeaseId(0)))
}

/// Waits until the node has applied all acknowledged writes.
pub(super) async fn pass_barrier(node: &impl NodeAccess) -> Result<Header, Failure> {
    let response = node.call(barrier().into()).await?;
    response.outcome.map(|_| response.header)
}

/// Facts about the age of the node's users.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Freshness {
    /// The node has started, and may lack rules that it or others have enforced before.
    pub(crate) is_starting: bool,
    /// The cluster can have users, and a leader can tell which.
    pub(crate) can_catch_up: bool,
    /// Another node can have acknowledged a change of users that this one has not applied.
    pub(crate) may_lag: bool,
}

/// The applied users. The event loop publishes them before the answers of its batch.
#[derive(Debug, Default)]
pub(crate) struct Users {
    applied: watch::Sender<Arc<Applied>>,
    /// Number of changes of `applied`, which can be read without a lock.
    generation: AtomicU64,
    is_starting: AtomicBool,
    can_catch_up: AtomicBool,
    may_lag: AtomicBool,
    pub(crate) passwords: Passwords,
}

/// A user's name, and the hash of the named token with which the user has logged in.
type Holder = (String, Option<[u8; 32]>);

/// One state of the users.
#[derive(Debug, Default)]
pub(crate) struct Applied {
    pub(crate) state: AuthState,
    /// Permissions of the users that have logged in under this state.
    compiled: Mutex<HashMap<Holder, Arc<Grants>>>,
}

impl Users {
    /// Publishes the applied state, and returns whether it is a new one.
    pub(crate) fn publish(&self, state: &AuthState, freshness: Freshness) -> bool {
        let identity = |state: &AuthState| (state.revision(), state.is_enabled());
        let is_new = identity(state) != identity(&self.applied.borrow().state);
        if is_new {
            self.applied.send_replace(Arc::new(Applied {
                state: state.clone(),
                compiled: Mutex::default(),
            }));
            self.generation.fetch_add(1, Ordering::Release);
        }
        self.is_starting.store(freshness.is_starting, Ordering::Release);
        self.can_catch_up.store(freshness.can_catch_up, Ordering::Release);
        self.may_lag.store(freshness.may_lag, Ordering::Release);
        is_new
    }

    pub(crate) fn applied(&self) -> Arc<Applied> {
        Arc::clone(&self.applied.borrow())
    }

    /// Number that differs for each published state.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Applied>> {
        self.applied.subscribe()
    }

    /// Returns whether the users decide about all requests.
    pub(crate) fn is_enabled(&self) -> bool {
        self.generation() > 0 && self.applied.borrow().state.is_enabled()
    }

    /// See [`AuthState::confirm`].
    pub(crate) fn confirm(&self, guard: &Guard) -> Result<(), Failure> {
        match self.generation() {
            0 => Ok(()),
            _ => self.applied.borrow().state.confirm(guard),
        }
    }

    pub(super) fn is_starting(&self) -> bool {
        self.is_starting.load(Ordering::Acquire)
    }

    pub(super) fn may_lag(&self) -> bool {
        self.may_lag.load(Ordering::Acquire)
    }

    /// Waits for the changes that were acknowledged elsewhere, so that a refusal is not caused by lag. A node
    /// without a leader does not wait, unless it is starting.
    pub(crate) async fn catch_up(&self, node: &impl NodeAccess) -> Result<(), Failure> {
        if self.can_catch_up.load(Ordering::Acquire) || self.is_starting() {
            pass_barrier(node).await?;
        }
        Ok(())
    }
}

impl Applied {
    /// The entry of a certificate's name among the users.
    pub(crate) fn listing(&self, name: Option<&str>) -> Listing {
        let user = name.and_then(|name| self.state.user(name));
        Listing {
            is_listed: user.is_some(),
            is_limited: user.is_none_or(|user| !user.is_administrator()),
        }
    }

    /// Permissions of the client with this name, which has logged in with the token of this hash, if any.
    pub(super) fn grants(&self, name: Option<&str>, token: Option<[u8; 32]>) -> Arc<Grants> {
        let state = &self.state;
        let public = state.public().iter();
        let basis = || Basis::Users(state.guard(name, token.as_ref()));
        let Some((name, user)) = name.and_then(|name| Some((name, state.user(name)?))) else {
            return Arc::new(Grants {
                name: name.unwrap_or(ANONYMOUS).to_owned(),
                reads: spans(public),
                basis: basis(),
                ..Grants::nothing()
            });
        };
        let compile = || {
            let own = || state.permissions(user);
            Arc::new(Grants {
                name: name.to_owned(),
                rank: match user.is_administrator() {
                    true => Rank::Administrator,
                    false => Rank::Client,
                },
                reads: spans(own().filter(|one| one.reads()).chain(public)),
                writes: spans(own().filter(|one| one.writes())),
                owner: Some(Owner::of(name)),
                basis: basis(),
            })
        };
        let mut compiled = self.compiled.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(compiled.entry((name.to_owned(), token)).or_insert_with(compile))
    }
}

impl Grants {
    /// Permissions of a user in this state.
    pub(crate) fn of_user(state: &AuthState, name: &str) -> Arc<Grants> {
        let applied = Applied {
            state: state.clone(),
            ..Applied::default()
        };
        applied.grants(Some(name), None)
    }
}

fn spans<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Vec<KeySpan> {
    KeySpan::joined(permissions.map(Permission::span).collect())
}
