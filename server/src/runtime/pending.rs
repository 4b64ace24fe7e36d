//! Pending requests and the receivers of their answers, by token.

use std::collections::BTreeSet;

use raftkv_node::rights::Need;
use raftkv_protocol::{Guard, Response};
use raftkv_raft::Time;
use raftkv_replica::Token;

use super::node_handle::Watcher;
use super::reply_batch::{Recipient, ReplyBatch};
use crate::load::Traced;
use crate::metrics::Asking;

/// Receiver of the answers of a request.
#[derive(Debug)]
pub(crate) enum Origin {
    Call(Recipient),
    /// It receives all parts of a watch, or an error.
    Watch(Watcher),
}

impl Origin {
    /// Returns whether the caller no longer waits for the answer.
    pub(super) fn is_cancelled(&self) -> bool {
        match self {
            Origin::Call(Recipient::Caller(caller)) => caller.is_closed(),
            Origin::Call(Recipient::Queue(queue, _)) => queue.answers.is_closed(),
            Origin::Watch(_) => false,
        }
    }

    /// Sends the only answer. The receiver may be gone.
    pub(crate) fn send_by(self, batch: &mut ReplyBatch, response: Response) {
        match self {
            Origin::Call(recipient) => batch.put(recipient, response),
            Origin::Watch(watcher) => watcher.answer(response),
        }
    }
}

/// A pending request.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) origin: Origin,
    pub(crate) asking: Asking,
    pub(crate) call: Traced,
    /// Time when it was read.
    pub(crate) since: Time,
    /// The rules that must still hold when the answer is ready.
    pub(crate) guard: Option<Guard>,
    /// The only right among them that counts, if the request belongs to a stream.
    pub(crate) need: Option<Box<Need>>,
}

/// Pending requests in reusable slots. Each token contains the generation of its slot, so that tokens are
/// never reused.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// Total size of the pending requests, in bytes.
    size_bytes: usize,
}

#[derive(Debug, Default)]
struct Slot {
    generation: u64,
    waiting: Option<Waiting>,
    size_bytes: usize,
}

/// Number of low bits of a token that identify the slot. The other bits count generations: 2^36 requests per
/// slot.
const SLOT_BITS: u32 = 28;

impl Slot {
    fn token(&self, number: u32) -> Token {
        Token(self.generation << SLOT_BITS | u64::from(number))
    }
}

impl Pending {
    /// Total size of the pending requests, in bytes.
    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Number of pending requests.
    pub(crate) fn count(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Adds a request of this size and returns its token.
    ///
    /// # Panics
    /// With 2^28 pending requests, which the limits of connections and requests prevent.
    pub(crate) fn insert(&mut self, waiting: Waiting, size_bytes: usize) -> Token {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            u32::try_from(self.slots.len() - 1).expect("far fewer than 2^32 pending requests")
        });
        assert!(
            slot < 1 << SLOT_BITS,
            "there are never 2^{SLOT_BITS} pending requests, now {slot}"
        );
        let entry = &mut self.slots[slot as usize];
        entry.waiting = Some(waiting);
        entry.size_bytes = size_bytes;
        self.size_bytes += size_bytes;
        entry.token(slot)
    }

    /// Description of the client that waits for this answer, for log lines.
    pub(crate) fn client(&self, token: Token) -> String {
        let slot = usize::try_from(token.0 & ((1 << SLOT_BITS) - 1)).unwrap_or(usize::MAX);
        let entry = self.slots.get(slot);
        let waiting = entry
            .filter(|entry| entry.generation == token.0 >> SLOT_BITS)
            .and_then(|entry| entry.waiting.as_ref());
        match waiting.map(|waiting| &waiting.origin) {
            Some(Origin::Call(Recipient::Queue(queue, _))) => queue.client.clone(),
            Some(Origin::Call(_) | Origin::Watch(_)) => "a client of the HTTP API".to_owned(),
            None => "a disconnected client".to_owned(),
        }
    }

    /// Removes a request; `None` if it was answered before.
    pub(crate) fn remove(&mut self, token: Token) -> Option<Waiting> {
        let slot = u32::try_from(token.0 & ((1 << SLOT_BITS) - 1)).ok()?;
        let entry = self.slots.get_mut(slot as usize)?;
        if entry.generation != token.0 >> SLOT_BITS {
            return None;
        }
        let waiting = entry.waiting.take()?;
        entry.generation += 1;
        self.size_bytes -= entry.size_bytes;
        self.free.push(slot);
        Some(waiting)
    }

    /// The requests whose callers no longer wait.
    pub(crate) fn cancelled(&self) -> BTreeSet<Token> {
        let is_cancelled = |slot: &Slot| {
            slot.waiting
                .as_ref()
                .is_some_and(|waiting| waiting.origin.is_cancelled())
        };
        let cancelled = (0..).zip(&self.slots).filter(|(_, slot)| is_cancelled(slot));
        cancelled.map(|(number, slot)| slot.token(number)).collect()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Waiting> {
        self.slots.iter().filter_map(|slot| slot.waiting.as_ref())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.free.len() == self.slots.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::RequestKind;
    use raftkv_replica::Hop;

    fn call() -> Waiting {
        Waiting {
            origin: Origin::Call(Recipient::Caller(tokio::sync::oneshot::channel().0)),
            asking: Asking {
                kind: RequestKind::Get,
                hop: Hop::First,
            },
            call: Traced::default(),
            since: Time(0),
            guard: None,
            need: None,
        }
    }

    #[test]
    fn a_token_answers_once_and_never_comes_again() {
        let mut pending = Pending::default();
        let first = pending.insert(call(), 7);
        assert_eq!(pending.size_bytes(), 7);
        assert!(pending.remove(first).is_some());
        assert!(pending.remove(first).is_none());
        assert_eq!(pending.size_bytes(), 0);
        let second = pending.insert(call(), 7);
        assert_ne!(first, second);
        assert!(pending.remove(first).is_none());
        assert!(!pending.is_empty());
        assert!(pending.remove(second).is_some());
        assert!(pending.is_empty());
    }

    #[test]
    fn an_unknown_token_names_nobody() {
        assert!(Pending::default().remove(Token(5)).is_none());
    }
}
