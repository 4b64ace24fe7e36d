//! Replay: the history of another store, applied under its own revisions.
//!
//! A store replays while it is on [`Hold`]: it refuses the writes of clients, and no lease expires.

use serde::{Deserialize, Serialize};

use crate::command::check_ttl;
use crate::{ErrorCode, Failure, LeaseId, Limits, MAX_VALUE_BYTES, Revision};

/// Highest revision that can be replayed: half the range of exact JSON numbers.
pub const MAX_REPLAYED_REVISION: Revision = Revision(1 << 52);

/// Reason why a store refuses the writes of clients. New variants are appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Hold {
    /// It replays another store.
    Replay,
    /// Too few members have its data. The leader ends this hold.
    Members,
}

/// A step of a replay. Each can be repeated. New variants are appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Replay<'a> {
    /// Begins a hold. [`Hold::Replay`] needs a store that was never written.
    Hold(Hold),
    /// Applies whole revisions. Revisions without a change are skipped; history then begins after them.
    Changes {
        /// The revision that the store must have. Otherwise the answer is a failed condition with the present one.
        after: Revision,
        /// The revision afterwards.
        through: Revision,
        /// The changes, in order.
        #[serde(borrow)]
        changes: Vec<ReplayedChange<'a>>,
    },
    /// Creates leases, or sets their times to live in milliseconds. This step follows the last changes: a lease
    /// that only a change has named lives for [`MAX_TTL_MS`](crate::MAX_TTL_MS), and ends with its last key.
    Leases(Vec<(LeaseId, u64)>),
    /// Ends this hold. Every lease gets its full time to live.
    Release(Hold),
}

/// A put or a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedChange<'a> {
    /// The key.
    #[serde(with = "serde_bytes")]
    pub key: &'a [u8],
    /// Revision of the change.
    pub revision: Revision,
    /// The new record; `None`: the key is deleted.
    #[serde(borrow)]
    pub record: Option<ReplayedRecord<'a>>,
}

/// The record that a put has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedRecord<'a> {
    /// The value.
    #[serde(with = "serde_bytes")]
    pub value: &'a [u8],
    /// Revision that created the key.
    pub create_revision: Revision,
    /// Number of writes since then, from 1.
    pub version: u64,
    /// Lease that the key is attached to.
    pub lease: Option<LeaseId>,
}

impl Replay<'_> {
    pub(crate) fn check(&self, limits: &Limits) -> Result<(), Failure> {
        let require = |holds: bool, rule: &str| match holds {
            true => Ok(()),
            false => Err(Failure::new(
                ErrorCode::BadRequest,
                format!("in a replay, {rule}"),
            )),
        };
        match self {
            Replay::Hold(_) | Replay::Release(_) => Ok(()),
            Replay::Leases(leases) => leases.iter().try_for_each(|(id, ttl_ms)| {
                require(id.0 != 0, "a lease id cannot be 0")?;
                check_ttl(*ttl_ms)
            }),
            Replay::Changes {
                after,
                through,
                changes,
            } => {
                require(
                    after < through && *through <= MAX_REPLAYED_REVISION,
                    "revisions must rise, to at most 2^52",
                )?;
                let is_ordered = changes.is_sorted_by_key(|change| change.revision)
                    && changes
                        .iter()
                        .all(|change| *after < change.revision && change.revision <= *through);
                require(
                    is_ordered,
                    "changes must be in order, and within the revisions of their step",
                )?;
                // The other store has accepted these values, whatever the setting of this node is.
                let limits = limits.for_values_of(MAX_VALUE_BYTES);
                changes.iter().try_for_each(|change| {
                    limits.check_key(change.key)?;
                    let Some(record) = change.record else {
                        return Ok(());
                    };
                    let is_possible = (Revision(1)..=change.revision).contains(&record.create_revision)
                        && (1..=MAX_REPLAYED_REVISION.0).contains(&record.version)
                        && record.lease != Some(LeaseId(0));
                    require(
                        is_possible,
                        "a record needs a possible creation revision, version and lease",
                    )?;
                    limits.check_value(record.value)
                })
            }
        }
    }
}
