//! Returns answers to callers on another thread in batches.
//!
//! Waking a task of another thread takes a system call. So the event loop wakes a single task there for all
//! answers of its batch. That task passes them to the callers, which wait in its own runtime. Waking those
//! needs no system call, except for idle threads of a pool that take over some of them.

use std::sync::Arc;

use raftkv_protocol::{RequestId, Response};
use tokio::sync::{mpsc, oneshot};

use crate::queues::Delivery;

/// The answers of a batch, and the values from the disk that they can contain.
#[derive(Default)]
struct Batch {
    answers: Vec<(Recipient, Response)>,
    deliveries: Vec<Delivery>,
}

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
pub(crate) struct ReplyBatch {
    batch: Batch,
    batches: mpsc::UnboundedSender<Batch>,
}

/// Receiving side, on the callers' thread.
#[derive(Debug)]
pub(crate) struct ReplyBatches {
    batches: mpsc::UnboundedReceiver<Batch>,
}

/// Creates both sides of the queue.
pub(crate) fn reply_batch() -> (ReplyBatch, ReplyBatches) {
    // Bounded by the number of pending requests.
    let (sender, batches) = mpsc::unbounded_channel();
    let batch = ReplyBatch {
        batch: Batch::default(),
        batches: sender,
    };
    (batch, ReplyBatches { batches })
}

impl ReplyBatch {
    /// Adds an answer to the batch, which [`ReplyBatch::flush`] sends.
    pub(crate) fn put(&mut self, recipient: Recipient, response: Response) {
        self.batch.answers.push((recipient, response));
    }

    /// Keeps `delivery` until the callers have the answers of this batch.
    pub(crate) fn add_delivery(&mut self, delivery: Delivery) {
        self.batch.deliveries.push(delivery);
    }

    /// Sends the batch.
    pub(crate) fn flush(&mut self) {
        if self.batch.answers.is_empty() {
            return self.batch.deliveries.clear();
        }
        // One wakeup for each answer instead costs 8 % more CPU for an HTTP read.
        let next = Batch {
            answers: Vec::with_capacity(self.batch.answers.len()),
            deliveries: Vec::new(),
        };
        // Ignored: the callers' thread has ended, and with it the callers.
        let _ = self.batches.send(std::mem::replace(&mut self.batch, next));
    }
}

impl ReplyBatches {
    /// Passes answers to their callers until the node thread has ended. Runs on the callers' thread.
    pub(crate) async fn pass_on(mut self) {
        while let Some(batch) = self.batches.recv().await {
            for (recipient, response) in batch.answers {
                recipient.send(response);
            }
            if !batch.deliveries.is_empty() {
                // The callers count their values, or drop them.
                tokio::task::yield_now().await;
            }
        }
    }
}
