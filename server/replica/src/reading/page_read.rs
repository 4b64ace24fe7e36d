//! The request for one page of a range at a revision, and its refusal if that revision is not readable.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{
    At, Cursor, ErrorCode, Failure, HistoryEpoch, KeySpan, MAX_PAGE_BYTES, MAX_PAGE_KEYS, Order,
    RangeRequest, Revision, Shape, key_after,
};
use raftkv_raft::simulation::{mark, planted};
use raftkv_store::client::ClientKey;
use raftkv_store::{PageAt, PageParams};

use crate::state::shared::SharedState;

/// A requested page.
#[derive(Debug)]
pub(crate) struct PageRead {
    range: KeySpan,
    direction: Order,
    shape: Shape,
    max_keys: u32,
    max_bytes: u32,
    pub(crate) target: Target,
    pub(crate) with_lifetimes: bool,
    /// Length of the prefix below which keys are summed instead of returned.
    pub(crate) usage_below: Option<u32>,
    /// Original range and target, if this node has continued after deleted keys by itself.
    begun: Option<Box<(KeySpan, Target)>>,
    /// Wall-clock time that was requested, if this node has continued by itself.
    pub(crate) as_of_us: Option<u64>,
    /// Its client, for whom it counts against the limit of pending range reads while it lives.
    pub(crate) place: Arc<ClientKey>,
}

/// Requested point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Latest,
    Revision(Revision),
    /// Revision of a listing whose next page is requested.
    Continued(Revision),
    Ago {
        ago_ms: u64,
    },
}

impl Target {
    pub(crate) fn revision(self) -> Option<Revision> {
        match self {
            Target::Revision(at) | Target::Continued(at) => Some(at),
            Target::Latest | Target::Ago { .. } => None,
        }
    }
}

impl PageRead {
    pub(crate) fn new(asked: RangeRequest, cursor: Option<Cursor>, place: Arc<ClientKey>) -> PageRead {
        let (mut range, direction) = (asked.span, asked.order);
        let target = match (&cursor, asked.at) {
            (Some(cursor), _) => Target::Continued(cursor.at),
            (None, At::Latest) => Target::Latest,
            (None, At::Revision(at)) => Target::Revision(at),
            (None, At::Ago { ago_ms }) => Target::Ago { ago_ms },
        };
        if let Some(cursor) = cursor {
            continue_after(&mut range, direction, cursor.last);
        }
        PageRead {
            range,
            direction,
            shape: asked.usage_below.map_or(asked.shape, |_| Shape::KeysOnly),
            max_keys: asked.limit.unwrap_or(MAX_PAGE_KEYS).min(MAX_PAGE_KEYS),
            max_bytes: asked.max_bytes.min(MAX_PAGE_BYTES),
            target,
            with_lifetimes: asked.with_lifetimes,
            usage_below: asked.usage_below,
            begun: None,
            as_of_us: None,
            place,
        }
    }

    /// Continues with the rest of the same revision, because there was nothing up to `last`.
    pub(crate) fn go_on(&mut self, at: Revision, last: Bytes) {
        if self.begun.is_none() {
            self.begun = Some(Box::new((self.range.clone(), self.target)));
        }
        self.target = Target::Continued(at);
        continue_after(&mut self.range, self.direction, last);
    }

    /// Returns to the original range, if this node has continued by itself: the revision that it was reading
    /// is no longer available or not recent enough.
    pub(crate) fn begin_again(&mut self) -> bool {
        let Some(begun) = self.begun.take() else {
            return false;
        };
        (self.range, self.target) = *begun;
        self.as_of_us = None;
        true
    }

    /// Returns whether the range contains only one key.
    pub(crate) fn is_of_one_key(&self) -> bool {
        self.range.only_key().is_some()
    }

    pub(crate) fn is_count(&self) -> bool {
        self.shape == Shape::CountOnly
    }

    pub(crate) fn is_continued(&self) -> bool {
        matches!(self.target, Target::Continued(_))
    }

    pub(crate) fn wanted(&self, at: PageAt) -> PageParams {
        PageParams {
            range: self.range.clone(),
            direction: self.direction,
            shape: self.shape,
            max_keys: self.max_keys,
            max_bytes: self.max_bytes,
            at,
        }
    }
}

/// Removes the part of the range that earlier pages have covered.
fn continue_after(range: &mut KeySpan, direction: Order, last: Bytes) {
    match direction {
        Order::Ascending => {
            let after = key_after(&last);
            planted!("last_key_of_a_page_read_again" => let after = last);
            range.from = after.max(std::mem::take(&mut range.from));
        }
        Order::Descending => {
            let end = range.to.take();
            range.to = Some(end.map_or(last.clone(), |end| end.min(last)));
        }
    }
}

impl Target {
    pub(crate) fn mark_compacted(self) {
        match self {
            Target::Continued(_) => mark("cursor compacted"),
            Target::Revision(_) | Target::Latest | Target::Ago { .. } => mark("page of the past compacted"),
        }
    }

    /// Error for a revision that is no longer available.
    pub(crate) fn compacted(self, oldest: Revision) -> Failure {
        let kept = format!("is no longer available; the oldest readable one is revision {oldest}");
        let message = match self {
            Target::Revision(at) => format!("revision {at} {kept}"),
            Target::Continued(at) => {
                format!("the listing reads revision {at}, which {kept}: start the listing again")
            }
            Target::Ago { .. } => format!(
                "history does not reach back that far; it begins at revision {oldest}: give a shorter time, \
                 or that revision{}",
                if oldest == Revision(1) {
                    ". It is the empty store, so an undo to it deletes every key"
                } else {
                    ""
                }
            ),
            Target::Latest => unreachable!("the latest state is kept"),
        };
        Failure::new(ErrorCode::Compacted, message)
    }
}

/// Error for a revision that does not exist yet.
pub(crate) fn future(at: Revision, current: Revision) -> Failure {
    let message = format!("revision {at} does not exist yet; the latest is revision {current}");
    Failure::new(ErrorCode::FutureRevision, message)
}

/// Checks that a cursor belongs to the history of this cluster.
pub(crate) fn check_epoch(shared: &SharedState, of_cursor: HistoryEpoch) -> Result<(), Failure> {
    let epoch = shared.members.current().epoch;
    if of_cursor == epoch {
        return Ok(());
    }
    let message = format!(
        "the listing was started in history epoch {of_cursor}, but this cluster is in epoch {epoch}: it was \
         restored, recovered or recreated; start the listing again"
    );
    Err(Failure::new(ErrorCode::Compacted, message))
}
