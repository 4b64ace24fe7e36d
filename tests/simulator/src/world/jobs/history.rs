//! A client that reads the history of keys and ranges, and diffs, page by page.

use fastrand::Rng;
use raftkv_protocol::{
    At, Consistency, HistoryRequest, HistorySubject, KeySpan, Request, Response, Revision,
};

use super::{Micros, Task};
use crate::arguments::{Arguments, PREFIXES, revision_near};
use crate::observer::{HistoryListing, Observer};
use crate::plan::Plan;
use crate::random::log_uniform;

pub(super) struct HistoryReader {
    keys: u8,
    arguments: Arguments,
    listing: Option<HistoryListing>,
}

impl HistoryReader {
    pub(super) fn new(plan: &Plan) -> HistoryReader {
        HistoryReader {
            keys: plan.workload.keys.min(4),
            arguments: Arguments::of(plan),
            listing: None,
        }
    }

    fn draw(&self, observer: &Observer, rng: &mut Rng) -> HistoryRequest {
        let prefix = PREFIXES[rng.usize(..PREFIXES.len())];
        let key = self.arguments.key(prefix, rng.u8(..self.keys));
        let span = match rng.u32(..6) {
            _ if self.arguments.mix.varies(rng, "ranges of history") => self.arguments.span(rng),
            0 => KeySpan::one(&key),
            1 | 2 => KeySpan::prefix(prefix.as_bytes()),
            _ => KeySpan::all(),
        };
        let near = |rng: &mut Rng, revision: u64| revision_near(rng, revision).0;
        let shown = observer.shown_revision();
        let to = (rng.u32(..3) == 0).then(|| near(rng, shown));
        let from = match rng.u32(..8) {
            0 => At::Latest,
            1 | 2 => At::Ago {
                ago_ms: log_uniform(rng, 1, 20_000) - 1,
            },
            _ => At::Revision(Revision(
                near(rng, to.unwrap_or(shown)).min(to.unwrap_or(u64::MAX)),
            )),
        };
        let subject = match rng.u32(..3) {
            0 => HistorySubject::Key(key),
            1 => HistorySubject::Changes(span),
            _ => HistorySubject::Diff { span, from },
        };
        let consistencies = [
            Consistency::Linearizable,
            Consistency::Linearizable,
            Consistency::LeaderLease,
            Consistency::Stale,
        ];
        HistoryRequest {
            to: to.map(Revision),
            limit: log_uniform(rng, 1, 100) as u32,
            consistency: consistencies[rng.usize(..consistencies.len())],
            ..HistoryRequest::new(subject)
        }
    }
}

impl Task for HistoryReader {
    fn request(&mut self, _: Micros, observer: &mut Observer, rng: &mut Rng) -> Option<Request> {
        // A long listing with small pages would fill the whole run.
        if self.listing.is_none() || rng.u32(..16) == 0 {
            self.listing = Some(HistoryListing::new(self.draw(observer, rng), observer.floor()));
        }
        Some(Request::History(self.listing.as_ref()?.request.clone().into()))
    }

    fn hears(&mut self, by: usize, response: &Response, observer: &mut Observer) {
        self.listing = self
            .listing
            .take()
            .and_then(|listing| observer.history_answered(by, listing, response));
    }

    fn begin_anew(&mut self) {
        self.listing = None;
    }
}
