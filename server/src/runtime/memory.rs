//! The node's budget for requests and responses in flight, which all ports share.
//!
//! A call reserves bytes as it receives or collects them, and waits while there is no room.
//! - **No deadlock:** calls that each hold a part could wait for each other, so one at a time may overdraw.
//!   Requests and responses have half of the budget each, because a call keeps its request while it waits for
//!   room for its response.
//! - **Shares:** the client with the largest share waits first, and a reserve lets the others in ([`raftkv_store::shares`]).
//! - **No starvation:** small messages have room of their own, and a client's large ones begin in the order of their
//!   arrival. While room is lacking, connections that hold some and make no progress are closed.
//!
//! [`ledger`] makes the decisions; this file adds locks and timers.

mod ledger;
mod slow;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use raftkv_protocol::RangePage;
use raftkv_store::client::ClientKey;
use raftkv_store::shares::Shares;

use crate::sync::{Mutex, MutexGuard, Notify};
use ledger::{Claim, Ledger};
use slow::CHECK_INTERVAL;

/// Size up to which a message is not counted. The state of its call takes about as much.
pub(crate) const UNCOUNTED_BYTES: usize = 4 << 10;

/// Unread bytes of one HTTP/2 request. A value of 1 MiB with its key arrives without waiting for a round trip.
pub(crate) const STREAM_WINDOW_BYTES: u32 = (1 << 20) + (64 << 10);

/// Limit of the data of HTTP/2 requests that wait for room, without its reserve. It is outside of the budget.
pub(crate) const WAITING_BYTES: u32 = 64 << 20;

/// Size for which a waiting request counts at least, so that their number has a limit too.
const MIN_WAITING_BYTES: u32 = WAITING_BYTES / 512;

/// Limit of the answers of writes that wait for room, without its reserve. They exist already, and cannot be made again.
const WAITING_ANSWER_BYTES: u64 = 96 << 20;

/// Memory of the records of a page.
pub(crate) fn page_bytes(page: &RangePage) -> usize {
    page.kvs
        .iter()
        .map(|kv| size_of_val(kv) + kv.key.len() + kv.record.value.len())
        .sum()
}

/// The budget as one client uses it, shared by its clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryBudget(Arc<Account>);

#[derive(Debug, Default)]
struct Account {
    ledgers: Arc<Ledgers>,
    owner: ClientKey,
}

#[derive(Debug, Default)]
struct Ledgers {
    halves: [Mutex<Ledger>; 2],
    /// The bodies of requests and the answers of writes that wait for room.
    waiting: [Mutex<Shares<ClientKey>>; 2],
}

#[derive(Clone, Copy, Debug)]
enum Half {
    Requests,
    Responses,
}

impl MemoryBudget {
    /// The same budget, with reservations that count for the share of `owner`.
    pub(crate) fn for_client(&self, owner: ClientKey) -> MemoryBudget {
        let ledgers = self.0.ledgers.clone();
        MemoryBudget(Arc::new(Account { ledgers, owner }))
    }

    /// Creates an empty reservation for a request that `client` is sending.
    pub(crate) fn request(&self, client: &Transfer) -> Reservation {
        Reservation::new(self, Half::Requests, Some(client.clone()))
    }

    /// Creates an empty reservation for a response.
    pub(crate) fn response(&self) -> Reservation {
        Reservation::new(self, Half::Responses, None)
    }

    /// The size of each reservation of all clients, with its owner.
    pub(crate) fn holders(&self) -> Vec<(ClientKey, u64)> {
        [Half::Requests, Half::Responses]
            .map(|half| self.ledger(half).holders())
            .concat()
    }

    fn ledger(&self, half: Half) -> MutexGuard<'_, Ledger> {
        let ledger = &self.0.ledgers.halves[half as usize];
        ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn waiting(&self, half: Half) -> MutexGuard<'_, Shares<ClientKey>> {
        let shares = &self.0.ledgers.waiting[half as usize];
        shares.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A part of [`WAITING_BYTES`] or [`WAITING_ANSWER_BYTES`], until it is dropped.
struct Waiter {
    budget: MemoryBudget,
    half: Half,
    bytes: u64,
}

impl Waiter {
    fn new(budget: &MemoryBudget, half: Half, bytes: u64, limit: u64) -> Option<Waiter> {
        let is_admitted = budget.waiting(half).try_add(&budget.0.owner, bytes, limit);
        is_admitted.then(|| Waiter {
            budget: budget.clone(),
            half,
            bytes,
        })
    }

    fn body(budget: &MemoryBudget, arriving: u64) -> Result<Waiter, Crowded> {
        let bytes = arriving.clamp(MIN_WAITING_BYTES.into(), STREAM_WINDOW_BYTES.into());
        Waiter::new(budget, Half::Requests, bytes, WAITING_BYTES.into()).ok_or(Crowded)
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.budget
            .waiting(self.half)
            .remove(&self.budget.0.owner, self.bytes);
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

/// Other requests have used up [`WAITING_BYTES`], or have made a native one wait for too long.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("too many large requests are arriving at this node; the request was not processed, try again later")]
pub(crate) struct Crowded;

/// Other answers have used up [`WAITING_ANSWER_BYTES`].
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the request was carried out, but its answer is lost, because too many answers with values wait at this node; send fewer \
     such requests at once"
)]
pub(crate) struct AnswerLost;

/// A part of the budget, until it is dropped. Its owner must not wait for a second one of the same half.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: MemoryBudget,
    half: Half,
    /// Its entry in the ledger; 0: it has never been counted.
    id: u64,
    bytes: usize,
    /// The connection on which its end depends; `None`: it depends on the node.
    client: Option<Transfer>,
}

impl Reservation {
    fn new(budget: &MemoryBudget, half: Half, client: Option<Transfer>) -> Reservation {
        Reservation {
            budget: budget.clone(),
            half,
            id: 0,
            bytes: 0,
            client,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The client for whose share it counts.
    pub(crate) fn owner(&self) -> &ClientKey {
        &self.budget.0.owner
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.budget.ledger(self.half)
    }

    /// Names the connection that has to send or read before this reservation can end.
    pub(crate) fn depend_on(&mut self, client: Option<&Transfer>) {
        self.client = client.cloned();
        if self.id != 0 {
            self.ledger().depend_on(self.id, client);
        }
    }

    fn claim(&mut self, bytes: usize, claim: Claim) -> bool {
        if bytes.max(self.bytes) > UNCOUNTED_BYTES {
            let mut ledger = self.budget.ledger(self.half);
            if self.id == 0 {
                self.id = ledger.open(self.owner().clone());
            }
            let counted = if bytes > UNCOUNTED_BYTES { bytes as u64 } else { 0 };
            let is_granted = ledger.resize(self.id, counted, claim);
            // A client is not slow while the node makes it wait.
            ledger.depend_on(self.id, self.client.as_ref().filter(|_| is_granted));
            if !is_granted || ledger.is_exceeded() {
                for client in ledger.slow_clients(Instant::now()) {
                    client.0.too_slow.notify_one();
                }
            }
            if !is_granted {
                return false;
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
        self.ledger().is_exceeded()
    }

    /// Changes the size if that needs no wait.
    pub(crate) fn try_resize(&mut self, bytes: usize) -> bool {
        self.claim(bytes, Claim::InTurn)
    }

    /// Changes the size when there is room.
    pub(crate) async fn resize(&mut self, bytes: usize) {
        if !self.try_resize(bytes) {
            // Rare, and it would enlarge the future of each call.
            Box::pin(self.wait(bytes, Claim::InTurn)).await;
        }
    }

    /// Like [`Reservation::resize`] for a response that is complete. It passes the others of its client, because
    /// it frees its memory only by being sent.
    pub(crate) async fn resize_first(&mut self, bytes: usize) {
        if !self.claim(bytes, Claim::First) {
            Box::pin(self.wait(bytes, Claim::First)).await;
        }
    }

    /// Like [`Reservation::resize_first`] for the answer of a write, before it is encoded. Only so many can wait, by
    /// the memory of their `records`.
    pub(crate) async fn resize_answer(&mut self, bytes: usize, records: usize) -> Result<(), AnswerLost> {
        if !self.claim(bytes, Claim::First) {
            // A forwarded answer keeps the buffer in which it has arrived, and that grows by doubling.
            let counted = records.next_power_of_two() as u64;
            let _waiter = Waiter::new(&self.budget, Half::Responses, counted, WAITING_ANSWER_BYTES)
                .ok_or(AnswerLost)?;
            Box::pin(self.wait(bytes, Claim::First)).await;
        }
        Ok(())
    }

    /// Like [`Reservation::resize`] for the body of an HTTP request. `arriving` is the most that its client can
    /// send during the wait; `None`: further bytes stay in the socket, as with HTTP/1.
    pub(crate) async fn resize_body(&mut self, bytes: usize, arriving: Option<u64>) -> Result<(), Crowded> {
        match self.try_resize(bytes) {
            true => Ok(()),
            false => Box::pin(self.wait_for_body(bytes, arriving)).await,
        }
    }

    async fn wait_for_body(&mut self, bytes: usize, arriving: Option<u64>) -> Result<(), Crowded> {
        let place = arriving.map(|arriving| Waiter::body(&self.budget, arriving));
        let _place = place.transpose()?;
        self.wait(bytes, Claim::InTurn).await;
        Ok(())
    }

    /// Waits in the queue, after a claim has failed.
    async fn wait(&mut self, bytes: usize, claim: Claim) {
        let signal = Arc::new(Notify::new());
        let queued = Queued(self);
        loop {
            queued
                .0
                .ledger()
                .enter_queue(queued.0.id, bytes as u64, claim, &signal);
            // Each failed claim also looks for slow connections.
            let _ = tokio::time::timeout(CHECK_INTERVAL, signal.notified()).await;
            if queued.0.claim(bytes, claim) {
                return;
            }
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
            Box::pin(self.wait(bytes, Claim::InTurn)).await;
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

    /// Keeps this reservation as long as `data` exists. An earlier end would let all that wait pass the overdraft in turn.
    pub(crate) fn keep_for(self, data: Bytes) -> Bytes {
        match self.id {
            0 => data,
            _ => Bytes::from_owner(Unsent { data, _held: self }),
        }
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
        if self.id != 0 {
            self.ledger().close(self.id);
        }
    }
}

/// Takes a reservation out of the queue if its wait is cancelled.
struct Queued<'a>(&'a mut Reservation);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.ledger().leave_queue(self.0.id);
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
    fn waiting_bodies_count_by_their_size_from_128_kib_to_a_window() {
        let budget = MemoryBudget::default();
        let take_all = |number, arriving| {
            let budget = budget.for_client(ClientKey::Address([192, 0, 2, number].into()));
            std::iter::from_fn(|| Waiter::body(&budget, arriving).ok()).collect::<Vec<_>>()
        };
        for (arriving, places) in [(0, (512, 64)), (256 << 10, (256, 32)), (u64::MAX, (60, 8))] {
            let (first, second) = (take_all(0, arriving), take_all(1, arriving));
            assert_eq!((first.len(), second.len()), places);
            assert!(budget.waiting(Half::Requests).total() <= 80 << 20);
        }
    }

    #[test]
    fn in_any_order_large_responses_keep_to_the_budget_and_all_finish() {
        // The room holds one of them, and one more can overdraw.
        const BYTES: usize = 40 << 20;
        crate::sync::check(|| {
            let (budget, holders) = (MemoryBudget::default(), Arc::new(AtomicUsize::new(0)));
            let call = |number: usize| {
                let owner = ClientKey::Address([192, 0, 2, number as u8 % 2].into());
                let (mut reservation, holders) = (budget.for_client(owner).response(), holders.clone());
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
