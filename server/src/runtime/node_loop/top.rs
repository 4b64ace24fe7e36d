//! Serves the requests for the load. They pass no queue of requests and need no leader, so they work during an overload.

use std::rc::Rc;
use std::sync::Arc;

use raftkv_protocol::{ErrorCode, Failure, Grouping, TOP_SAMPLE, Top};
use raftkv_store::client::Client;

use super::super::{Inbox, MemoryBudget};
use super::NodeLoop;
use crate::load::Sampling;
use crate::queues::{Clock, TopQuestion};
use crate::transport::{NodeContext, top_of_others};

const USERS_UNKNOWN: &str =
    "this node has just started and cannot check the rights of a client yet; use another node";

/// The parts of the node that a sample reads.
struct Sources {
    clock: Clock,
    inbox: Rc<Inbox>,
    context: Arc<NodeContext>,
    memory: MemoryBudget,
    /// The client of an entry that has been running for longer than a sample. Its call may have timed out.
    running: Option<Client>,
}

impl NodeLoop {
    pub(super) fn take_top_question(&self, question: TopQuestion) {
        let TopQuestion {
            grouping,
            guard,
            mut answer,
        } = question;
        let now = self.clock.now();
        if guard.is_some() && !self.node.knows_users(now) {
            return drop(answer.send(Err(Failure::new(ErrorCode::NotServing, USERS_UNKNOWN))));
        }
        let header = self.header(now);
        let running = self
            .node
            .running_entry()
            .filter(|(_, since)| now.since(*since) >= TOP_SAMPLE);
        let sources = Sources {
            running: running.map(|(name, _)| Client::new(name.map(Into::into), None)),
            clock: self.clock,
            inbox: self.inbox.clone(),
            context: self.context.clone(),
            memory: self.memory.clone(),
        };
        tokio::task::spawn_local(async move {
            let top = tokio::select! {
                top = sources.top(grouping, guard.is_some()) => top,
                () = answer.closed() => return,
            };
            let confirmed = guard.map_or(Ok(()), |guard| sources.context.users.confirm(&guard, None));
            // The receiver may be gone; then the answer is dropped.
            drop(answer.send(confirmed.and(top).map(|top| (header, top))));
        });
    }
}

impl Sources {
    async fn top(&self, grouping: Grouping, is_of_cluster: bool) -> Result<Top, Failure> {
        // This also bounds the connections to other members.
        let own = self.own(self.context.users.load.begin(grouping, self.clock.now())?);
        if !is_of_cluster {
            return Ok(own.await);
        }
        let (own, mut samples) = tokio::join!(own, top_of_others(&self.context, grouping));
        samples.push(own);
        Ok(Top::sum(samples))
    }

    async fn own(&self, sampling: Sampling<'_>) -> Top {
        if let Some(client) = &self.running {
            sampling.add_running_entry(client);
        }
        tokio::time::sleep(TOP_SAMPLE).await;
        let pending = self.inbox.pending();
        let calls = pending.all().map(|waiting| (&waiting.call, waiting.since));
        sampling.end(self.clock.now(), calls, self.memory.holders())
    }
}
