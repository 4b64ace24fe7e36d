//! Returns answers to callers on another thread in batches.
//!
//! Waking a task of another thread takes a system call. So the event loop wakes a single task there for all
//! answers of its batch. That task passes them to the callers, which wait in its own runtime. Waking those
//! needs no system call, except for idle threads of a pool that take over some of them.

use std::sync::Arc;

use raftkv_protocol::{RequestId, Response};
use tokio::sync::{mpsc, oneshot};

type Answers = Vec<(Recipient, Response)>;

/// The receiver of one answer.
#[derive(Debug)]
pub(crate) enum Recipient {
    /// A future that waits for it.
    Caller(oneshot::Sender<Response>),
    /// A connection that takes the answers of all its requests from one queue.
    Queue(Arc<AnswerQueue>, RequestId),
}

/// The queue of such a connection. It closes when no request is left that can get an answer.
#[derive(Debug)]
pub(crate) struct AnswerQueue {
    /// The limit of the connection's requests bounds it.
    pub(crate) answers: mpsc::UnboundedSender<(RequestId, Response)>,
    /// Description of the client, for log lines.
    pub(crate) client: String,
}

impl Recipient {
    /// The receiver may be gone; then the answer is dropped.
    pub(crate) fn send(self, response: Response) {
        match self {
            Recipient::Caller(caller) => drop(caller.send(response)),
            Recipient::Queue(queue, request) => drop(queue.answers.send((request, response))),
        }
    }
}

/// Sending side, on the node thread.
#[derive(Debug)]
pub(crate) struct ReplyBatch {
    batch: Answers,
    batches: mpsc::UnboundedSender<Answers>,
}

/// Receiving side, on the callers' thread.
#[derive(Debug)]
pub(crate) struct ReplyBatches {
    batches: mpsc::UnboundedReceiver<Answers>,
}

/// Creates both sides of the queue.
pub(crate) fn reply_batch() -> (ReplyBatch, ReplyBatches) {
    // Bounded by the number of pending requests.
    let (sender, batches) = mpsc::unbounded_channel();
    let batch = ReplyBatch {
        batch: Vec::new(),
        batches: sender,
    };
    (batch, ReplyBatches { batches })
}

impl ReplyBatch {
    /// Adds an answer to the batch, which [`ReplyBatch::flush`] sends.
    pub(crate) fn put(&mut self, recipient: Recipient, response: Response) {
        self.batch.push((recipient, response));
    }

    /// Sends the batch.
    pub(crate) fn flush(&mut self) {
        if !self.batch.is_empty() {
            // One wakeup for each answer instead costs 8 % more CPU for an HTTP read.
            let next = Vec::with_capacity(self.batch.len());
            // Ignored: the callers' thread has ended, and with it the callers.
            let _ = self.batches.send(std::mem::replace(&mut self.batch, next));
        }
    }
}

impl ReplyBatches {
    /// Passes answers to their callers until the node thread has ended. Runs on the callers' thread.
    pub(crate) async fn pass_on(mut self) {
        while let Some(batch) = self.batches.recv().await {
            for (recipient, response) in batch {
                recipient.send(response);
            }
        }
    }
}
