//! Returns answers to callers on another thread in batches.
//!
//! Waking a task of another thread takes a system call. So the event loop wakes a single task there for all
//! answers of its batch. That task passes them to the callers, which wait in its own runtime. Waking those
//! needs no system call, except for idle threads of a pool that take over some of them.

use raftkv_protocol::Response;
use tokio::sync::{mpsc, oneshot};

type Answers = Vec<(oneshot::Sender<Response>, Response)>;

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
    pub(crate) fn put(&mut self, caller: oneshot::Sender<Response>, response: Response) {
        self.batch.push((caller, response));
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
            for (caller, response) in batch {
                // The caller may be gone; then the answer is dropped.
                let _ = caller.send(response);
            }
        }
    }
}
