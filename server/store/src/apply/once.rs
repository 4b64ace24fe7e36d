//! Commands with an idempotency key (`tables/once.rs`).

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{
    Answer, AuthAnswer, Command, ErrorCode, Forgetting, Holdings, KeyTerms, Owner, Txn, decode_command,
};
use raftkv_raft::Entry;
use raftkv_raft::simulation::{mark, mutant, planted};

use super::machine::Store;
use crate::effects::kind;
use crate::tables::once::cached_responses::CachedResponse;
use crate::tables::once::{REMEMBERED_US, fingerprint};
use crate::tables::outcome::Outcome;

/// The key under which the result of a command is stored.
fn stored_key(key: &[u8], owner: Option<Owner>) -> Cow<'_, [u8]> {
    owner.map_or(key.into(), |owner| owner.idempotency_key(key).into())
}

/// Returns whether a retry is better executed again than answered from a cached response. An empty transaction is no read: its
/// only use is to take the key.
fn is_repeated(command: &Command<'_>, outcome: &Outcome) -> bool {
    matches!(command, Command::Txn(txn) | Command::EtcdTxn(txn) if txn.only_reads() && *txn != Txn::default())
        || matches!(outcome, Err(failure) if matches!(failure.code, ErrorCode::Overloaded | ErrorCode::NoSpace))
}

impl Store {
    /// Executes an encoded command, unless one was executed recently under the same idempotency key.
    pub(super) fn execute_once(&mut self, entry: &Entry, named: &[u8], command: &[u8]) -> Option<Outcome> {
        let (terms, fingerprint) = (
            KeyTerms::before(command),
            fingerprint(Command::without_drawn_id(command)),
        );
        let key = stored_key(named, terms.owner);
        let in_memory = |key| self.tables.once.find(key, fingerprint);
        let earlier = in_memory(&key).or_else(|| in_memory(named)).or_else(|| {
            let mut keys = self.keys_of_cached_responses(named, terms);
            keys.find_map(|key| self.answer_of_cached_response(&key, fingerprint))
        });
        if earlier.is_some() {
            return earlier;
        }
        let decoded = decode_command(command).expect("a command with an idempotency key was checked");
        let outcome = self.execute(entry, &decoded)?;
        if self.rules.repeats_reads_and_refusals && is_repeated(&decoded, &outcome) {
            return Some(outcome);
        }
        self.effects.add(kind::REMEMBERED, fingerprint);
        let (command, result) = ((&key[..], fingerprint), (&outcome, self.revision));
        let (tables, mut context) = self.tables_in_context();
        if context.rules.has_cached_responses {
            tables
                .batches
                .remember(command, result, terms.seconds, &mut context);
        } else {
            let (log_time_us, rules) = (context.log_time_us, context.rules);
            tables
                .once
                .remember(entry.id.index, command, log_time_us, result, rules);
        }
        Some(outcome)
    }

    /// The keys under which an earlier attempt can have a cached response. Before cluster version 5, that of an administrator
    /// had no owner.
    fn keys_of_cached_responses<'a>(
        &self,
        named: &'a [u8],
        terms: KeyTerms,
    ) -> impl Iterator<Item = Cow<'a, [u8]>> + use<'a> {
        let has_former = terms.owner.is_some() && self.tables.batches.has_keys_of(None);
        std::iter::once(stored_key(named, terms.owner)).chain(has_former.then_some(named.into()))
    }

    /// Drops a bounded part of the stored answers.
    pub(super) fn forget(&mut self, forgetting: Forgetting) -> Answer {
        let revision = self.revision;
        let (tables, mut context) = self.tables_in_context();
        let before = tables.batches.key_count();
        let has_more = match forgetting {
            Forgetting::KeysOf(owner) => {
                tables.batches.forget_keys_of(owner, &mut context);
                tables.batches.has_keys_of(owner)
            }
            Forgetting::Beyond(max_bytes) => {
                planted!("answers_outlast_a_full_disk" => let max_bytes = u64::MAX);
                tables.batches.forget_beyond(max_bytes, &mut context);
                tables
                    .sessions
                    .drop_results_beyond(max_bytes, revision, &mut context);
                self.answer_bytes().iter().any(|bytes| *bytes > max_bytes)
            }
        };
        let keys = before - self.tables.batches.key_count();
        let answer = AuthAnswer::Holdings(Holdings::Forgotten { keys, has_more });
        Answer::Auth(Box::new(answer))
    }

    /// Approximate disk space of the cached responses, and of the results of sessions, in bytes.
    pub fn answer_bytes(&self) -> [u64; 2] {
        [
            self.tables.batches.disk_bytes(),
            self.tables.sessions.kept_bytes(),
        ]
    }

    fn answer_of_cached_response(&self, key: &[u8], fingerprint: u64) -> Option<Outcome> {
        let cached_response = self
            .cached_response(key)
            .expect("an entry waits for its cached response")?;
        let counts = self.tables.batches.counts(key, cached_response, self.log_time_us);
        counts.then(|| cached_response.answer(fingerprint))
    }

    /// The last cached response of an idempotency key, if it has one. `None`: it must be looked up.
    fn cached_response(&self, key: &[u8]) -> Option<Option<&CachedResponse>> {
        let active = self.tables.batches.cached_responses.get(key);
        if let Some(cached_response) = active.or_else(|| self.memtables.find_cached_response(key)) {
            return Some(Some(cached_response));
        }
        let has_all = !self.rules.has_cached_responses || self.memtables.dropped().is_none();
        if has_all || mutant("cached_response_not_looked_up") {
            return Some(None);
        }
        let gathered = self.gathered.cached_responses.get(key)?.as_ref();
        if gathered.is_some() {
            mark("idempotency key: cached response looked up");
        }
        Some(gathered)
    }

    /// The keys whose cached responses a command needs from the LSM store.
    #[inline]
    pub(super) fn missing_cached_responses(&self, command: &Command<'_>) -> Vec<Bytes> {
        let Command::Once {
            idempotency_key,
            command,
        } = *command
        else {
            return Vec::new();
        };
        let keys = self.keys_of_cached_responses(idempotency_key, KeyTerms::before(command));
        let missing = keys.filter(|key| self.cached_response(key).is_none());
        missing.map(|key| Bytes::copy_from_slice(&key)).collect()
    }

    /// The stored idempotency keys at this log time.
    pub fn idempotency_keys(&self, log_time_us: u64) -> IdempotencyKeys {
        let (once, batches) = (&self.tables.once, &self.tables.batches);
        let displaced_until_us = once.displaced_until_us().max(batches.displaced_until_us());
        let lost_us = displaced_until_us.saturating_sub(log_time_us.max(self.log_time_us));
        IdempotencyKeys {
            count: once.key_count() + batches.key_count(),
            window: Duration::from_micros(REMEMBERED_US.saturating_sub(lost_us)),
            is_shortened: lost_us > 0,
            has_old_limits: !self.rules.has_cached_responses,
            is_shortened_by_old_limits: once.displaced_until_us() > batches.displaced_until_us(),
        }
    }
}

/// Statistics of the stored idempotency keys.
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
