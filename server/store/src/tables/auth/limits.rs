//! The rate limits. One row has all of them. Each change takes an auth revision, also the end of a limit, so they
//! reach the threads of a server and an archive like the users.

use std::sync::Arc;

use raftkv_protocol::{
    AdminCommand, AuthError, LimitScope, MAX_AUTH_NAME_BYTES, MAX_LIMITED_PREFIX_BYTES, MAX_TTL_MS, RateLimit,
};
use raftkv_raft::simulation::mark;
use serde::{Deserialize, Serialize};

use super::{AuthState, AuthTable, LIMITS, row};
use crate::base::Row;
use crate::tables::context::Context;

/// A stored rate limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredLimit {
    /// The limit as it was set.
    pub limit: RateLimit,
    /// Log time at which it ends, in microseconds.
    pub deadline_us: Option<u64>,
}

impl AuthState {
    /// The rate limits, ascending by scope.
    #[must_use]
    pub fn limits(&self) -> &[StoredLimit] {
        &self.limits
    }

    /// Log time at which the first limit ends.
    pub(crate) fn next_deadline_us(&self) -> Option<u64> {
        self.next_deadline_us
    }

    /// The limits with a new or replaced one.
    pub(super) fn limits_with(
        &self,
        limit: &RateLimit,
        context: &Context<'_>,
    ) -> Result<Vec<StoredLimit>, AuthError> {
        check(limit).map_err(AuthError::Invalid)?;
        let stored = StoredLimit {
            limit: limit.clone(),
            deadline_us: limit.duration_ms.map(|ms| context.deadline_after(ms)),
        };
        let (mut limits, max) = (self.limits.to_vec(), context.rules.max_rate_limits);
        match self.place_of(&limit.scope) {
            Ok(place) => limits[place] = stored,
            Err(place) if limits.len() < max => limits.insert(place, stored),
            Err(_) => {
                let message = format!("a cluster can have at most {max} rate limits: remove one first");
                return Err(AuthError::Invalid(message));
            }
        }
        Ok(limits)
    }

    /// The limits without that of a scope.
    pub(super) fn limits_without(&self, scope: &LimitScope) -> Result<Vec<StoredLimit>, AuthError> {
        let mut limits = self.limits.to_vec();
        limits.remove(self.place_of(scope).map_err(|_| AuthError::LimitNotFound)?);
        Ok(limits)
    }

    fn place_of(&self, scope: &LimitScope) -> Result<usize, usize> {
        self.limits
            .binary_search_by(|stored| stored.limit.scope.cmp(scope))
    }

    pub(super) fn set_limits(&mut self, limits: Vec<StoredLimit>) {
        self.next_deadline_us = limits.iter().filter_map(|stored| stored.deadline_us).min();
        self.limits = Arc::new(limits);
    }

    pub(super) fn limits_row(&self) -> Row {
        row(
            LIMITS,
            &[],
            Some(&*self.limits).filter(|limits| !limits.is_empty()),
        )
    }
}

impl AuthTable {
    /// Removes the limits whose time has passed.
    #[inline]
    pub(crate) fn expire_limits(&mut self, context: &mut Context<'_>) {
        let now_us = context.log_time_us;
        let is_due = |deadline_us: Option<u64>| deadline_us.is_some_and(|deadline_us| deadline_us <= now_us);
        if is_due(self.state.next_deadline_us) {
            let limits = Arc::clone(&self.state.limits);
            for stored in limits.iter().filter(|stored| is_due(stored.deadline_us)) {
                mark("rate limit expired");
                self.change_auth(&AdminCommand::RemoveLimit(stored.limit.scope.clone()), context);
            }
        }
    }
}

fn check(limit: &RateLimit) -> Result<(), String> {
    Err(match &limit.scope {
        LimitScope::User(name) if !(1..=MAX_AUTH_NAME_BYTES).contains(&name.len()) => {
            format!("the name of a user must have 1 to {MAX_AUTH_NAME_BYTES} bytes")
        }
        LimitScope::Prefix(prefix) if prefix.len() > MAX_LIMITED_PREFIX_BYTES => {
            format!("the prefix of a rate limit can have at most {MAX_LIMITED_PREFIX_BYTES} bytes")
        }
        _ if limit.calls_per_second.is_none() && limit.bytes_per_second.is_none() => {
            "a rate limit needs a rate of calls, of bytes, or both".to_owned()
        }
        _ if limit
            .duration_ms
            .is_some_and(|ms| !(1..=MAX_TTL_MS).contains(&ms)) =>
        {
            "a rate limit can last from 1 ms to 100 years; omit the time for one that stays".to_owned()
        }
        _ => return Ok(()),
    })
}
