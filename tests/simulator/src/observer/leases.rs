//! Checks of the leases that clients read (I16).

use std::ops::RangeInclusive;

use raftkv_model::Lease;
use raftkv_protocol::{Answer, LeaseId, LeaseQuery, LeaseState, Request, Response};

use super::{Floor, Observer};

impl Observer {
    /// Checks the answer to a request for one lease, for a page of its keys, or for a list of leases.
    pub(crate) fn leases_received(
        &mut self,
        slot: usize,
        request: &Request,
        floor: Floor,
        response: &Response,
    ) {
        let reported = match &response.outcome {
            Ok(Answer::Lease(lease)) => lease.as_slice(),
            Ok(Answer::Leases(leases)) => leases,
            _ => return,
        };
        let at = response.header.revision.0;
        let (ids, from, limit) = asked(request);
        let is_true = |index: u64| {
            let mut expected = self.model.leases_at(index).filter(|(id, _)| ids.contains(id));
            let mut is_next = |state: &LeaseState| {
                let next = expected.next();
                next.is_some_and(|(id, lease)| *id == state.id && self.has_times_of(state, lease, index))
            };
            reported.iter().all(&mut is_next) && expected.next().is_none()
        };
        let has_its_keys = |state: &LeaseState| {
            let keys = self.model.keys_on(state.id, at);
            let page = keys.iter().filter(|key| key[..] >= *from).take(limit);
            state.key_count == keys.len() as u64 && page.eq(&state.keys)
        };
        let indices = self.model.indices_at(at);
        let mut possible = (*indices.start()).max(floor.index)..=*indices.end();
        if at < floor.revision || !possible.any(is_true) || !reported.iter().all(has_its_keys) {
            let what = format!("{request:?} got {reported:?} at revision {at}; {floor:?}");
            self.violate("I16", Some(slot), what);
        }
        self.shown_revision = self.shown_revision.max(at);
    }

    /// A renewal that the log does not have yet can make the remaining time longer, but nothing makes it shorter.
    fn has_times_of(&self, state: &LeaseState, lease: &Lease, index: u64) -> bool {
        let min_ms = self.min_remaining_ms(lease.deadline_us, index).min(lease.ttl_ms);
        state.ttl_ms == lease.ttl_ms && (min_ms..=lease.ttl_ms).contains(&state.remaining_ms)
    }
}

/// Returns the ids of the leases that a request is about, the first key that it wants of each, and the most keys.
fn asked(request: &Request) -> (RangeInclusive<LeaseId>, &[u8], usize) {
    match request {
        Request::Lease(LeaseQuery::One(id)) => (*id..=*id, &[], usize::MAX),
        Request::Lease(LeaseQuery::After(id)) => (LeaseId(id.0 + 1)..=LeaseId(u64::MAX), &[], 0),
        Request::LeaseKeys { id, from, limit } => (*id..=*id, from, *limit as usize),
        _ => unreachable!("{request:?} is not about leases"),
    }
}
