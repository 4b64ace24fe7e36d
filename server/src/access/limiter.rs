//! The rate limits as the threads of this node share them. [`raftkv_core::rate_limits`] has the rules.
//!
//! Each protocol takes a [`Meter`] from the login when a call begins. Without limits there is none.

use std::sync::{Arc, PoisonError};
use std::time::Instant;

use raftkv_protocol::internal::Reason;
use raftkv_protocol::{Failure, RateLimit, Request, Response};
use raftkv_raft::Time;

use super::Admitted;
use super::admission::Observer;
use crate::client::Client;
use crate::logging::{BoundedLines, excerpt};
use crate::rate_limits::{Call, Counters, Demand, LimitSet, answer_bytes};
use crate::store::StoredLimit;
use crate::sync::{Mutex, MutexGuard};

static REFUSED: BoundedLines = BoundedLines::new("calls above a rate limit");

/// One list of limits, which is not empty.
#[derive(Debug)]
pub(super) struct Limiter {
    limits: Vec<RateLimit>,
    origin: Instant,
    counters: Mutex<Counters>,
}

impl Limiter {
    /// The limiter for the stored limits, which continues the counts of the `former` one.
    pub(super) fn following(former: Option<&Arc<Limiter>>, stored: &[StoredLimit]) -> Option<Arc<Limiter>> {
        Limiter::of(former, stored.iter().map(|stored| stored.limit.clone()).collect())
    }

    fn of(former: Option<&Arc<Limiter>>, limits: Vec<RateLimit>) -> Option<Arc<Limiter>> {
        let (origin, counters) = match former {
            _ if limits.is_empty() => return None,
            Some(former) if former.limits == limits => return Some(Arc::clone(former)),
            Some(former) => (
                former.origin,
                lock(&former.counters).following(&former.limits, &limits),
            ),
            None => (Instant::now(), Counters::default().following(&[], &limits)),
        };
        Some(Arc::new(Limiter {
            limits,
            origin,
            counters: Mutex::new(counters),
        }))
    }

    pub(super) fn meter(self: &Arc<Limiter>, client: Client) -> Arc<Meter> {
        Arc::new(Meter {
            limiter: Arc::clone(self),
            client,
            call: Mutex::default(),
        })
    }

    fn now(&self) -> Time {
        Time(0).after(self.origin.elapsed())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Counts the requests of one call.
#[derive(Debug)]
pub(crate) struct Meter {
    limiter: Arc<Limiter>,
    client: Client,
    call: Mutex<Call>,
}

impl Meter {
    /// Counts a request, and arranges that its answer is counted.
    ///
    /// # Errors
    /// `overloaded`, with the limit.
    pub(crate) fn admit(&self, admitted: Admitted) -> Result<Admitted, Failure> {
        let Some(limits) = self.count(admitted.last_request())? else {
            return Ok(admitted);
        };
        let limiter = Arc::clone(&self.limiter);
        Ok(admitted.observed_by(Observer::Charge(Charge { limiter, limits })))
    }

    /// Counts a request, and returns the limits that count its answer. The events of a watch do not count.
    ///
    /// # Errors
    /// `overloaded`, with the limit.
    pub(crate) fn count(&self, request: &Request) -> Result<Option<LimitSet>, Failure> {
        let Limiter { limits, counters, .. } = &*self.limiter;
        let Some(demand) = Demand::of(limits, &self.client, request) else {
            return Ok(None);
        };
        let now = self.limiter.now();
        let mut call = lock(&self.call);
        let admitted = lock(counters).admit(limits, now, &mut call, demand);
        admitted.map_err(|limit| self.refusal(limit))?;
        Ok(demand
            .limits_of_answer(limits)
            .filter(|_| !matches!(request, Request::Watch(_))))
    }

    /// The limits that would count a request; `None`: it has none.
    pub(crate) fn limits_of(&self, request: &Request) -> Option<LimitSet> {
        Demand::of(&self.limiter.limits, &self.client, request).map(|demand| demand.limits())
    }

    fn refusal(&self, limit: &RateLimit) -> Failure {
        if REFUSED.admits(&limit.scope) {
            let (caller, address) = super::audit::origin(&self.client);
            let limit = excerpt(limit.scope.to_string());
            tracing::info!(caller, address, limit, "a rate limit has refused a call");
        }
        Reason::rate_limit(limit)
    }
}

/// The limits that wait for the size of an answer.
#[derive(Debug)]
pub(crate) struct Charge {
    limiter: Arc<Limiter>,
    limits: LimitSet,
}

impl Charge {
    pub(super) fn answered(self, response: &Response) {
        let (limiter, bytes) = (&self.limiter, response.outcome.as_ref().map_or(0, answer_bytes));
        lock(&limiter.counters).charge(&limiter.limits, limiter.now(), self.limits, bytes);
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{Consistency, LimitScope};

    use super::*;

    #[test]
    fn in_any_order_two_calls_do_not_get_the_last_room() {
        crate::sync::check(|| {
            // The first call leaves a debt of some hours, so the clock decides nothing.
            let mut limit = RateLimit::new(LimitScope::Prefix("k".into()));
            limit.bytes_per_second = Some(1);
            let limiter = Limiter::of(None, vec![limit]).expect("a limit");
            let [own, other] = [(); 2].map(|()| limiter.meter(Client::default()));
            let is_admitted = |meter: Arc<Meter>| {
                let (key, consistency) = (vec![b'k'; 10_000].into(), Consistency::Stale);
                let counted = meter.count(&Request::Get { key, consistency });
                counted
                    .inspect_err(|failure| assert_eq!(Reason::of(failure), Some(Reason::RateLimit)))
                    .is_ok()
            };
            let other = shuttle::thread::spawn(move || is_admitted(other));
            assert_ne!(is_admitted(own), other.join().expect("no panic"));
        });
    }
}
