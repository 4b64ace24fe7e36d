//! The body of a call over HTTP.

use axum::body::HttpBody;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Frame, Incoming};
use tokio::runtime::Handle;

use crate::runtime::discard;

/// Size up to which the rest of a body is discarded. Clients stop sending when they have the answer.
const MAX_REST_BYTES: usize = 2 << 20;

/// A body whose unread rest is discarded in the background if it arrives over HTTP/2.
///
/// Otherwise the crate `h2` resets the stream and soon forgets it. It counts the frames that were under way as
/// errors of the client, and closes the connection after 1,024 of them. That limit has to stay, because it bounds the
/// memory for a client that provokes resets and does not read them.
pub(in crate::etcd) struct Body {
    /// `None`: the body has ended.
    rest: Option<Incoming>,
    is_http2: bool,
}

impl Body {
    pub(super) fn new(body: Incoming, is_http2: bool) -> Body {
        let rest = Some(body);
        Body { rest, is_http2 }
    }

    pub(super) async fn frame(&mut self) -> Option<hyper::Result<Frame<Bytes>>> {
        let frame = self.rest.as_mut()?.frame().await;
        if !matches!(frame, Some(Ok(_))) {
            self.rest = None;
        }
        frame
    }

    /// The most that the client can still send over HTTP/2. The crate `h2` enforces `Content-Length`.
    pub(super) fn arriving(&self) -> Option<u64> {
        self.is_http2.then(|| match &self.rest {
            Some(rest) if !rest.is_end_stream() => rest.size_hint().upper().unwrap_or(u64::MAX),
            _ => 0,
        })
    }

    pub(super) async fn discard(&mut self, at_most: usize) {
        if let Some(rest) = &mut self.rest {
            discard(rest, at_most).await;
        }
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        if let Some(mut rest) = self.rest.take_if(|rest| self.is_http2 && !rest.is_end_stream())
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move { discard(&mut rest, MAX_REST_BYTES).await });
        }
    }
}
