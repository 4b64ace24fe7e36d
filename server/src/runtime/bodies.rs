//! Bodies of refused requests.

use std::time::Duration;

use axum::body::HttpBody;
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use http_body_util::BodyExt;

/// Time limit for reading a refused body.
const DISCARD_TIME: Duration = Duration::from_secs(5);

/// What the header of a request announces about its body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Announced {
    length: Option<u64>,
    /// The client sends the body only after `100 Continue`, which the first read of the body causes.
    pub(crate) awaits_continue: bool,
}

impl Announced {
    pub(crate) fn by(headers: &HeaderMap) -> Announced {
        let length = headers.get(header::CONTENT_LENGTH);
        Announced {
            length: length.and_then(|length| length.to_str().ok()?.parse().ok()),
            awaits_continue: headers.contains_key(header::EXPECT),
        }
    }

    /// Returns whether the body can be refused unread.
    pub(crate) fn exceeds(self, limit_bytes: usize) -> bool {
        self.length.is_some_and(|length| length > limit_bytes as u64)
    }
}

/// Discards what a client still sends, so that it can read the answer.
pub(crate) async fn discard(body: &mut (impl HttpBody<Data = Bytes> + Unpin), at_most: usize) {
    let read = async {
        let mut left = at_most;
        while let Some(Ok(frame)) = body.frame().await {
            let size = frame.data_ref().map_or(0, Bytes::len);
            match left.checked_sub(size) {
                Some(rest) => left = rest,
                None => break,
            }
        }
    };
    // The refusal is sent in any case.
    let _ = tokio::time::timeout(DISCARD_TIME, read).await;
}
