//! Owners of leases, sessions and idempotency keys, encoded in their ids.
//!
//! ```text
//! lease, session     bit 63  62  61    60 .. 32             31 .. 0
//!                         0   0   1    hash of the name     number of the owner's lease or session
//! idempotency key    byte 0, hash of the name in four bytes (big-endian, with bit 61 as above),
//!                    the client's own key
//! ```
//! Servers create such ids for clients with restricted permissions. Every node can then derive the owner from
//! the id. A client cannot renew, end or use another owner's lease or session by guessing its id, and cannot
//! exhaust the ids that all clients share. Ids chosen by the store never have this form: lease ids start at
//! 2^62, session ids are below 2^61. The random session id of an unrestricted client has it, with a random owner.
//!
//! From cluster version 4 on, a lease records the user that has granted it, so its id needs no owner.

use serde::{Deserialize, Serialize};

use crate::{LeaseId, SessionId};

/// Hash of a client name, the common part of all ids of this client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Owner(u32);

const MARK_BITS: u32 = 29;
const OWNED_KEY: u8 = 0;
/// Number of bytes that the owner adds to the client's idempotency key.
pub(crate) const OWNED_KEY_BYTES: usize = 5;

impl Owner {
    /// Creates the owner for a client name. Two names can have the same hash.
    #[must_use]
    pub fn of(name: &str) -> Owner {
        Owner(crc32c::crc32c(name.as_bytes()) >> (u32::BITS - MARK_BITS) | 1 << MARK_BITS)
    }

    /// Owner of a lease; `None`: the lease has no owner.
    #[must_use]
    pub fn of_lease(lease: LeaseId) -> Option<Owner> {
        Owner::marked((lease.0 >> 32) as u32)
    }

    /// Owner of a session; `None`: the session has no owner.
    #[must_use]
    pub fn of_session(session: SessionId) -> Option<Owner> {
        Owner::marked((session.0 >> 32) as u32)
    }

    /// Owner of an idempotency key; `None`: the key has no owner.
    #[must_use]
    pub fn of_idempotency_key(key: &[u8]) -> Option<Owner> {
        let (mark, _) = key.strip_prefix(&[OWNED_KEY])?.split_first_chunk()?;
        Owner::marked(u32::from_be_bytes(*mark))
    }

    fn marked(mark: u32) -> Option<Owner> {
        (mark >> MARK_BITS == 1).then_some(Owner(mark))
    }

    /// Id of one of the owner's leases or sessions.
    #[must_use]
    pub fn id(self, number: u32) -> u64 {
        u64::from(self.0) << 32 | u64::from(number)
    }

    /// Idempotency key that the store uses for the client's own key `name`.
    #[must_use]
    pub fn idempotency_key(self, name: &[u8]) -> Vec<u8> {
        [&[OWNED_KEY], &self.0.to_be_bytes()[..], name].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_identifies_its_owner_and_is_none_that_the_store_chooses() {
        let alice = Owner::of("alice");
        assert_ne!(alice, Owner::of("bob"));
        for number in [0, 1, u32::MAX] {
            let id = alice.id(number);
            assert_eq!(Owner::of_lease(LeaseId(id)), Some(alice));
            assert_eq!(Owner::of_session(SessionId(id)), Some(alice));
            assert!(SessionId::CHOSEN.contains(&id) && id < LeaseId::FIRST_OF_SERVER.0);
        }
        for id in [0, 1, 1_000_000_000_001, LeaseId::FIRST_OF_SERVER.0, u64::MAX] {
            assert_eq!(Owner::of_lease(LeaseId(id)), None);
        }
    }

    #[test]
    fn an_idempotency_key_identifies_its_owner() {
        let alice = Owner::of("alice");
        let key = alice.idempotency_key(b"order-7");
        assert_eq!(key.len(), b"order-7".len() + OWNED_KEY_BYTES);
        assert_eq!(Owner::of_idempotency_key(&key), Some(alice));
        for nobodys in [&b"order-7"[..], b"", b"\0", b"\0\0\0\0\0order-7"] {
            assert_eq!(Owner::of_idempotency_key(nobodys), None);
        }
    }
}
