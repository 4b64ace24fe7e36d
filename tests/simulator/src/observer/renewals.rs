//! Checks of renewals that are answered without an entry of their own (R106). The answer must be true like that of a read
//! (I16), and the lease must then live as long as if the entry existed (I26).

use std::collections::HashMap;

use raftkv_model::ProposalId;
use raftkv_protocol::{Answer, LeaseId, Response};

use super::{Floor, Observer};
use crate::queue::Micros;

/// Something that has happened to a lease with this time to live, at a position of the log.
#[derive(Clone, Copy, Debug)]
struct Fact {
    index: u64,
    ttl_ms: u64,
    at_us: Micros,
}

/// The answered renewals and the expiries of each lease. An answer can reach its client after the expiry.
#[derive(Debug, Default)]
pub(super) struct Renewals {
    asked: HashMap<LeaseId, Vec<Fact>>,
    expired: HashMap<LeaseId, Vec<Fact>>,
}

impl Renewals {
    pub(super) fn expired(&mut self, id: LeaseId, index: u64, ttl_ms: u64, at_us: Micros) {
        self.expired
            .entry(id)
            .or_default()
            .push(Fact { index, ttl_ms, at_us });
    }
}

impl Observer {
    /// Checks the answer to a renewal outside of a session.
    pub(crate) fn renewal_answered(
        &mut self,
        slot: usize,
        (proposal, ids): (ProposalId, &[LeaseId]),
        floor: Floor,
        response: &Response,
    ) {
        let is_in_log = self
            .model
            .done(proposal)
            .iter()
            .any(|done| done.outcome.as_ref().ok() == response.outcome.as_ref().ok());
        let (Ok(Answer::LeasesRenewed(times)), false) = (&response.outcome, is_in_log) else {
            return self.proposal_answered(slot, proposal, floor, response);
        };
        let last = *self.model.indices_at(response.header.revision.0).end();
        let first = floor.index.max(*self.model.indices_at(floor.revision).start());
        let ttl_at = |index, id| self.model.lease_at(index, id).map(|lease| lease.ttl_ms);
        let is_true = |index: &u64| ids.iter().map(|id| ttl_at(*index, *id)).eq(times.iter().copied());
        let Some(index) = (first..=last).find(is_true) else {
            return self.violate(
                "I16",
                Some(slot),
                format!("{ids:?} were renewed as {times:?}; {floor:?}"),
            );
        };
        let at_us = self.copies[&proposal].first_us;
        for (id, ttl_ms) in ids
            .iter()
            .zip(times)
            .filter_map(|(id, ttl_ms)| Some((*id, (*ttl_ms)?)))
        {
            self.renewals
                .asked
                .entry(id)
                .or_default()
                .push(Fact { index, ttl_ms, at_us });
            self.check_renewed(id);
        }
    }

    pub(super) fn check_renewed(&mut self, id: LeaseId) {
        let Renewals { asked, expired } = &self.renewals;
        let (Some(asked), Some(expired)) = (asked.get(&id), expired.get(&id)) else {
            return;
        };
        let mut pairs = asked
            .iter()
            .flat_map(|asked| expired.iter().map(move |end| (*asked, *end)));
        let is_early = |(asked, end): &(Fact, Fact)| {
            asked.index < end.index
                && asked.ttl_ms == end.ttl_ms
                && self
                    .timekeeping
                    .is_early(asked.at_us, end.at_us, asked.ttl_ms * 1000)
        };
        if let Some((asked, end)) = pairs.find(is_early) {
            self.violate(
                "I26",
                None,
                format!("lease {id} was renewed at {asked:?}, and expired at {end:?}"),
            );
        }
    }
}
