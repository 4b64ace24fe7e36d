//! The number of keys, for a metric of etcd.
//!
//! The store does not know it, because a put does not read its key. So a scrape counts the keys again if they have
//! changed, within a hundredth of the time of one thread, and otherwise gets the last result.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftkv_protocol::{Answer, Consistency, KeySpan, RangeRequest, Request, Revision, Shape};
use tokio::sync::{Mutex, watch};

use crate::runtime::NodeHandle;

/// Pause after a count, as a multiple of its duration.
const PAUSE_PER_COUNT: u32 = 100;

/// Time for which a scrape waits for the count that it has started.
const LONGEST_WAIT: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct KeyTotal {
    node: NodeHandle,
    timeout: Duration,
    /// The earliest start of the next count. It is locked during a count.
    next: Arc<Mutex<Instant>>,
    /// The last result, with its revision.
    last: watch::Sender<Option<(Revision, u64)>>,
}

impl KeyTotal {
    pub(super) fn new(node: NodeHandle, timeout: Duration) -> Arc<KeyTotal> {
        Arc::new(KeyTotal {
            node,
            timeout,
            next: Arc::new(Mutex::new(Instant::now())),
            last: watch::Sender::default(),
        })
    }

    /// The latest number, for a node at this revision; `None`: no count has ended yet.
    pub(super) async fn latest(self: Arc<Self>, revision: Revision) -> Option<u64> {
        let is_outdated = self.last.borrow().is_none_or(|(at, _)| at != revision);
        if is_outdated
            && let Ok(mut next) = self.next.clone().try_lock_owned()
            && *next <= Instant::now()
        {
            let total = self.clone();
            let counting = tokio::spawn(async move {
                let began = Instant::now();
                if let counted @ Some(_) = total.count().await {
                    total.last.send_replace(counted);
                    *next = began + began.elapsed() * PAUSE_PER_COUNT;
                }
            });
            let _ = tokio::time::timeout(LONGEST_WAIT, counting).await;
        }
        self.last.borrow().map(|(_, keys)| keys)
    }

    /// `None`: the node does not serve reads at present.
    async fn count(&self) -> Option<(Revision, u64)> {
        let mut request = RangeRequest {
            shape: Shape::CountOnly,
            consistency: Consistency::Stale,
            ..RangeRequest::new(KeySpan::all())
        };
        let mut keys = 0;
        loop {
            let response = self.node.call(Request::Range(request.clone()), self.timeout);
            let Answer::Range(page) = response.await.ok()?.outcome.ok()? else {
                return None;
            };
            keys += page.count;
            if page.cursor.is_none() {
                return Some((page.at, keys));
            }
            request.cursor = page.cursor;
        }
    }
}
