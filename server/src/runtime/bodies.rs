//! Bodies of refused requests.

use std::time::Duration;

use axum::body::HttpBody;
use bytes::Bytes;
use http_body_util::BodyExt;

/// Time limit for reading a refused body.
const DISCARD_TIME: Duration = Duration::from_secs(5);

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
