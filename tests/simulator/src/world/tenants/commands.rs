//! Commands of tenants. Most are unique by a value, a summand or an id, so a committed command identifies its attempt.
//! The observer counts equal ones as copies of one proposal.

use bytes::Bytes;
use fastrand::Rng;
use raftkv_protocol::{
    CheckedCommand, Command, Condition, Keys, LeaseId, Lifetime, Limits, Op, Previous, Txn,
};

use crate::arguments::Arguments;
use crate::observer::{Attempt, Observer};
use crate::random::log_uniform;

/// Lease id that no tenant is granted. The same holds for the ids above it, up to those chosen by the server.
const NO_LEASE: u64 = 1 << 40;

/// Data for commands, apart from the random draws.
pub(super) struct Material<'a> {
    pub(super) attempt: Attempt,
    pub(super) arguments: Arguments,
    pub(super) keys: u8,
    /// The lease that the call is about, usually the latest one granted to the tenant.
    pub(super) lease: Option<LeaseId>,
    pub(super) leases: &'a [LeaseId],
    /// Maximum time to live of a lease.
    pub(super) lease_ttl_ms: u64,
    /// Highest revision shown, and the source of the records at that revision.
    pub(super) revision: u64,
    pub(super) observer: &'a Observer,
}

pub(super) fn checked(command: &Command<'_>) -> CheckedCommand {
    CheckedCommand::new(command, &Limits::default()).expect("drawn within the limits")
}

/// Returns a transaction with one operation.
pub(super) fn only(op: Op<'_>) -> CheckedCommand {
    checked(&Command::Txn(Txn {
        then: vec![op],
        ..Txn::default()
    }))
}

/// Puts a command under an idempotency key.
pub(super) fn under_key(idempotency_key: &[u8], command: &CheckedCommand) -> CheckedCommand {
    checked(&Command::Once {
        idempotency_key,
        command: command.encoded(),
    })
}

impl Material<'_> {
    pub(super) fn number_key(&self, key: u8) -> Bytes {
        self.arguments.key("number", key)
    }

    pub(super) fn text_key(&self, key: u8) -> Bytes {
        self.arguments.key("text", key)
    }

    fn value(&self, rng: &mut Rng) -> Bytes {
        match self.arguments.mix.varies(rng, "common values") {
            true => self.arguments.common_value(rng).into(),
            false => self.arguments.value(self.attempt),
        }
    }

    /// Draws the time to live of a key. Keys that one entry writes with the same one expire together.
    pub(super) fn key_ttl_ms(&self, rng: &mut Rng) -> u64 {
        match self.arguments.mix.varies(rng, "times to live of keys") {
            true if rng.bool() => self.lease_ttl_ms.div_ceil(4),
            true => log_uniform(rng, 1, self.lease_ttl_ms),
            false => rng.u64(1..2_000),
        }
    }

    pub(super) fn put(&self, rng: &mut Rng, key: u8) -> CheckedCommand {
        checked(&Command::Put {
            key: &self.text_key(key),
            value: &self.value(rng),
            condition: Condition::Always,
            ttl_ms: None,
        })
    }

    /// Returns a put or a delete, with any condition and time to live, of a key that can have a lease.
    pub(super) fn write(&self, rng: &mut Rng, key: u8) -> CheckedCommand {
        let key = &self.text_key(key);
        let condition = match (rng.u32(..3), self.observer.shown_record(key)) {
            (0, _) => Condition::Always,
            (1, Some(seen)) => Condition::ModRevision(seen.mod_revision),
            _ => Condition::Absent,
        };
        if rng.u32(..3) == 0 {
            return checked(&Command::Delete { key, condition });
        }
        checked(&Command::Put {
            key,
            value: &self.value(rng),
            condition,
            ttl_ms: rng.bool().then(|| self.key_ttl_ms(rng)),
        })
    }

    pub(super) fn delete(&self, key: u8) -> CheckedCommand {
        only(Op::Delete {
            keys: Keys::One(&self.text_key(key)),
            previous: Previous::Wanted,
        })
    }

    pub(super) fn increment(&self, key: u8) -> CheckedCommand {
        only(Op::Increment {
            key: &self.number_key(key),
            by: self.attempt.0 as i64,
        })
    }

    /// Returns a command that is the same for every sender, except for the key.
    pub(super) fn named(&self, name: u8, key: u8) -> CheckedCommand {
        let key = &self.number_key(key);
        under_key(
            format!("name{name}").as_bytes(),
            &only(Op::Increment { key, by: 1 }),
        )
    }

    pub(super) fn hang(&self, rng: &mut Rng, key: u8) -> Option<CheckedCommand> {
        Some(only(Op::Put {
            key: &self.text_key(key),
            value: &self.value(rng),
            lifetime: Lifetime::Lease(self.lease?),
            previous: Previous::Unwanted,
        }))
    }

    pub(super) fn renew(&self, rng: &mut Rng) -> Option<CheckedCommand> {
        let mut ids = self.leases.to_vec();
        (!ids.is_empty()).then_some(())?;
        ids.push(LeaseId(NO_LEASE + self.attempt.0));
        if self.arguments.mix.varies(rng, "renewals in any order") {
            ids.extend(self.lease);
            rng.shuffle(&mut ids);
        }
        Some(checked(&Command::RenewLeases { ids }))
    }
}
