//! The rate limits as the threads of this node share them. [`raftkv_node::rate_limits`] has the rules.
//!
//! Each protocol takes a [`Meter`] from the login when a call begins. Without limits there is none.

mod stops;

use std::sync::{Arc, PoisonError};
use std::time::Instant;

use raftkv_node::rate_limits::{Call, Counters, Demand, LimitSet, answer_bytes};
use raftkv_node::rights::Needs;
use raftkv_protocol::{Answer, Failure, RateLimit, Reason, Request, Response};
use raftkv_raft::Time;
use raftkv_store::StoredLimit;
use raftkv_store::client::Client;

use super::admission::Observer;
use super::{Admitted, Users};
use crate::logging::{BoundedLines, excerpt};
use crate::sync::{Mutex, MutexGuard};
pub(super) use stops::is_stop;

static REFUSED: BoundedLines = BoundedLines::new("calls above a rate limit");

/// One list of limits, which is not empty.
#[derive(Debug)]
pub(crate) struct Limiter {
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

    pub(super) fn meter(self: &Arc<Limiter>, client: Client, users: Arc<Users>) -> Arc<Meter> {
        Arc::new(Meter {
            limiter: Arc::clone(self),
            client,
            users,
            call: Mutex::default(),
        })
    }

    fn stops(&self) -> impl Iterator<Item = &RateLimit> {
        self.limits.iter().filter(|limit| is_stop(limit))
    }

    /// The limit with the rate 0 that ends a stream of this client.
    pub(super) fn stop_of(&self, client: &Client, needs: &Needs) -> Option<&RateLimit> {
        self.stops().find(|limit| stops::covers(limit, client, needs))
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
    users: Arc<Users>,
    call: Mutex<Call>,
}

impl Meter {
    /// Counts a request, and arranges that its answer is counted.
    ///
    /// # Errors
    /// `overloaded`, with the limit.
    pub(crate) fn admit(&self, admitted: Admitted) -> Result<Admitted, Failure> {
        let request = admitted.last_request();
        let charge = match self.count(request)? {
            Some(limits) => Charge::Bytes(Arc::clone(&self.limiter), limits),
            // The only read that passes a rate of 0 is the probe of the key `health`.
            None => match self.stop().filter(|_| matches!(request, Request::Get { .. })) {
                Some(limit) => Charge::Probe(Reason::rate_limit(limit)),
                None => return Ok(admitted),
            },
        };
        Ok(admitted.observed_by(Observer::Charge(charge)))
    }

    /// Counts a request, and returns the limits that count its answer. The events of a watch do not count.
    ///
    /// # Errors
    /// `overloaded`, with the limit.
    pub(crate) fn count(&self, request: &Request) -> Result<Option<LimitSet>, Failure> {
        let Limiter { limits, counters, .. } = &*self.limiter;
        let Some(demand) = Demand::of(limits, &self.client, request) else {
            return match self.stop() {
                Some(limit) if stops::touches_data(request, &self.client, &self.users) => {
                    Err(refusal(&self.client, limit))
                }
                _ => Ok(None),
            };
        };
        let now = self.limiter.now();
        let mut call = lock(&self.call);
        let admitted = lock(counters).admit(limits, now, &mut call, demand);
        admitted.map_err(|limit| refusal(&self.client, limit))?;
        Ok(demand
            .limits_of_answer(limits)
            .filter(|_| !matches!(request, Request::Watch(_))))
    }

    /// The limits that would count a request; `None`: it has none.
    pub(crate) fn limits_of(&self, request: &Request) -> Option<LimitSet> {
        Demand::of(&self.limiter.limits, &self.client, request).map(|demand| demand.limits())
    }

    /// The limit with the rate 0 for the user or the address of the client.
    fn stop(&self) -> Option<&RateLimit> {
        self.limiter
            .stops()
            .find(|limit| stops::names(limit, &self.client))
    }
}

/// Logs a refusal, and returns its failure.
pub(super) fn refusal(client: &Client, limit: &RateLimit) -> Failure {
    if REFUSED.admits(&limit.scope) {
        let (caller, address) = super::audit::origin(client);
        let limit = excerpt(limit.scope.to_string());
        tracing::info!(caller, address, limit, "a rate limit has refused a call");
    }
    Reason::rate_limit(limit)
}

/// The part of the limits that waits for an answer.
#[derive(Debug)]
pub(crate) enum Charge {
    /// These limits count its size.
    Bytes(Arc<Limiter>, LimitSet),
    /// A client with the rate 0 gets this failure in the place of a record.
    Probe(Failure),
}

impl Charge {
    pub(super) fn answered(self, response: &mut Response) {
        match (self, &response.outcome) {
            (Charge::Bytes(limiter, limits), outcome) => {
                let bytes = outcome.as_ref().map_or(0, answer_bytes);
                lock(&limiter.counters).charge(&limiter.limits, limiter.now(), limits, bytes);
            }
            (Charge::Probe(refusal), Ok(Answer::Found(_) | Answer::Read { record: Some(_), .. })) => {
                response.outcome = Err(refusal);
            }
            (Charge::Probe(_), _) => {}
        }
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
            let [own, other] = [(); 2].map(|()| limiter.meter(Client::default(), Arc::default()));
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
