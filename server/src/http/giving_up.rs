//! Ends a write of HTTP/1 whose client has given up (R161). HTTP/2 needs no such help, because its clients cancel their streams.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::http::Request;
use futures_util::future::{BoxFuture, FutureExt};

use super::activity::{Activity, ClientEnd};
use crate::etcd::is_waiting_call;
use crate::runtime::{NodeHandle, departure};

/// Watches the client of one write, until the head of the answer is ready.
pub(super) struct GivingUp {
    activity: Arc<Activity>,
    /// `None`: the call waits for other clients, so each end of the input cancels it.
    node: Option<Arc<NodeHandle>>,
    departure: Option<BoxFuture<'static, ()>>,
}

impl GivingUp {
    /// `None`: the request needs no such care.
    pub(super) fn of<B>(
        request: &Request<B>,
        activity: &Arc<Activity>,
        node: &Arc<NodeHandle>,
    ) -> Option<GivingUp> {
        if activity.is_multiplexed() || request.method().is_safe() {
            return None;
        }
        let is_waiting = is_waiting_call(request.uri().path());
        match is_waiting {
            true => activity.begin_endless_answer(ClientEnd::default()),
            false => activity.begin_write(),
        }
        Some(GivingUp {
            activity: activity.clone(),
            node: (!is_waiting).then(|| node.clone()),
            departure: None,
        })
    }

    /// Fails once the client has given up. The stream of the connection wakes the task when the input ends.
    pub(super) fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let Some(&silence) = self.activity.silence_before_end.get() else {
            return Ok(());
        };
        let departure = self.departure.get_or_insert_with(|| {
            let node = self.node.take();
            Box::pin(async move {
                if let Some(node) = node {
                    departure(&node, silence).await;
                }
            })
        });
        match departure.poll_unpin(context) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }
}

impl Drop for GivingUp {
    fn drop(&mut self) {
        self.activity.end_write();
    }
}
