//! Conditional writes of one key: as simple commands where those suffice, otherwise as transactions.

use raftkv_protocol::{
    Answer, Command, Compare, Condition, Header, KeyValue, Keys, Lifetime, Op, OpResult, Previous, Relation,
    Revision, Shape, Test, Txn,
};

use super::api::{Api, unexpected};
use super::documents::{Nullable, Record};
use super::error::HttpError;
use super::idempotency::IdempotencyKey;
use crate::runtime::Reservation;

/// The condition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Precondition {
    /// A condition that simple commands support.
    Plain(Condition),
    /// The key exists.
    Exists,
}

impl Precondition {
    /// The condition of `if_revision`: 0 means that the key does not exist.
    pub(super) fn of(if_revision: Option<u64>) -> Precondition {
        Precondition::Plain(match if_revision {
            None => Condition::Always,
            Some(0) => Condition::Absent,
            Some(revision) => Condition::ModRevision(Revision(revision)),
        })
    }

    fn test(self) -> Option<Test<'static>> {
        match self {
            Precondition::Plain(Condition::Always) => None,
            Precondition::Plain(Condition::Absent) => Some(Test::Absent),
            Precondition::Plain(Condition::ModRevision(revision)) => {
                Some(Test::ModRevision(Relation::Equal, revision))
            }
            Precondition::Exists => Some(Test::Exists),
        }
    }
}

/// The result of a write.
#[derive(Debug)]
pub(super) struct Written {
    pub(super) revision: Revision,
    /// Did the write change anything?
    pub(super) is_change: bool,
    /// The previous record, if it was requested.
    pub(super) previous: Option<KeyValue>,
    /// The memory for its text.
    pub(super) room: Option<Reservation>,
}

impl Written {
    /// The previous record for the answer, if it was requested.
    pub(super) fn before(&self, previous: Previous) -> Option<Nullable<Record<'_>>> {
        let record = self.previous.as_ref().map(|kv| Record::of(kv, Shape::Records));
        (previous == Previous::Wanted).then_some(Nullable(record))
    }
}

impl Api {
    /// Sets or deletes `key` with `op`, if the precondition holds.
    ///
    /// # Errors
    /// If it does not hold, with the key's current revision.
    pub(super) async fn write_key(
        &self,
        key: &[u8],
        precondition: Precondition,
        op: Op<'_>,
        once: Option<&IdempotencyKey>,
    ) -> Result<(Header, Written), HttpError> {
        let command = simple(&op, precondition).unwrap_or_else(|| {
            let keys = Keys::One(key);
            let test = precondition.test();
            Command::Txn(Txn {
                compare: test.map(|test| Compare { keys, test }).into_iter().collect(),
                then: vec![op],
                otherwise: vec![Op::Get {
                    keys,
                    shape: Shape::KeysOnly,
                    limit: None,
                }],
            })
        });
        let (header, answer) = self.write(&command, once).await?;
        let room = match &answer {
            Answer::Txn(result) => Some(self.room_for_results(&result.results).await?),
            _ => None,
        };
        let (revision, is_change, previous) = match answer {
            Answer::Put { revision } => (revision, true, None),
            Answer::Deleted { existed, revision } => (revision, existed, None),
            Answer::ConditionFailed { current } => return Err(HttpError::revision_mismatch(header, current)),
            Answer::Txn(mut result) => match result.results.pop() {
                Some(OpResult::Put { previous }) => (result.revision, true, previous),
                Some(OpResult::Deleted { count, previous }) => {
                    (result.revision, count > 0, previous.into_iter().next())
                }
                Some(OpResult::Got { kvs, .. }) => {
                    let current = kvs.first().map(|kv| kv.record.mod_revision);
                    return Err(HttpError::revision_mismatch(header, current));
                }
                _ => return Err(unexpected(&Answer::Txn(result))),
            },
            other => return Err(unexpected(&other)),
        };
        let written = Written {
            revision,
            is_change,
            previous,
            room,
        };
        Ok((header, written))
    }
}

/// The simple command with the same effect, if there is one. It is smaller and faster than a transaction.
fn simple<'a>(op: &Op<'a>, precondition: Precondition) -> Option<Command<'a>> {
    let Precondition::Plain(condition) = precondition else {
        return None;
    };
    match *op {
        Op::Put {
            key,
            value,
            lifetime,
            previous: Previous::Unwanted,
        } => {
            let ttl_ms = match lifetime {
                Lifetime::Unlimited => None,
                Lifetime::Ttl { ttl_ms } => Some(ttl_ms),
                Lifetime::Lease(_) | Lifetime::Kept => return None,
            };
            Some(Command::Put {
                key,
                value,
                condition,
                ttl_ms,
            })
        }
        Op::Delete {
            keys: Keys::One(key),
            previous: Previous::Unwanted,
        } => Some(Command::Delete { key, condition }),
        _ => None,
    }
}
