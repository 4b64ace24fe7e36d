//! Tells a client that has given up from one that has only shut down its sending side (R161, R172).
//!
//! Both end their input, and a server sees no difference. But a client like `nc -N` does so right after its request. So it gets
//! its answer if the node can act at once. If the write has to wait, the node takes the client to have gone.

use std::time::Duration;

use super::NodeHandle;

/// A request that is this old when the end of the input is read has waited, whether for the node or in its socket.
const WAITED: Duration = Duration::from_millis(200);

/// Time within which a node without a leader answers the calls that need none.
const LOCAL_ANSWER: Duration = Duration::from_millis(100);

/// Ends when the writes of a client have to be cancelled, whose input has ended this long after its last byte.
pub(crate) async fn departure(node: &NodeHandle, silence: Duration) {
    if silence < WAITED && node.state().unread_for().is_zero() {
        node.state().leader_missing().await;
        tokio::time::sleep(LOCAL_ANSWER).await;
    }
}
