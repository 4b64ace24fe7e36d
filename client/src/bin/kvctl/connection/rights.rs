//! The keys that are left to a client with few rights.

use raftkv_client::{Client, Error, ErrorCode, KeySpan};
use raftkv_protocol::common_spans;

/// Returns the parts of a range that the client may read, after its read of the whole range has failed with `error`.
/// There are none if that error has another cause.
pub(crate) async fn readable_parts(client: &Client, span: KeySpan, error: &Error) -> Vec<KeySpan> {
    if error.code() != Some(ErrorCode::PermissionDenied) {
        return Vec::new();
    }
    // If this fails too, the caller reports the first error.
    let identity = client.auth().whoami().await.unwrap_or_default();
    let whole = [span];
    let parts = common_spans(&whole, &identity.reads);
    if parts == whole { Vec::new() } else { parts }
}
