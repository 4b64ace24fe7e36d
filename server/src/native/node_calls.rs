//! Requests that the native listener itself sends to the node, on behalf of a client.

use std::rc::Rc;
use std::time::Duration;

use raftkv_protocol::{Failure, Response};
use tokio::sync::oneshot;

use crate::access::{Admitted, NodeAccess};
use crate::client::Client;
use crate::replica::Hop;
use crate::runtime::{Asked, Inbox, Origin, stopping};

/// Access to the node from its own thread.
pub(super) struct NodeCalls {
    pub(super) inbox: Rc<Inbox>,
    pub(super) client: Client,
    pub(super) timeout: Duration,
}

impl NodeAccess for NodeCalls {
    async fn call(&self, request: Admitted) -> Result<Response, Failure> {
        let (answer, answered) = oneshot::channel();
        let (hop, timeout) = (Hop::First, self.timeout);
        self.inbox.ask(
            Asked {
                request,
                client: self.client.clone(),
                hop,
                timeout,
            },
            Origin::Local(answer),
        );
        answered.await.map_err(|_| stopping())
    }
}
