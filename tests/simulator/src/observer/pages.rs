//! Checks of listings: each page shows exactly one state, and continues after the page before it (I16).

use bytes::Bytes;
use raftkv_protocol::{
    At, Consistency, Cursor, ErrorCode, Failure, KeyValue, Order, RangePage, RangeRequest, Shape, UsageEntry,
};

use super::{Invocation, Observer};

/// Listing in progress.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    /// Request for the next page.
    pub(crate) request: RangeRequest,
    /// Revision of the first page.
    pub(crate) of: Option<u64>,
}

impl Listing {
    /// Returns the revision that the next page must show, if it is known.
    fn at(&self) -> Option<u64> {
        match (self.of, self.request.at) {
            (Some(of), _) => Some(of),
            (None, At::Revision(at)) => Some(at.0),
            (None, At::Latest | At::Ago { .. }) => None,
        }
    }

    /// Returns whether the listing must include all writes acknowledged before it began.
    fn is_latest(&self) -> bool {
        let is_now = matches!(self.request.at, At::Latest | At::Ago { ago_ms: 0 });
        is_now && self.of.is_none() && self.request.consistency != Consistency::Stale
    }
}

impl Observer {
    /// Checks a page, and returns the revision that later operations must see.
    pub(super) fn page(&mut self, slot: usize, invocation: &Invocation, page: &RangePage) -> Option<u64> {
        let Some(listing) = &invocation.listing else {
            self.violate("I16", Some(slot), format!("{invocation:?} got a page"));
            return None;
        };
        let at = page.at.0;
        if at > self.model.revision() {
            let what = format!(
                "a page is of revision {at}, committed is {}",
                self.model.revision()
            );
            self.violate("I12", Some(slot), what);
            return None;
        }
        if listing.at().is_some_and(|expected| expected != at) {
            let what = format!("{invocation:?} got a page of revision {at}");
            self.violate("I16", Some(slot), what);
        }
        if listing.is_latest() && at < invocation.floor {
            let what =
                format!("{invocation:?} got a page of revision {at}, older than the state it must see");
            self.violate("I16", Some(slot), what);
        }
        if let Err(what) = self.check_page(&listing.request, page) {
            let what = format!("{invocation:?} got {page:?}: {what}");
            self.violate("I16", Some(slot), what);
        }
        if let Err(what) = self.check_times(listing, page, invocation.floor) {
            let what = format!("{invocation:?} got {page:?}: {what}");
            self.violate("I64", Some(slot), what);
        }
        (!listing.request.consistency.is_local()).then_some(at)
    }

    /// Checks the age of a page's state, and the remaining times of its keys.
    fn check_times(&self, listing: &Listing, page: &RangePage, floor: u64) -> Result<(), String> {
        let at = page.at.0;
        if let (At::Ago { ago_ms }, None) = (listing.request.at, listing.of) {
            self.check_age(at, ago_ms, floor)?;
        }
        let wanted = listing.request.with_lifetimes.then_some(page.kvs.len());
        if page.remaining_ms.as_ref().map(Vec::len) != wanted {
            return Err(format!("it must have {wanted:?} remaining times"));
        }
        let mut times = page.kvs.iter().zip(page.remaining_ms.iter().flatten());
        times.try_for_each(|(kv, remaining_ms)| self.check_remaining(&kv.key, (at, at), *remaining_ms))
    }

    fn check_page(&self, request: &RangeRequest, page: &RangePage) -> Result<(), String> {
        let cursor = request.cursor.as_ref();
        let cursor = cursor.map(|cursor| Cursor::decode(cursor).expect("a node made it"));
        let is_lagging = |key: &[u8]| match (&cursor, request.order) {
            (None, _) => true,
            (Some(cursor), Order::Ascending) => *key > cursor.last[..],
            (Some(cursor), Order::Descending) => *key < cursor.last[..],
        };
        let state = self.model.state_at(page.at.0);
        let mut expected: Vec<KeyValue> = state
            .filter(|(key, ..)| request.span.contains(key) && is_lagging(key))
            .map(|(key, record, _)| KeyValue {
                key: key.clone(),
                record: record.clone(),
            })
            .collect();
        if request.order == Order::Descending {
            expected.reverse();
        }
        let count = usize::try_from(page.count).expect("few keys");
        if count > expected.len() || request.limit.is_some_and(|limit| count > limit as usize) {
            return Err(format!("it counted {count} keys of {}", expected.len()));
        }
        let has_more = count < expected.len();
        if has_more && count == 0 {
            return Err("it is empty, but not the last page".to_owned());
        }
        let next = expected.get(count).map(|next| next.key.clone());
        expected.truncate(count);
        let last = expected.last().map(|last| last.key.clone());
        let usage = request.usage_below.map(|prefix_bytes| {
            let sizes = expected
                .drain(..)
                .map(|kv| (kv.key, kv.record.value.len() as u32));
            UsageEntry::of_keys(sizes, prefix_bytes as usize).into_boxed_slice()
        });
        match request.shape {
            Shape::Records => {}
            Shape::KeysOnly => expected.iter_mut().for_each(|kv| kv.record.value.clear()),
            Shape::CountOnly => expected.clear(),
        }
        if (&page.kvs, &page.usage) != (&expected, &usage) {
            return Err(format!("the log has {expected:?} and {usage:?}"));
        }
        // A page can end at a deleted key after its last one. The cursor then lies before the next key.
        let is_in_order = |first: &Bytes, second: &Bytes| match request.order {
            Order::Ascending => first <= second,
            Order::Descending => first >= second,
        };
        let reported = page.cursor.as_ref().map(|cursor| Cursor::decode(cursor));
        let is_right = match &reported {
            None => !has_more,
            Some(Ok(Cursor { at, last: end, .. })) => {
                *at == page.at
                    && last.as_ref().is_none_or(|last| is_in_order(last, end))
                    && next
                        .as_ref()
                        .is_none_or(|next| next != end && is_in_order(end, next))
            }
            Some(Err(_)) => false,
        };
        match is_right {
            true => Ok(()),
            false => Err(format!(
                "it ends with {reported:?}, its last key is {last:?}, the next one {next:?}"
            )),
        }
    }

    /// Checks a final refusal of a page.
    pub(crate) fn page_refused(&mut self, slot: usize, invocation: &Invocation, failure: &Failure) {
        let at = invocation.listing.as_ref().and_then(Listing::at);
        let oldest_kept = self.oldest_kept_anywhere();
        // States before the first recorded time of day cannot be found by age, even if they are kept.
        let asked = invocation.listing.as_ref().map(|listing| listing.request.at);
        let is_by_age = matches!(asked, Some(At::Ago { .. }));
        let is_right = match failure.code {
            ErrorCode::Compacted => at.map_or(oldest_kept > 1 || is_by_age, |at| at < oldest_kept),
            ErrorCode::FutureRevision => at.is_some_and(|at| at > invocation.floor),
            _ => false,
        };
        if !is_right {
            let what = format!(
                "{invocation:?} was refused as {failure:?}; revisions {oldest_kept} to {} are kept",
                self.model.revision()
            );
            self.violate("I16", Some(slot), what);
        }
    }
}
