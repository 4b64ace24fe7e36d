//! Tells a client that has given up from one that has only shut down its sending side (R161, R172).
//!
//! Both end their input, and a server sees no difference. But a client like `nc -N` does so right after its request. So it gets
//! its answer if the node can act at once. If the write has to wait, the node takes the client to have gone.

use std::time::Duration;

use super::NodeHandle;

/// A client that ends its input within this time after its last byte has not waited for an answer. It is also the time within which
/// a node without a leader answers the calls that need none.
const AT_ONCE: Duration = Duration::from_millis(100);

/// Ends when the writes of a client have to be cancelled, whose input has ended after this silence.
pub(crate) async fn departure(node: &NodeHandle, silence: Duration) {
    if silence < AT_ONCE && !node.state().is_pause_recent() {
        node.state().leader_missing().await;
        tokio::time::sleep(AT_ONCE).await;
    }
}
