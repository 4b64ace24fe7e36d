//! Clients that list ranges page by page, each page at any node, and read earlier revisions.

use bytes::Bytes;
use fastrand::Rng;
use raftkv_protocol::{
    At, Consistency, ErrorCode, Failure, KeySpan, Order, RangePage, RangeRequest, Revision, Shape,
};

use super::{Happening, World};
use crate::arguments::revision_near;
use crate::mix::Mix;
use crate::observer::Listing;
use crate::random::{exponential, log_uniform};
use crate::schedule::Asked;

/// Mean time between two pages. Flushes and trims happen in between.
const PAGE_PAUSE_US: u64 = 100_000;

/// Draws what the pages of a listing contain, and their size.
fn draw_options(rng: &mut Rng, mix: Mix, asked: Asked, span: KeySpan) -> RangeRequest {
    let shape = match (asked, rng.u32(..4)) {
        (Asked::ListCount, _) => Shape::CountOnly,
        (_, 0) => Shape::KeysOnly,
        (_, 1) if mix.varies(rng, "counts of any state") => Shape::CountOnly,
        _ => Shape::Records,
    };
    let order = match rng.bool() {
        true => Order::Ascending,
        false => Order::Descending,
    };
    let mut request = RangeRequest {
        order,
        shape,
        limit: rng.bool().then(|| rng.u32(1..8)),
        max_bytes: [0, 300, 1000, u32::MAX][rng.usize(..4)],
        ..RangeRequest::new(span)
    };
    if mix.varies(rng, "sizes of pages") {
        request.limit = rng.bool().then(|| log_uniform(rng, 1, 200) as u32);
        request.max_bytes = log_uniform(rng, 60, 60_000) as u32;
    }
    match shape {
        Shape::KeysOnly if mix.varies(rng, "sums of folders") => request.usage_below = Some(rng.u32(..6)),
        _ => request.with_lifetimes = mix.varies(rng, "listings with lifetimes"),
    }
    request
}

impl World {
    /// Returns the listing of an operation, or `None` if it is no listing.
    pub(super) fn draw_listing(&mut self, asked: Asked, key: &Bytes, floor: u64) -> Option<Listing> {
        let (rng, arguments) = (&mut self.clients.rng, self.clients.arguments);
        let mix = arguments.mix;
        let (consistency, at) = match asked {
            Asked::List | Asked::ListCount => (Consistency::Linearizable, At::Latest),
            Asked::LeaseList => (Consistency::LeaderLease, At::Latest),
            Asked::StaleList => (Consistency::Stale, At::Latest),
            Asked::RecentGet { within_ms } if mix.varies(rng, "recent listings") => {
                let max_staleness_ms = within_ms;
                (Consistency::StaleWithin { max_staleness_ms }, At::Latest)
            }
            Asked::ListPast { permille } | Asked::GetPast { permille } => {
                let revision = match mix.varies(rng, "recent revisions") {
                    true => revision_near(rng, floor),
                    // A revision slightly above the latest one shown may or may not exist.
                    false => Revision((floor * u64::from(permille) / 1000).max(1)),
                };
                (Consistency::Linearizable, At::Revision(revision))
            }
            Asked::ListAgo { ago_ms } => (Consistency::Linearizable, At::Ago { ago_ms }),
            _ => return None,
        };
        let span = match (asked, rng.u32(..4)) {
            (Asked::GetPast { .. }, _) => KeySpan::one(key),
            _ if mix.varies(rng, "ranges of listings") => arguments.span(rng),
            (_, 0) => KeySpan::prefix(b"key"),
            (_, 1) => KeySpan {
                from: key.clone(),
                to: None,
            },
            _ => KeySpan::all(),
        };
        let request = RangeRequest {
            at,
            consistency,
            ..draw_options(rng, mix, asked, span)
        };
        Some(Listing { request, of: None })
    }

    /// Handles a page: requests the next one from any node, or completes the listing.
    pub(super) fn page_arrived(&mut self, client: usize, page: &RangePage) {
        let next = self.clients.next_attempt();
        let nodes = self.scenario.plan.nodes;
        let Some(cursor) = &page.cursor else {
            return self.listing_over(client);
        };
        let via = self.clients.rng.usize(..nodes);
        let Some(ongoing) = self.clients.ongoing(client) else {
            return;
        };
        if let Some(listing) = &mut ongoing.invocation.listing {
            listing.of = Some(page.at.0);
            listing.request.cursor = Some(cursor.clone());
        }
        (ongoing.attempt, ongoing.attempts, ongoing.via) = (next, 0, via);
        let mean_us = match self.clients.arguments.mix.has("quick readers", 2) {
            true => PAGE_PAUSE_US / 50,
            false => PAGE_PAUSE_US,
        };
        let pause = exponential(&mut self.clients.rng, mean_us);
        let again = Happening::ClientRetry {
            client,
            attempt: next,
        };
        self.queue.push(self.now + pause, again);
    }

    /// Handles a refusal that would be the same at every attempt. Returns `false` for any other refusal.
    pub(super) fn page_refused(&mut self, by: usize, client: usize, failure: &Failure) -> bool {
        let is_final = matches!(
            failure.code,
            ErrorCode::Compacted | ErrorCode::FutureRevision | ErrorCode::BadRequest
        );
        let Some(ongoing) = self.clients.ongoing(client) else {
            return false;
        };
        if !is_final || ongoing.invocation.listing.is_none() {
            return false;
        }
        let invocation = ongoing.invocation.clone();
        self.observer.page_refused(by, &invocation, failure);
        self.listing_over(client);
        true
    }
}
