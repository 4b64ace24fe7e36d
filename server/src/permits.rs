//! A semaphore that clients share by the rule of [`raftkv_store::shares`].
//!
//! A lone client gets all permits. Others then get some from the reserve, and the smallest share gets the next
//! free one. Clients with equal shares take turns.

mod turns;

use std::sync::{Arc, PoisonError};

use tokio::sync::oneshot;

pub(crate) use turns::{Turn, Turns};

use crate::sync::{Mutex, MutexGuard};
use raftkv_store::client::ClientKey;
use raftkv_store::shares::Shares;

/// The permits, shared by their clones.
#[derive(Clone, Debug)]
pub(crate) struct Permits(Arc<Mutex<State>>);

/// No waiting client is admitted, so one that is admitted passes nobody.
#[derive(Debug)]
struct State {
    limit: u64,
    shares: Shares<ClientKey>,
    waiting: Turns<oneshot::Sender<()>>,
}

/// A permit or the wait for it, until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    permits: Permits,
    client: ClientKey,
    turn: Option<Turn>,
}

impl Permits {
    pub(crate) fn new(limit: usize) -> Permits {
        Permits(Arc::new(Mutex::new(State {
            limit: limit as u64,
            shares: Shares::default(),
            waiting: Turns::default(),
        })))
    }

    /// Takes a permit if that needs no wait.
    pub(crate) fn try_acquire(&self, client: ClientKey) -> Option<Permit> {
        let is_taken = self.state().take(&client);
        is_taken.then(|| self.permit(client, None))
    }

    /// Waits for a permit.
    pub(crate) async fn acquire(&self, client: ClientKey) -> Permit {
        let (turn, granted) = {
            let mut state = self.state();
            if state.take(&client) {
                return self.permit(client, None);
            }
            let (grant, granted) = oneshot::channel();
            (state.waiting.push(&client, grant), granted)
        };
        let mut permit = self.permit(client, Some(turn));
        // The sender leaves the queue only with the grant.
        let _ = granted.await;
        permit.turn = None;
        permit
    }

    fn permit(&self, client: ClientKey, turn: Option<Turn>) -> Permit {
        Permit {
            permits: self.clone(),
            client,
            turn,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn take(&mut self, client: &ClientKey) -> bool {
        self.shares.try_add(client, 1, self.limit)
    }

    /// Gives a permit to the next waiting client, if that is admitted.
    fn grant_next(&mut self) -> Option<oneshot::Sender<()>> {
        let next = self
            .shares
            .first_of(self.waiting.heads().map(|(client, ..)| client))?;
        let (client, turn, _) = self.waiting.heads().nth(next)?;
        let client = client.clone();
        self.take(&client).then(|| self.waiting.remove(&client, turn))?
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.permits.state();
        let waiting = self
            .turn
            .and_then(|turn| state.waiting.remove(&self.client, turn));
        if waiting.is_none() {
            state.shares.remove(&self.client, 1);
            while let Some(grant) = state.grant_next() {
                // If the receiver is gone, its own `Permit` is about to be dropped.
                let _ = grant.send(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;

    use super::*;

    fn client(number: u8) -> ClientKey {
        ClientKey::Address([192, 0, 2, number].into())
    }

    #[test]
    fn a_lone_client_gets_all_permits_and_another_one_the_reserve() {
        let permits = Permits::new(32);
        let take_all =
            |number| std::iter::from_fn(|| permits.try_acquire(client(number))).collect::<Vec<_>>();
        let (first, second) = (take_all(0), take_all(1));
        assert_eq!((first.len(), second.len()), (32, 4));
        drop((first, second));
        assert_eq!(take_all(1).len(), 32);
    }

    #[test]
    fn waiting_clients_take_turns_and_a_cancelled_wait_leaves_nothing() {
        let permits = Permits::new(1);
        let mut held = permits.try_acquire(client(0));
        let mut waits = [0, 0, 0, 1, 3, 2, 1]
            .map(|number| (number, Box::pin(permits.acquire(client(number)).fuse())))
            .into_iter()
            .filter_map(|(number, mut wait)| wait.as_mut().now_or_never().is_none().then_some((number, wait)))
            .collect::<Vec<_>>();
        waits.retain(|(number, _)| *number != 3);
        let mut order = Vec::new();
        while held.take().is_some() {
            for (number, wait) in &mut waits {
                if let Some(permit) = wait.now_or_never() {
                    order.push(*number);
                    assert!(held.replace(permit).is_none());
                }
            }
        }
        assert_eq!(order, [0, 1, 2, 0, 1, 0]);
        assert_eq!(permits.state().shares.total(), 0);
    }

    #[test]
    fn in_any_order_the_limit_holds_and_each_wait_ends() {
        crate::sync::check(|| {
            let (permits, holders) = (Permits::new(1), Arc::new(AtomicUsize::new(0)));
            let call = |number: usize| {
                let (permits, holders) = (permits.clone(), holders.clone());
                shuttle::thread::spawn(move || {
                    let wait = permits.acquire(client(number as u8 % 2));
                    if number == 0 {
                        return drop(wait.now_or_never());
                    }
                    let _permit = shuttle::future::block_on(wait);
                    assert_eq!(holders.fetch_add(1, Ordering::Relaxed), 0);
                    shuttle::thread::yield_now();
                    holders.fetch_sub(1, Ordering::Relaxed);
                })
            };
            let calls: [_; 3] = std::array::from_fn(call);
            calls.into_iter().for_each(|call| call.join().expect("no panic"));
            assert_eq!(permits.state().shares.total(), 0);
        });
    }
}
