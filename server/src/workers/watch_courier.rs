//! Carries the parts of watches to the threads of the connections, a portion in each turn of their runtime.
//!
//! One write can concern thousands of connections, and each costs a system call. If all their tasks were woken at once, the
//! answers of the node would wait until they have run. Parts that queue up meanwhile share the next write of their connection.

use std::time::Duration;

use raftkv_store::watch::ConnectionId;
use tokio::sync::mpsc;

use super::watch_sender::{Delivery, Sink};
use crate::queues::Turns;

/// Approximate time that a connection needs to send its parts.
const SEND_TIME: Duration = Duration::from_micros(25);

type Parcels = Vec<(ConnectionId, Sink, Delivery)>;

/// The side of the watch thread.
#[derive(Debug)]
pub(super) struct Courier {
    parcels: Parcels,
    /// The queues of the connections bound it, which count these parts.
    batches: mpsc::UnboundedSender<Parcels>,
}

impl Courier {
    /// Also returns the task that delivers. It ends after the courier.
    pub(super) fn new() -> (Courier, impl Future<Output = ()> + Send) {
        let (batches, received) = mpsc::unbounded_channel();
        let parcels = Parcels::new();
        (Courier { parcels, batches }, deliver(received))
    }

    /// Adds a delivery. Those of one connection keep their order.
    pub(super) fn put(&mut self, connection: ConnectionId, sink: &Sink, delivery: Delivery) {
        self.parcels.push((connection, sink.clone(), delivery));
    }

    pub(super) fn flush(&mut self) {
        if !self.parcels.is_empty() {
            // Without that task there are no receivers either.
            let _ = self.batches.send(std::mem::take(&mut self.parcels));
        }
    }
}

impl Drop for Courier {
    fn drop(&mut self) {
        self.flush();
    }
}

async fn deliver(mut batches: mpsc::UnboundedReceiver<Parcels>) {
    while let Some(mut parcels) = batches.recv().await {
        while let Ok(mut later) = batches.try_recv() {
            parcels.append(&mut later);
        }
        parcels.sort_by_key(|(connection, ..)| *connection);
        let (mut turns, mut last) = (Turns::default(), None);
        for (connection, sink, delivery) in parcels {
            if last.replace(connection).is_some_and(|last| last != connection) {
                turns.count(SEND_TIME).await;
            }
            sink.send(delivery);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use raftkv_protocol::{Header, NodeId, Revision};

    use super::*;

    #[tokio::test]
    async fn a_turn_reaches_a_portion_of_the_connections_and_each_gets_its_parts_in_order() {
        let (mut courier, task) = Courier::new();
        let (sinks, mut queues): (Vec<_>, Vec<_>) = (0..1000).map(|_| mpsc::unbounded_channel()).unzip();
        for revision in [1, 2, 3].map(Revision) {
            for (number, sink) in (0..).zip(&sinks) {
                let header = Header {
                    revision,
                    cluster: None,
                    node: NodeId(1),
                    term: 1,
                    epoch: raftkv_log::membership::FIRST_EPOCH,
                };
                courier.put(
                    ConnectionId(number),
                    &Sink(sink.clone()),
                    Delivery::Progress(header),
                );
            }
            courier.flush();
        }
        drop(courier);
        const PORTION: usize = 16;
        let mut task = pin!(task);
        assert!(task.as_mut().now_or_never().is_none());
        assert_eq!(queues.iter().filter(|queue| queue.len() == 3).count(), PORTION);
        assert_eq!(
            queues.iter().filter(|queue| queue.is_empty()).count(),
            1000 - PORTION
        );
        task.await;
        for queue in &mut queues {
            let revisions = std::iter::from_fn(|| match queue.try_recv() {
                Ok(Delivery::Progress(header)) => Some(header.revision.0),
                _ => None,
            });
            assert!(revisions.eq([1, 2, 3]));
        }
    }
}
