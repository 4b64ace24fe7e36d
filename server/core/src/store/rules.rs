//! Rules and limits of apply, for each cluster version. Those of a released version never change, and local
//! settings have no part in them: replicas would diverge.

use raftkv_protocol::{
    ClusterVersion, MAX_TXN_ANSWER_BYTES, MAX_TXN_KEYS, MAX_TXN_KEYS_PASSED, MAX_TXN_RANGE_BYTES,
    MAX_VALUE_BYTES,
};

use super::expiry::EXPIRIES_PER_ENTRY;

/// Rules of one cluster version.
#[derive(Debug)]
pub(super) struct Rules {
    pub(super) version: ClusterVersion,
    /// Maximum number of leases. Requests for more are refused, because memory holds all of them.
    pub(super) max_leases: usize,
    /// Approximate maximum number of keys attached to one lease. One log entry deletes all of them.
    pub(super) max_keys_per_lease: usize,
    pub(super) max_sessions: usize,
    /// Maximum number of keys in the ranges of a transaction, and their maximum size with values.
    pub(super) max_range_keys: usize,
    pub(super) max_range_bytes: usize,
    /// Maximum number of keys that a transaction visits, counting a key once for each range.
    pub(super) max_keys_passed: usize,
    /// Maximum size of the keys and values that a transaction returns.
    pub(super) max_answer_bytes: usize,
    pub(super) expiries_per_entry: usize,
    /// True if a stored refusal counts with a fixed size. Otherwise the length of its message, which differs
    /// between builds, decides which stored results are dropped.
    pub(super) has_fixed_size_refusals: bool,
    /// True if clients can choose every lease id. The store then skips used ids, and conditions compare ids as
    /// signed numbers.
    pub(super) has_all_lease_ids: bool,
}

impl Rules {
    pub(super) const V1: Rules = Rules {
        version: ClusterVersion::V1,
        max_leases: 4 << 20,
        max_keys_per_lease: 100_000,
        max_sessions: 100_000,
        max_range_keys: MAX_TXN_KEYS,
        max_range_bytes: MAX_TXN_RANGE_BYTES,
        max_keys_passed: MAX_TXN_KEYS_PASSED,
        max_answer_bytes: MAX_TXN_ANSWER_BYTES,
        expiries_per_entry: EXPIRIES_PER_ENTRY,
        has_fixed_size_refusals: false,
        has_all_lease_ids: false,
    };

    pub(super) const V2: Rules = Rules {
        version: ClusterVersion::V2,
        max_answer_bytes: MAX_TXN_ANSWER_BYTES + MAX_VALUE_BYTES,
        has_fixed_size_refusals: true,
        has_all_lease_ids: true,
        ..Rules::V1
    };

    /// The rules of a version that this build knows.
    pub(super) fn of(version: ClusterVersion) -> &'static Rules {
        match version {
            ClusterVersion::V1 => &Rules::V1,
            ClusterVersion::V2 => &Rules::V2,
            _ => {
                unreachable!("data of the unknown cluster version {version} is refused before it is applied")
            }
        }
    }
}
