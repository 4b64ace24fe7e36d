//! Replay: the history of another store, applied under its own revisions.
//!
//! A store replays while it is on [`Hold`]: it refuses the writes of clients, and no lease expires.

use serde::{Deserialize, Serialize};

use crate::command::check_ttl;
use crate::{ErrorCode, Failure, LeaseId, Limits, MAX_VALUE_BYTES, Revision};

/// Highest revision that can be replayed: half the range of exact JSON numbers.
pub const MAX_REPLAYED_REVISION: Revision = Revision(1 << 52);

/// Maximum length of a [`Replay::Note`], in bytes.
const MAX_NOTE_BYTES: usize = 4096;

/// Upper bound of the encoding of a change besides its key and value, in bytes.
const CHANGE_BYTES: usize = 64;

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
    /// Stores a part of a revision that is too large for one command. Nothing is visible yet.
    Part {
        /// The revision of all its changes. The store must have the one before, as for [`Replay::Changes`].
        revision: Revision,
        /// Position of the part, from 0. The earlier ones must be stored.
        number: u32,
        /// The changes, in order.
        #[serde(borrow)]
        changes: Vec<ReplayedChange<'a>>,
    },
    /// Applies the stored parts as one revision.
    Parts {
        /// The revision of the parts.
        revision: Revision,
        /// Their number.
        count: u32,
    },
    /// Stores up to 4 KiB until the end of the hold, for a client that continues the replay later.
    Note(#[serde(with = "serde_bytes")] &'a [u8]),
    /// Changes nothing. During [`Hold::Replay`], the answer has one record, whose value is the note.
    ReadNote,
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

impl ReplayedChange<'_> {
    fn size_bytes(&self) -> usize {
        CHANGE_BYTES + self.key.len() + self.record.map_or(0, |record| record.value.len())
    }
}

impl<'a> Replay<'a> {
    /// Returns the steps that apply these ordered changes, from the revision `after` to `through`. A step has at
    /// most `step_bytes`, or a single change.
    #[must_use]
    pub fn steps(
        (mut after, through): (Revision, Revision),
        changes: &[ReplayedChange<'a>],
        step_bytes: usize,
    ) -> Vec<Replay<'a>> {
        let (mut steps, mut waiting, mut waiting_bytes) = (Vec::new(), Vec::new(), 0);
        for changes in changes.chunk_by(|one, next| one.revision == next.revision) {
            let revision = changes[0].revision;
            let before = Revision(revision.0.saturating_sub(1));
            let bytes: usize = changes.iter().map(ReplayedChange::size_bytes).sum();
            if waiting_bytes + bytes > step_bytes && after < before {
                steps.push(Replay::Changes {
                    after,
                    through: before,
                    changes: std::mem::take(&mut waiting),
                });
                (after, waiting_bytes) = (before, 0);
            }
            if bytes > step_bytes && changes.len() > 1 {
                steps.extend(Replay::in_parts(revision, changes, step_bytes));
                after = revision;
            } else {
                waiting.extend_from_slice(changes);
                waiting_bytes += bytes;
            }
        }
        steps.extend((after < through).then_some(Replay::Changes {
            after,
            through,
            changes: waiting,
        }));
        steps
    }

    fn in_parts(revision: Revision, mut rest: &[ReplayedChange<'a>], step_bytes: usize) -> Vec<Replay<'a>> {
        let (mut steps, mut count) = (Vec::new(), 0);
        while !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest.iter().take_while(|change| {
                bytes += change.size_bytes();
                bytes <= step_bytes
            });
            let (part, later) = rest.split_at(fitting.count().max(1));
            steps.push(Replay::Part {
                revision,
                number: count,
                changes: part.to_vec(),
            });
            (rest, count) = (later, count + 1);
        }
        steps.push(Replay::Parts { revision, count });
        steps
    }

    pub(crate) fn check(&self, limits: &Limits) -> Result<(), Failure> {
        match self {
            Replay::Hold(_) | Replay::Release(_) | Replay::ReadNote => Ok(()),
            Replay::Note(note) => require(note.len() <= MAX_NOTE_BYTES, "a note has at most 4096 bytes"),
            Replay::Part {
                revision, changes, ..
            } => {
                require(!changes.is_empty(), "a part needs changes")?;
                check_changes(Revision(revision.0.saturating_sub(1)), *revision, changes, limits)
            }
            Replay::Parts { count, .. } => require(*count > 0, "a revision needs parts"),
            Replay::Leases(leases) => leases.iter().try_for_each(|(id, ttl_ms)| {
                require(id.0 != 0, "a lease id cannot be 0")?;
                check_ttl(*ttl_ms)
            }),
            Replay::Changes {
                after,
                through,
                changes,
            } => check_changes(*after, *through, changes, limits),
        }
    }
}

fn require(holds: bool, rule: &str) -> Result<(), Failure> {
    match holds {
        true => Ok(()),
        false => Err(Failure::new(
            ErrorCode::BadRequest,
            format!("in a replay, {rule}"),
        )),
    }
}

fn check_changes(
    after: Revision,
    through: Revision,
    changes: &[ReplayedChange<'_>],
    limits: &Limits,
) -> Result<(), Failure> {
    require(
        after < through && through <= MAX_REPLAYED_REVISION,
        "revisions must rise, to at most 2^52",
    )?;
    let is_ordered = changes.is_sorted_by_key(|change| change.revision)
        && changes
            .iter()
            .all(|change| after < change.revision && change.revision <= through);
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
