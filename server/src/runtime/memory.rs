//! The node's budget for requests and responses in flight, which all ports share.
//!
//! A call reserves bytes as it receives or collects them, and waits while there is no room.
//! - **No deadlock:** calls that each hold a part could wait for each other, so one at a time may overdraw.
//!   Requests and responses have half of the budget each, because a call keeps its request while it waits for
//!   room for its response.
//! - **No starvation:** small messages have room of their own, and large ones begin in the order of their arrival.
//!   While room is lacking, connections that hold some and make no progress are closed.
//!
//! [`ledger`] makes the decisions; this file adds locks and timers.

mod ledger;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use raftkv_protocol::RangePage;

use ledger::{CHECK_INTERVAL, Claim, Ledger};

use crate::sync::{Mutex, MutexGuard, Notify, Semaphore};

/// Size up to which a message is not counted. The state of its call takes about as much.
pub(crate) const UNCOUNTED_BYTES: usize = 4 << 10;

/// Maximum number of HTTP/2 requests that wait for room. Each has a window of unread data in memory.
pub(crate) const MAX_WAITING_STREAMS: u32 = 512;

/// Memory of the records of a page.
pub(crate) fn page_bytes(page: &RangePage) -> usize {
    page.kvs
        .iter()
        .map(|kv| size_of_val(kv) + kv.key.len() + kv.record.value.len())
        .sum()
}

/// The budget, shared by its clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryBudget {
    requests: Arc<Half>,
    responses: Arc<Half>,
}

#[derive(Debug)]
struct Half {
    ledger: Mutex<Ledger>,
    /// One permit, for the first of the waiting reservations. Unlike a lock, it can be tested without taking it.
    queue: Semaphore,
    freed: Notify,
    waiting_streams: Semaphore,
}

impl Default for Half {
    fn default() -> Half {
        Half {
            ledger: Mutex::default(),
            queue: Semaphore::new(1),
            freed: Notify::new(),
            waiting_streams: Semaphore::new(MAX_WAITING_STREAMS as usize),
        }
    }
}

impl Half {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MemoryBudget {
    /// Creates an empty reservation for a request that `client` is sending.
    pub(crate) fn request(&self, client: &Transfer) -> Reservation {
        Reservation::new(&self.requests, Some(client.clone()))
    }

    /// Creates an empty reservation for a response.
    pub(crate) fn response(&self) -> Reservation {
        Reservation::new(&self.responses, None)
    }
}

/// The progress of a client's connection, shared by its clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transfer(Arc<Progress>);

#[derive(Debug, Default)]
struct Progress {
    bytes: AtomicU64,
    too_slow: Notify,
}

impl Transfer {
    /// Counts bytes that were sent or received.
    pub(crate) fn add(&self, bytes: usize) {
        self.0.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn bytes(&self) -> u64 {
        self.0.bytes.load(Ordering::Relaxed)
    }

    /// Waits until the connection has to be closed, and logs that.
    pub(crate) async fn too_slow(&self, client: Option<std::net::SocketAddr>) -> std::io::Error {
        self.0.too_slow.notified().await;
        tracing::warn!(
            client = client.map(tracing::field::display),
            "closing the connection of a slow client: other calls need the memory of its messages"
        );
        std::io::ErrorKind::TimedOut.into()
    }
}

/// [`MAX_WAITING_STREAMS`] requests are already waiting.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("too many large requests are arriving at this node; the request was not processed, try again later")]
pub(crate) struct Crowded;

/// A part of the budget, until it is dropped. Its owner must not wait for a second one of the same half.
#[derive(Debug)]
pub(crate) struct Reservation {
    half: Arc<Half>,
    /// Its entry in the ledger; `None`: it has never been counted.
    id: Option<u64>,
    bytes: usize,
    /// The connection on which its end depends; `None`: it depends on the node.
    client: Option<Transfer>,
}

impl Reservation {
    fn new(half: &Arc<Half>, client: Option<Transfer>) -> Reservation {
        Reservation {
            half: half.clone(),
            id: None,
            bytes: 0,
            client,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Names the connection that has to send or read before this reservation can end.
    pub(crate) fn depend_on(&mut self, client: Option<&Transfer>) {
        self.client = client.cloned();
        if let Some(id) = self.id {
            self.half.ledger().depend_on(id, client);
        }
    }

    fn claim(&mut self, bytes: usize, claim: Claim) -> bool {
        if bytes.max(self.bytes) > UNCOUNTED_BYTES {
            let mut ledger = self.half.ledger();
            let id = *self.id.get_or_insert_with(|| ledger.open());
            let is_granted = ledger.resize(id, if bytes > UNCOUNTED_BYTES { bytes } else { 0 }, claim);
            // A client is not slow while the node makes it wait.
            ledger.depend_on(id, self.client.as_ref().filter(|_| is_granted));
            if !is_granted || ledger.is_exceeded() {
                for client in ledger.slow_clients(Instant::now()) {
                    client.0.too_slow.notify_one();
                }
            }
            if !is_granted {
                return false;
            }
            if bytes < self.bytes {
                self.half.freed.notify_one();
            }
        }
        self.bytes = bytes;
        true
    }

    /// Changes the size without regard to the limit, for memory that is already in use.
    pub(crate) fn set(&mut self, bytes: usize) {
        self.claim(bytes, Claim::Forced);
    }

    /// Returns whether more memory is in use than the budget allows.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.half.ledger().is_exceeded()
    }

    fn try_resize(&mut self, bytes: usize) -> bool {
        let is_first = bytes <= UNCOUNTED_BYTES || self.half.queue.available_permits() > 0;
        self.claim(bytes, if is_first { Claim::First } else { Claim::Behind })
    }

    /// Changes the size when there is room.
    pub(crate) async fn resize(&mut self, bytes: usize) {
        if !self.try_resize(bytes) {
            // Rare, and it would enlarge the future of each call.
            Box::pin(self.wait(bytes)).await;
        }
    }

    /// Like [`Reservation::resize`] for a response that is complete. It passes the queue, because it frees its
    /// memory only by being sent.
    pub(crate) async fn resize_first(&mut self, bytes: usize) {
        if !self.claim(bytes, Claim::First) {
            Box::pin(self.wait(bytes)).await;
        }
    }

    /// Like [`Reservation::resize`] for the body of an HTTP request.
    pub(crate) async fn resize_body(&mut self, bytes: usize, is_http2: bool) -> Result<(), Crowded> {
        if !self.try_resize(bytes) {
            let half = self.half.clone();
            let place = is_http2.then(|| half.waiting_streams.try_acquire());
            let _place = place.transpose().map_err(|_| Crowded)?;
            Box::pin(self.wait(bytes)).await;
        }
        Ok(())
    }

    async fn wait(&mut self, bytes: usize) {
        let half = self.half.clone();
        let _first = half.queue.acquire().await;
        while !self.claim(bytes, Claim::First) {
            let _ = tokio::time::timeout(CHECK_INTERVAL, half.freed.notified()).await;
        }
    }

    /// Adds a value whose size is known only after it is read. If there is no room, the value is dropped for the
    /// time of the wait and read again, so `read` must change nothing.
    pub(crate) async fn add<T, E, F: Future<Output = Result<T, E>>>(
        &mut self,
        mut read: impl FnMut() -> F,
        size: impl Fn(&T) -> usize,
    ) -> Result<T, E> {
        let before = self.bytes;
        loop {
            let value = read().await?;
            let bytes = before + size(&value);
            if self.try_resize(bytes) {
                return Ok(value);
            }
            drop(value);
            Box::pin(self.wait(bytes)).await;
        }
    }

    /// Counts `data` until the connection of `client` has sent it.
    pub(crate) fn until_sent(mut self, data: Bytes, client: &Transfer) -> Bytes {
        if data.len() <= UNCOUNTED_BYTES {
            return data;
        }
        self.client = Some(client.clone());
        self.set(data.len());
        Bytes::from_owner(Unsent { data, _held: self })
    }

    /// Like [`Reservation::until_sent`] for data in pieces. The present size counts until the last one is sent.
    pub(crate) fn until_all_sent<I: Iterator<Item = Bytes>>(
        mut self,
        pieces: I,
        client: &Transfer,
    ) -> impl Iterator<Item = Bytes> + use<I> {
        self.depend_on(Some(client));
        let held = Arc::new(self);
        pieces.map(move |data| {
            let _held = held.clone();
            Bytes::from_owner(Unsent { data, _held })
        })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.half.ledger().close(id);
            self.half.freed.notify_one();
        }
    }
}

struct Unsent<H> {
    data: Bytes,
    _held: H,
}

impl<H> AsRef<[u8]> for Unsent<H> {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[test]
    fn in_any_order_large_responses_keep_to_the_budget_and_all_finish() {
        // The room holds one of them, and one more can overdraw.
        const BYTES: usize = 40 << 20;
        crate::sync::check(|| {
            let (budget, holders) = (MemoryBudget::default(), Arc::new(AtomicUsize::new(0)));
            let call = |_| {
                let (mut reservation, holders) = (budget.response(), holders.clone());
                shuttle::thread::spawn(move || {
                    shuttle::future::block_on(reservation.resize(BYTES));
                    assert!(holders.fetch_add(1, Ordering::Relaxed) < 2);
                    assert!(!reservation.is_exceeded());
                    holders.fetch_sub(1, Ordering::Relaxed);
                })
            };
            let calls: [_; 4] = std::array::from_fn(call);
            calls.into_iter().for_each(|call| call.join().expect("no panic"));
        });
    }
}
