//! The watches of a connection, under the ids that its client has chosen.
//!
//! The watch thread knows each by a name that is never used again. So a late part of a cancelled watch cannot be taken for one
//! of a later watch with the same id.

use std::collections::BTreeMap;
use std::task::{Context, Poll};
use std::time::Duration;

use raftkv_node::rights::Need;
use raftkv_protocol::{ErrorCode, Failure, Request, RequestId, WatchControl, WatchStart};

use super::outbox::{COPIED_PART_BYTES, encoded};
use crate::access::Admitted;
use crate::runtime::{NodeHandle, WatchSet};
use crate::workers::{Received, UNLIMITED_CREDIT};

/// Size that each frame counts in addition to its part, in bytes.
const FRAME_BYTES: usize = 32;

#[derive(Debug)]
struct Watch {
    request: RequestId,
    need: Need,
    /// The credit that the client has given before the first part; `None`: that has arrived.
    early_credit: Option<u32>,
}

#[derive(Debug, Default)]
pub(super) struct Watches {
    /// It is made for the first watch.
    set: Option<WatchSet>,
    by_name: BTreeMap<RequestId, Watch>,
    names: BTreeMap<RequestId, RequestId>,
}

impl Watches {
    /// Requests a watch.
    ///
    /// # Errors
    /// `overloaded` at the limit of `max` watches, `bad_request` for a request id that is in use.
    pub(super) fn begin(
        &mut self,
        (request, mut admitted): (RequestId, Admitted),
        (max, timeout): (usize, Duration),
        node: impl FnOnce() -> NodeHandle,
    ) -> Result<(), Failure> {
        let Request::Watch(watch) = &mut admitted.request else {
            unreachable!("the request is that of a watch");
        };
        if self.names.len() >= max {
            let message = format!("this connection has reached its limit of {max} watches");
            return Err(Failure::new(ErrorCode::Overloaded, message));
        }
        if self.names.contains_key(&request) {
            let message = format!("request id {} belongs to an active watch", request.0);
            return Err(Failure::new(ErrorCode::BadRequest, message));
        }
        // A snapshot has no part before its first page. Unlimited credit would allow messages beyond the limit of clients.
        let min = u32::from(watch.start == WatchStart::Snapshot);
        watch.credit_bytes = watch.credit_bytes.clamp(min, UNLIMITED_CREDIT - 1);
        let watch = Watch {
            request,
            need: Need::Read(watch.span.clone()),
            early_credit: Some(0),
        };
        let set = self.set.get_or_insert_with(|| node().watch_set());
        let name = set.name();
        set.begin(name, admitted, timeout)?;
        self.names.insert(request, name);
        self.by_name.insert(name, watch);
        Ok(())
    }

    /// Handles a message of the client. Its watch may have just ended.
    pub(super) fn control(&mut self, request: RequestId, control: WatchControl) {
        let Some((set, name)) = self.set.as_mut().zip(self.names.get(&request).copied()) else {
            return;
        };
        let early_credit = self
            .by_name
            .get_mut(&name)
            .and_then(|watch| watch.early_credit.as_mut());
        match (control, early_credit) {
            (WatchControl::Credit { bytes }, Some(early)) => *early = early.saturating_add(bytes),
            (WatchControl::Credit { .. }, None) => set.control(name, control),
            (WatchControl::Cancel, _) => {
                set.cancel(name);
                self.names.remove(&request);
                self.by_name.remove(&name);
            }
        }
    }

    /// Returns whether `permits` accepts the needs of all watches.
    pub(super) fn are_permitted(&self, permits: impl Fn(&Need) -> bool) -> bool {
        self.by_name.values().all(|watch| permits(&watch.need))
    }

    /// Lets the watches end with the last parts that the watch thread has made.
    pub(super) fn close(&mut self) {
        self.set.iter_mut().for_each(WatchSet::close);
    }

    /// Returns whether no further part can arrive.
    pub(super) fn have_ended(&self) -> bool {
        self.set.is_none()
    }

    /// Takes the parts for one write. Returns whether there were any, or the last one has arrived before.
    pub(super) fn take_parts(&mut self, context: &mut Context<'_>, parts: &mut Vec<Received>) -> bool {
        let Some(set) = &mut self.set else { return false };
        let mut bytes = 0;
        while bytes < COPIED_PART_BYTES
            && let Poll::Ready(received) = set.poll_part(context)
        {
            let Some(received) = received else {
                *self = Watches::default();
                return true;
            };
            let name = received.request;
            let Some(watch) = self.by_name.get_mut(&name) else {
                // The watch thread may not have known it when it was cancelled.
                set.cancel(name);
                continue;
            };
            let request = watch.request;
            if let Some(bytes @ 1..) = watch.early_credit.take() {
                set.control(name, WatchControl::Credit { bytes });
            }
            if received.outcome.is_err() {
                self.names.remove(&request);
                self.by_name.remove(&name);
            }
            bytes += FRAME_BYTES + encoded(&received).map_or(0, |part| part.len());
            parts.push(Received { request, ..received });
        }
        bytes > 0
    }
}
