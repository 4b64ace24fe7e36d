//! Rules and limits of apply, for each cluster version. Those of a released version never change, and local
//! settings have no part in them: replicas would diverge. No other file of the store compares cluster versions.

use raftkv_protocol::{
    ClusterVersion, Command, ErrorCode, Failure, MAX_RATE_LIMITS, MAX_TXN_ANSWER_BYTES, MAX_TXN_KEYS,
    MAX_TXN_KEYS_PASSED, MAX_TXN_RANGE_BYTES, MAX_VALUE_BYTES,
};

/// Maximum number of keys that expire before one entry's command. Limits the time to apply an entry. The
/// following entries handle the rest; the leader proposes ticks for this purpose.
pub const EXPIRIES_PER_ENTRY: usize = 1000;

const KEY_BYTES_PER_EXPIRY: usize = 256;

/// Rules of one cluster version.
#[derive(Debug)]
pub(super) struct Rules {
    pub(super) version: ClusterVersion,
    /// Maximum number of leases. Requests for more are refused, because memory holds all of them.
    pub(super) max_leases: usize,
    /// Approximate maximum number of keys attached to one lease. One log entry deletes all of them.
    pub(super) max_keys_per_lease: usize,
    /// Approximate maximum memory of all attached keys (`tables/leases.rs`).
    pub(super) max_attached_bytes: usize,
    pub(super) max_sessions: usize,
    /// Maximum size of all users, roles and tokens. Memory holds them, and one answer can list them.
    pub(super) max_auth_bytes: usize,
    pub(super) max_role_permissions: usize,
    pub(super) max_user_roles: usize,
    /// Maximum number of rate limits. A node compares each call with all of them.
    pub(super) max_rate_limits: usize,
    /// True if large deletes are applied in steps (`apply/chunked.rs`), and keys expire before the ranges of a command
    /// are read.
    pub(super) has_chunked_apply: bool,
    /// Number of the changes of a transaction after which the others follow in steps. It is a rule, because the cached response of a
    /// command enters the state hash before them.
    pub(super) changes_before_steps: usize,
    /// Maximum number of keys that the ranges of a transaction delete.
    pub(super) max_deleted_keys: u64,
    /// Maximum total length of these keys, and approximately of the keys of a lease. Values do not count.
    pub(super) max_deleted_bytes: u64,
    /// Maximum size of the stored parts of a replayed revision.
    pub(super) max_replayed_bytes: u64,
    /// Maximum number of keys in the ranges of a transaction, and their maximum size with values.
    pub(super) max_range_keys: usize,
    pub(super) max_range_bytes: usize,
    /// Maximum number of keys that a transaction visits, counting a key once for each range.
    pub(super) max_keys_passed: usize,
    /// Maximum size of the keys and values that a transaction returns.
    pub(super) max_answer_bytes: usize,
    /// Maximum number of records that a transaction returns.
    pub(super) max_answer_records: usize,
    /// True if the lookup thread plans a transaction with ranges. The limits for ranges and visited keys then
    /// apply only to imports.
    pub(super) streams_ranges: bool,
    /// With `streams_ranges`: base of the limit for visits of keys that an earlier range has visited.
    pub(super) max_repeated_visits: usize,
    pub(super) expiries_per_entry: usize,
    /// True if a stored refusal counts with a fixed size. Otherwise the length of its message, which differs
    /// between builds, decides which stored results are dropped.
    pub(super) has_fixed_size_refusals: bool,
    /// True if clients can choose every lease id. The store then skips used ids, and conditions compare ids as
    /// signed numbers.
    pub(super) has_all_lease_ids: bool,
    /// True if the compactions of clients are told apart from the leader's trims, and flushes extend the summary
    /// of changes. Watches can then resume from before the retained history.
    pub(super) resumes_watches: bool,
    /// True if large values are stored apart from their keys (`values/`).
    pub(super) stores_values_apart: bool,
    /// True if each event has its author. Otherwise a separate entry of history names the author of the next events.
    pub(super) has_authors_in_events: bool,
    /// True if the files of history may have values in compressed form.
    pub(super) compresses_events: bool,
    /// True if no member puts the key of login tokens into backups (`tables/auth/login_key.rs`).
    pub(super) has_private_keys: bool,
    /// True if the results for idempotency keys are cached responses in the LSM store (`tables/once.rs`).
    pub(super) has_cached_responses: bool,
    /// Maximum number of cached responses, and the maximum size of their keys and results. Beyond either one, the owner with
    /// the most loses its oldest batch.
    pub(super) max_cached_responses: u64,
    pub(super) max_cached_response_bytes: u64,
    pub(super) cached_responses_per_batch: u64,
    /// True if a lease is charged to the client that has granted it, whatever its id is, and the stored results of
    /// sessions have a quota (`tables/shares.rs`).
    pub(super) charges_callers: bool,
    /// True if a client that may do everything has no quota of leases, whatever their ids are.
    pub(super) exempts_chosen_ids: bool,
    /// True if an idempotency key stores neither the answer of a read nor a temporary refusal.
    pub(super) repeats_reads_and_refusals: bool,
    /// True if the copy of the checkpoint has digests of the tables (`snapshot/digests.rs`).
    pub(super) has_digests: bool,
    /// True if snapshots erase trimmed values in the files of history. Older builds would give the zeros to an archive.
    pub(super) erases_history: bool,
    /// True if the files of history that have no events are deleted. Older builds would take their absence for damage.
    pub(super) drops_empty_history: bool,
    /// Number of expired tokens that remain when a token is issued (`tables/auth/changes.rs`).
    pub(super) kept_expired_tokens: usize,
    /// Base of the limit for the bytes that a transaction examines (`apply/txn/work.rs`).
    pub(super) max_examined_bytes: u64,
}

impl Rules {
    pub(super) const V1: Rules = Rules {
        version: ClusterVersion::V1,
        max_leases: 4 << 20,
        max_keys_per_lease: 100_000,
        max_attached_bytes: usize::MAX,
        max_sessions: 100_000,
        max_auth_bytes: 0,
        max_role_permissions: 0,
        max_user_roles: 0,
        max_rate_limits: 0,
        has_chunked_apply: false,
        changes_before_steps: usize::MAX,
        max_deleted_keys: MAX_TXN_KEYS as u64,
        max_deleted_bytes: u64::MAX,
        max_replayed_bytes: 256 << 20,
        max_range_keys: MAX_TXN_KEYS,
        max_range_bytes: MAX_TXN_RANGE_BYTES,
        max_keys_passed: MAX_TXN_KEYS_PASSED,
        max_answer_bytes: MAX_TXN_ANSWER_BYTES,
        max_answer_records: 100_000,
        streams_ranges: false,
        max_repeated_visits: 2_000_000,
        expiries_per_entry: EXPIRIES_PER_ENTRY,
        has_fixed_size_refusals: false,
        has_all_lease_ids: false,
        resumes_watches: false,
        stores_values_apart: false,
        has_authors_in_events: false,
        compresses_events: false,
        has_private_keys: false,
        has_cached_responses: false,
        max_cached_responses: 10_000_000,
        max_cached_response_bytes: 4 << 30,
        cached_responses_per_batch: 1000,
        charges_callers: false,
        exempts_chosen_ids: false,
        repeats_reads_and_refusals: false,
        has_digests: false,
        erases_history: false,
        drops_empty_history: false,
        kept_expired_tokens: usize::MAX,
        max_examined_bytes: u64::MAX,
    };

    pub(super) const V2: Rules = Rules {
        version: ClusterVersion::V2,
        max_keys_per_lease: 4_000_000,
        has_chunked_apply: true,
        max_deleted_keys: 4_000_000,
        max_deleted_bytes: 256 << 20,
        max_answer_bytes: MAX_TXN_ANSWER_BYTES + MAX_VALUE_BYTES,
        has_fixed_size_refusals: true,
        has_all_lease_ids: true,
        max_auth_bytes: 4 << 20,
        max_role_permissions: 1000,
        max_user_roles: 100,
        streams_ranges: true,
        resumes_watches: true,
        stores_values_apart: true,
        has_authors_in_events: true,
        compresses_events: true,
        ..Rules::V1
    };

    pub(super) const V3: Rules = Rules {
        version: ClusterVersion::V3,
        max_rate_limits: MAX_RATE_LIMITS,
        has_private_keys: true,
        ..Rules::V2
    };

    pub(super) const V4: Rules = Rules {
        version: ClusterVersion::V4,
        has_cached_responses: true,
        charges_callers: true,
        ..Rules::V3
    };

    pub(super) const V5: Rules = Rules {
        version: ClusterVersion::V5,
        max_attached_bytes: 2 << 30,
        changes_before_steps: 1024,
        max_deleted_bytes: 64 << 20,
        exempts_chosen_ids: true,
        repeats_reads_and_refusals: true,
        has_digests: true,
        erases_history: true,
        max_examined_bytes: 512 << 20,
        ..Rules::V4
    };

    pub(super) const V6: Rules = Rules {
        version: ClusterVersion::V6,
        drops_empty_history: true,
        ..Rules::V5
    };

    pub(super) const V7: Rules = Rules {
        version: ClusterVersion::V7,
        kept_expired_tokens: 100,
        ..Rules::V6
    };

    /// It only adds the commands for size limits.
    pub(super) const V8: Rules = Rules {
        version: ClusterVersion::V8,
        ..Rules::V7
    };

    /// The part of `expiries_per_entry` that the expiry of a key takes. From cluster version 5 on, long keys count for more.
    pub(super) fn expiry_cost(&self, key: &[u8]) -> usize {
        1 + usize::from(self.version >= ClusterVersion::V5) * (key.len() / KEY_BYTES_PER_EXPIRY)
    }

    /// Checks the number and the total length of the keys that the ranges of a transaction delete.
    ///
    /// # Errors
    /// If one of them exceeds its limit.
    pub(super) fn check_deleted(&self, keys: u64, key_bytes: u64) -> Result<(), Failure> {
        let (max_keys, max_bytes) = (self.max_deleted_keys, self.max_deleted_bytes);
        let limit = match (keys > max_keys, key_bytes > max_bytes) {
            (true, _) => format!("{max_keys} keys"),
            (false, true) => format!("{max_bytes} bytes of keys"),
            (false, false) => return Ok(()),
        };
        let message =
            format!("one revision can delete at most {limit}; nothing was changed. Use narrower ranges");
        Err(Failure::new(ErrorCode::TooLarge, message))
    }

    /// The rules of a version that this build knows.
    pub(super) fn of(version: ClusterVersion) -> &'static Rules {
        match version {
            ClusterVersion::V1 => &Rules::V1,
            ClusterVersion::V2 => &Rules::V2,
            ClusterVersion::V3 => &Rules::V3,
            ClusterVersion::V4 => &Rules::V4,
            ClusterVersion::V5 => &Rules::V5,
            ClusterVersion::V6 => &Rules::V6,
            ClusterVersion::V7 => &Rules::V7,
            ClusterVersion::V8 => &Rules::V8,
            _ => {
                unreachable!("data of the unknown cluster version {version} is refused before it is applied")
            }
        }
    }

    /// The rules that replace these when a configuration has this version; `None`: these stay.
    ///
    /// # Panics
    /// If the version is lower.
    pub(super) fn raised_to(&self, version: ClusterVersion) -> Option<&'static Rules> {
        assert!(version >= self.version, "the cluster version never decreases");
        (version > self.version).then(|| Rules::of(version))
    }

    /// Returns whether this version has the command.
    pub(super) fn has_command(&self, command: &Command<'_>) -> bool {
        command.cluster_version() <= self.version
    }
}
