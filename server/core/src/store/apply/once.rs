//! Commands with an idempotency key (`tables/once.rs`).

use std::time::Duration;

use raftkv_protocol::{Command, decode_command};
use raftkv_raft::Entry;
use raftkv_raft::simulation::{mark, mutant};

use super::machine::Store;
use crate::store::effects::kind;
use crate::store::tables::once::receipts::Receipt;
use crate::store::tables::once::{REMEMBERED_US, fingerprint};
use crate::store::tables::outcome::Outcome;

impl Store {
    /// Executes an encoded command, unless one was executed recently under the same idempotency key.
    pub(super) fn execute_once(&mut self, entry: &Entry, key: &[u8], command: &[u8]) -> Option<Outcome> {
        let fingerprint = fingerprint(Command::without_drawn_id(command));
        let earlier = self.tables.once.find(key, fingerprint);
        if let Some(outcome) = earlier.or_else(|| self.answer_of_receipt(key, fingerprint)) {
            return Some(outcome);
        }
        let decoded = decode_command(command).expect("a command with an idempotency key was checked");
        let outcome = self.execute(entry, &decoded)?;
        self.effects.add(kind::REMEMBERED, fingerprint);
        let (command, result) = ((key, fingerprint), (&outcome, self.revision));
        let (tables, mut context) = self.tables_in_context();
        if context.rules.has_receipts {
            tables.batches.remember(command, result, &mut context);
        } else {
            let (log_time_us, rules) = (context.log_time_us, context.rules);
            tables
                .once
                .remember(entry.id.index, command, log_time_us, result, rules);
        }
        Some(outcome)
    }

    fn answer_of_receipt(&self, key: &[u8], fingerprint: u64) -> Option<Outcome> {
        let receipt = self.receipt(key).expect("an entry waits for its receipt")?;
        let counts = self.tables.batches.counts(key, receipt, self.log_time_us);
        counts.then(|| receipt.answer(fingerprint))
    }

    /// The last receipt of an idempotency key, if it has one. `None`: it must be looked up.
    fn receipt(&self, key: &[u8]) -> Option<Option<&Receipt>> {
        let active = self.tables.batches.receipts.get(key);
        if let Some(receipt) = active.or_else(|| self.memtables.find_receipt(key)) {
            return Some(Some(receipt));
        }
        let has_all = !self.rules.has_receipts || self.memtables.dropped().is_none();
        if has_all || mutant("receipt_not_looked_up") {
            return Some(None);
        }
        let gathered = self.gathered.receipts.get(key)?.as_ref();
        if gathered.is_some() {
            mark("idempotency key: receipt looked up");
        }
        Some(gathered)
    }

    /// The idempotency key of a command, if its receipt must be looked up.
    pub(super) fn missing_receipt<'a>(&self, command: &Command<'a>) -> Option<&'a [u8]> {
        match *command {
            Command::Once {
                idempotency_key: key, ..
            } if self.receipt(key).is_none() => Some(key),
            _ => None,
        }
    }

    /// The stored idempotency keys at this log time.
    pub(crate) fn idempotency_keys(&self, log_time_us: u64) -> IdempotencyKeys {
        let (once, batches) = (&self.tables.once, &self.tables.batches);
        let displaced_until_us = once.displaced_until_us().max(batches.displaced_until_us());
        let lost_us = displaced_until_us.saturating_sub(log_time_us.max(self.log_time_us));
        IdempotencyKeys {
            count: once.key_count() + batches.key_count(),
            window: Duration::from_micros(REMEMBERED_US.saturating_sub(lost_us)),
            is_shortened: lost_us > 0,
            has_old_limits: !self.rules.has_receipts,
            is_shortened_by_old_limits: once.displaced_until_us() > batches.displaced_until_us(),
        }
    }
}

/// Statistics of the stored idempotency keys. The type is unstable.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IdempotencyKeys {
    /// Their number.
    pub count: u64,
    /// All keys below this age are stored.
    pub window: Duration,
    /// Whether a limit has made `window` less than a day.
    pub is_shortened: bool,
    /// Whether a higher cluster version stores more keys.
    pub has_old_limits: bool,
    /// Whether the limits of an earlier cluster version have displaced the last key.
    pub is_shortened_by_old_limits: bool,
}
