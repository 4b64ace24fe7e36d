//! The request for a sample of the load.

use raftkv_protocol::{ErrorCode, Failure, Grouping, Guard, Header, Top};
use tokio::sync::oneshot;

use super::{EventQueue, LoopEvent};

pub(crate) struct TopQuestion {
    pub(crate) grouping: Grouping,
    /// The rules that make the client an administrator; `None`: another node asks, only for the clients of this one.
    pub(crate) guard: Option<Guard>,
    pub(crate) answer: oneshot::Sender<Result<(Header, Top), Failure>>,
}

impl EventQueue {
    /// Asks the event loop for a sample; see [`TopQuestion`].
    pub(crate) async fn top(
        &self,
        grouping: Grouping,
        guard: Option<Guard>,
    ) -> Result<(Header, Top), Failure> {
        let (answer, answered) = oneshot::channel();
        self.send(LoopEvent::Top(TopQuestion {
            grouping,
            guard,
            answer,
        }));
        let stopped = |_| Failure::new(ErrorCode::NotServing, "this node is stopping; use another node");
        answered.await.map_err(stopped)?
    }
}
