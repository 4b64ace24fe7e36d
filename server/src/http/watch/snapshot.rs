//! The rest of a snapshot whose client has paused.
//!
//! The watch thread holds the state of a snapshot only for seconds, because it keeps memory and files alive. A client of
//! the native protocol then begins again, but a stream of events cannot take keys back. So the remaining keys are listed
//! at the same revision, from history, and a new watch continues after it.

use std::sync::Arc;

use raftkv_protocol::{
    At, ErrorCode, Failure, Header, HistoryEpoch, PartKind, RangeRequest, Revision, WatchEvent, WatchPart,
    WatchRequest, WatchStart, WhenSlow, key_after,
};

use crate::http::api::Api;
use crate::http::error::HttpError;
use crate::http::listing::STREAMED_PAGE_BYTES;
use crate::runtime::WatchSet;

/// The keys of a snapshot that were not sent yet.
pub(super) struct Rest {
    api: Arc<Api>,
    watch: WatchRequest,
    keys: RangeRequest,
}

/// A page of the snapshot, and the source of the next events.
pub(super) struct Continued {
    pub(super) epoch: HistoryEpoch,
    pub(super) part: WatchPart,
    pub(super) next: Next,
}

pub(super) enum Next {
    Page(Rest),
    Changes(WatchSet),
}

impl Rest {
    pub(super) fn new(api: Arc<Api>, watch: WatchRequest) -> Rest {
        let keys = RangeRequest {
            max_bytes: STREAMED_PAGE_BYTES,
            ..RangeRequest::new(watch.span.clone())
        };
        Rest { api, watch, keys }
    }

    /// Notes a page that the watch has sent. Its header has the revision of the snapshot.
    pub(super) fn note_sent(&mut self, header: &Header, page: &WatchPart) {
        self.keys.at = At::Revision(header.revision);
        if let Some(last) = page.events.last() {
            self.keys.span.from = key_after(last.key());
        }
    }

    /// Returns whether the watch has only given up the state, and its client wants no end for being slow.
    pub(super) fn continues_after(&self, failure: &Failure) -> bool {
        failure.code == ErrorCode::WatchTooSlow && self.watch.when_slow != WhenSlow::Drop
    }

    pub(super) async fn next_page(mut self) -> Result<Continued, HttpError> {
        let (Header { epoch, .. }, page) = self.api.page(self.keys.clone()).await?;
        let (kind, through, next) = match page.cursor {
            cursor @ Some(_) => {
                self.keys.cursor = cursor;
                (PartKind::Snapshot, Revision(0), Next::Page(self))
            }
            None => {
                let changes = WatchRequest {
                    start: WatchStart::Revision(Revision(page.at.0 + 1)),
                    epoch: Some(epoch),
                    ..self.watch
                };
                let set = self.api.node_handle.watch(changes, self.api.request_timeout)?;
                (PartKind::SnapshotEnd, page.at, Next::Changes(set))
            }
        };
        let put = |kv| WatchEvent::Put { kv, previous: None };
        let events = page.kvs.into_iter().map(put).collect();
        let part = WatchPart {
            kind,
            through,
            events,
        };
        Ok(Continued { epoch, part, next })
    }
}
