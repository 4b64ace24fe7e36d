//! The users of the cluster as this node has applied them, for all threads that admit requests.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use raftkv_node::rights::{Edition, Need, Rights};
use raftkv_protocol::{
    ErrorCode, Failure, Guard, Header, LeaseId, LeaseQuery, Owner, RateLimit, Request, Response,
};
use raftkv_raft::{RoleName, Time};
use raftkv_replica::Replica;
use raftkv_store::{AuthState, LeaseCallers, Store, StoredLimit};
use tokio::sync::watch;

use super::audit::{self, KnownLogins, MemberRequests};
use super::key_renewal::KeyRenewal;
use super::limiter::{Limiter, is_stop};
use super::login_expiry::LoginExpiry;
use super::passwords::Passwords;
use super::{ANONYMOUS, Admitted, Basis, Grants, Listing};
use crate::load::LoadMeter;

const USERS_UNKNOWN: &str = "this node does not know the users of its cluster yet; the request changed nothing, retry or use another node";

const USERS_MISSING: &str = "this node serves no clients, because only users would keep strangers out, and the cluster \
    has none: run `kvctl auth setup` at another node, or restart this one with --access, required client certificates \
    or --trusted-network";

/// A way to send requests to this node.
pub(crate) trait NodeAccess {
    /// Sends a request and waits for its response.
    fn call(&self, request: Admitted) -> impl Future<Output = Result<Response, Failure>>;
}

/// The cheapest request whose answer shows that the node has applied all acknowledged writes.
pub(crate) fn barrier() -> Request {
    Request::Lease(LeaseQuery::One(LeaseId(0)))
}

/// Waits until the node has applied all acknowledged writes.
pub(super) async fn pass_barrier(node: &impl NodeAccess) -> Result<Header, Failure> {
    // This guard fails only at a node that serves no clients for lack of users.
    let guard = Some(Guard::Node);
    let response = node
        .call(Admitted {
            guard,
            ..barrier().into()
        })
        .await?;
    response.outcome.map(|_| response.header)
}

/// The applied users. The event loop publishes them before the answers of its batch.
#[derive(Debug, Default)]
pub(crate) struct Users {
    applied: watch::Sender<Arc<Applied>>,
    /// See [`Users::require`].
    are_required: AtomicBool,
    pub(crate) passwords: Passwords,
    pub(crate) login_expiry: LoginExpiry,
    pub(super) key_renewal: KeyRenewal,
    /// The load that the clients cause.
    pub(crate) load: LoadMeter,
    pub(crate) member_requests: MemberRequests,
    pub(super) known_logins: KnownLogins,
    pub(super) token_uses: super::expiring::Uses,
    /// Log time of the last batch in which there were rate limits, in microseconds.
    log_time_us: AtomicU64,
    /// The leases as of the last batch, while a limit has the rate 0. A copy makes their next changes dearer.
    lease_callers: Mutex<LeaseCallers>,
}

/// A user's name, and the hash of the named token with which the user has logged in.
type Holder = (String, Option<[u8; 32]>);

/// One state of the users.
#[derive(Debug, Default)]
pub(crate) struct Applied {
    edition: Edition,
    limiter: Option<Arc<Limiter>>,
    /// Permissions of the users that have logged in under this state.
    compiled: Mutex<HashMap<Holder, Arc<Grants>>>,
}

impl Users {
    /// States that nothing but the users keeps strangers out of this node. While it knows of none, all guards fail.
    pub(crate) fn require(&self) {
        self.are_required.store(true, Ordering::Release);
    }

    pub(crate) fn are_required(&self) -> bool {
        self.are_required.load(Ordering::Acquire)
    }

    /// Publishes the state of the node. Only new users wake the subscribers, which then check their streams (R80).
    pub(crate) fn publish(&self, node: &Replica, now: Time) {
        if let Some(store) = node.store() {
            self.publish_leases(store);
        }
        self.publish_edition(node, now);
        if let Some(store) = node.store() {
            self.key_renewal.publish(store);
        }
    }

    fn publish_leases(&self, store: &Store) {
        let has_stop = |state: &AuthState| state.limits().iter().any(|stored| is_stop(&stored.limit));
        let callers = match has_stop(store.auth()) {
            true => store.lease_callers(),
            false if has_stop(self.applied.borrow().state()) => LeaseCallers::default(),
            false => return,
        };
        *self.lease_callers.lock().unwrap_or_else(PoisonError::into_inner) = callers;
    }

    /// The clients that have granted the leases. They are known only while a limit has the rate 0.
    pub(super) fn lease_callers(&self) -> LeaseCallers {
        self.lease_callers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn publish_edition(&self, node: &Replica, now: Time) {
        if node
            .store()
            .is_some_and(|store| !store.auth().limits().is_empty())
        {
            self.log_time_us
                .store(node.log_time_us(now).unwrap_or_default(), Ordering::Release);
        }
        let Some(edition) = self.applied.borrow().edition.after_poll(node, now) else {
            return;
        };
        log_expired_limits(self.applied().state().limits(), node);
        self.applied.send_if_modified(|applied| {
            let is_new = edition.number() != applied.generation();
            let compiled = Mutex::default();
            let limiter = Limiter::following(applied.limiter.as_ref(), edition.users().limits());
            *applied = Arc::new(Applied {
                edition,
                limiter,
                compiled,
            });
            is_new
        });
    }

    pub(crate) fn applied(&self) -> Arc<Applied> {
        Arc::clone(&self.applied.borrow())
    }

    /// The state, if its users decide about all requests; its generation; [`Edition::has_caught_up`]; and its limits.
    pub(super) fn deciding(&self) -> (Option<Arc<Applied>>, u64, bool, Option<Arc<Limiter>>) {
        let applied = self.applied.borrow();
        let deciding = applied.state().is_enabled().then(|| Arc::clone(&applied));
        (
            deciding,
            applied.generation(),
            applied.edition.has_caught_up(),
            applied.limiter.clone(),
        )
    }

    /// The rate limits of a state, with their remaining times.
    pub(super) fn limits_in(&self, state: &AuthState) -> Vec<RateLimit> {
        let now_us = self.log_time_us.load(Ordering::Acquire);
        let remaining = |stored: &StoredLimit| {
            let mut limit = stored.limit.clone();
            limit.duration_ms = stored
                .deadline_us
                .map(|end_us| end_us.saturating_sub(now_us).div_ceil(1000));
            limit
        };
        state.limits().iter().map(remaining).collect()
    }

    /// Number that differs for each state of the users.
    pub(crate) fn generation(&self) -> u64 {
        self.applied.borrow().generation()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Applied>> {
        self.applied.subscribe()
    }

    /// Returns whether the users decide about all requests.
    pub(crate) fn is_enabled(&self) -> bool {
        self.applied.borrow().state().is_enabled()
    }

    /// See [`Edition::confirm`] and [`Users::require`].
    pub(crate) fn confirm(&self, guard: &Guard, need: Option<&Need>) -> Result<(), Failure> {
        let edition = &self.applied.borrow().edition;
        if self.are_required() && !edition.users().is_enabled() {
            let reason = if edition.may_miss_users() {
                USERS_UNKNOWN
            } else {
                USERS_MISSING
            };
            return Err(Failure::new(ErrorCode::NotServing, reason));
        }
        edition.confirm(guard, need)
    }

    /// See [`Edition::may_miss_users`].
    pub(crate) fn may_miss_users(&self) -> bool {
        self.applied.borrow().edition.may_miss_users()
    }

    pub(super) fn may_lag(&self) -> bool {
        self.applied.borrow().edition.may_lag()
    }

    /// Waits for the changes that were acknowledged elsewhere, so that a refusal is not caused by lag. A node
    /// without a leader does not wait, unless it is starting.
    pub(crate) async fn catch_up(&self, node: &impl NodeAccess) -> Result<(), Failure> {
        self.catch_up_if(node, Edition::must_catch_up).await
    }

    /// Waits until a starting node knows whether authentication is enabled.
    pub(super) async fn learn(&self, node: &impl NodeAccess) -> Result<(), Failure> {
        self.catch_up_if(node, Edition::may_miss_users).await
    }

    /// A node that finds no leader can come to trust its own users during the wait.
    async fn catch_up_if(&self, node: &impl NodeAccess, is_due: fn(&Edition) -> bool) -> Result<(), Failure> {
        if !is_due(&self.applied().edition) {
            return Ok(());
        }
        match pass_barrier(node).await {
            Err(failure) if is_due(&self.applied().edition) => Err(failure),
            _ => Ok(()),
        }
    }
}

/// Lets the leader log those of the published limits whose time has passed.
fn log_expired_limits(published: &[StoredLimit], node: &Replica) {
    let leads = node.raft().is_some_and(|raft| raft.role() == RoleName::Leader);
    let Some(store) = node.store().filter(|_| leads) else {
        return;
    };
    for stored in published {
        if stored
            .deadline_us
            .is_some_and(|end_us| end_us <= store.log_time_us())
            && !store.auth().limits().contains(stored)
        {
            audit::limit_expired(&stored.limit);
        }
    }
}

impl Applied {
    pub(crate) fn state(&self) -> &AuthState {
        self.edition.users()
    }

    fn generation(&self) -> u64 {
        self.edition.number()
    }

    /// The entry of a certificate's name among the users.
    pub(crate) fn listing(&self, name: Option<&str>) -> Listing {
        let user = name.and_then(|name| self.state().user(name));
        Listing {
            is_listed: user.is_some(),
            is_limited: user.is_none_or(|user| !user.is_administrator()),
        }
    }

    /// Permissions of the client with this name, which has logged in with the token of this hash, if any.
    pub(super) fn grants(&self, name: Option<&str>, token: Option<[u8; 32]>) -> Arc<Grants> {
        let compile = || Arc::new(Grants::among(self.state(), name, token.as_ref()));
        let Some(name) = name.filter(|name| self.state().user(name).is_some()) else {
            return compile();
        };
        let mut compiled = self.compiled.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(compiled.entry((name.to_owned(), token)).or_insert_with(compile))
    }
}

impl Grants {
    /// Permissions of a user in this state.
    pub(crate) fn of_user(state: &AuthState, name: &str) -> Arc<Grants> {
        Arc::new(Grants::among(state, Some(name), None))
    }

    fn among(state: &AuthState, name: Option<&str>, token: Option<&[u8; 32]>) -> Grants {
        let rights = Rights::among(state, name);
        Grants {
            name: name.unwrap_or(ANONYMOUS).to_owned(),
            owner: name.filter(|_| rights.is_listed).map(Owner::of),
            rights,
            basis: Basis::Users(state.guard(name, token)),
        }
    }
}
