//! Results of commands, stored so that a retried command gets the same answer.

use raftkv_protocol::{Answer, ErrorCode, Failure, LeaseId, Reason, Revision, SessionId, TxnResult};
use serde::{Deserialize, Serialize};

use crate::rules::Rules;

/// Result of a command. A failure contains no leader hint, so that it is equal on every node.
pub type Outcome = Result<Answer, Failure>;

/// Maximum size of a stored result, in bytes. After a larger one, a retry learns only that the command was
/// applied.
pub(super) const MAX_KEPT_BYTES: usize = 64 << 10;

/// Size with which a [`Kept::Refusal`] counts, and the maximum length of its message, in bytes.
const REFUSAL_BYTES: usize = 256;

/// Format on disk, in postcard. A released variant never changes; new ones are only appended.
#[derive(Serialize, Deserialize)]
enum Version1 {
    Put { revision: Revision },
    Deleted { existed: bool, revision: Revision },
    ConditionFailed { current: Option<Revision> },
    Txn(TxnResult),
    LeaseGranted { id: LeaseId, ttl_ms: u64 },
    LeasesRenewed(Vec<Option<u64>>),
    LeaseRevoked { deleted: u64, revision: Revision },
    SessionOpened { session: SessionId, ttl_ms: u64 },
    SessionDone,
    Refused { code: ErrorCode, message: String },
    NotKept { revision: Revision },
    // From cluster version 2 on.
    Refusal { code: ErrorCode, message: String },
}

/// A stored result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kept {
    /// Result of a put. By far the most common one, so it needs no allocation.
    Put(Revision),
    /// A failure, whose message has no effect on its size.
    Refusal(ErrorCode, Box<str>),
    /// Any other result, encoded.
    Encoded(Box<[u8]>),
    /// The command has run, but its result was too large to store. Contains the store's revision at that
    /// time.
    TooLarge(Revision),
}

impl Kept {
    /// Stores `outcome` in at most `room` bytes. `revision` is the store's revision after the command.
    pub(super) fn of(outcome: &Outcome, revision: Revision, room: usize, rules: &Rules) -> Kept {
        if let Ok(Answer::Put { revision }) = outcome {
            return Kept::Put(*revision);
        }
        if let Err(Failure { code, message, .. }) = outcome
            && rules.has_fixed_size_refusals
        {
            return match REFUSAL_BYTES <= room {
                true => Kept::Refusal(
                    *code,
                    message[..message.floor_char_boundary(REFUSAL_BYTES)].into(),
                ),
                false => Kept::TooLarge(revision),
            };
        }
        let encoded = postcard::to_allocvec(&version_1(outcome)).expect("plain data always encodes");
        if encoded.len() > room.min(MAX_KEPT_BYTES) {
            return Kept::TooLarge(revision);
        }
        Kept::Encoded(encoded.into())
    }

    /// Size that counts towards the limits, in bytes.
    pub(super) fn size_bytes(&self) -> usize {
        match self {
            Kept::Put(_) | Kept::TooLarge(_) => 0,
            Kept::Refusal(..) => REFUSAL_BYTES,
            Kept::Encoded(encoded) => encoded.len(),
        }
    }

    /// Keeps only the fact that the command was executed. `present` stands in if the result names no revision.
    pub(super) fn drop_content(&mut self, present: Revision) {
        if self.size_bytes() > 0 {
            *self = Kept::TooLarge(match self.outcome() {
                Ok(
                    Answer::Txn(TxnResult { revision, .. })
                    | Answer::Deleted { revision, .. }
                    | Answer::LeaseRevoked { revision, .. },
                ) => revision,
                _ => present,
            });
        }
    }

    /// Answer to a retry of the command.
    ///
    /// # Panics
    /// If the encoding is damaged. [`Kept::decode`] checks everything read from disk.
    pub(super) fn outcome(&self) -> Outcome {
        match self {
            Kept::Put(revision) => Ok(Answer::Put { revision: *revision }),
            Kept::Refusal(code, message) => Err(Failure::new(*code, &**message)),
            Kept::TooLarge(revision) => Err(Reason::result_not_kept(*revision)),
            Kept::Encoded(encoded) => {
                let decoded =
                    postcard::from_bytes(encoded).expect("a stored result was encoded or checked here");
                from_version_1(decoded)
            }
        }
    }

    /// Encodes the result for storage on disk.
    pub(super) fn encode(&self) -> Vec<u8> {
        let version_1 = match self {
            Kept::Encoded(encoded) => return encoded.to_vec(),
            Kept::Put(revision) => Version1::Put { revision: *revision },
            Kept::Refusal(code, message) => Version1::Refusal {
                code: *code,
                message: message.to_string(),
            },
            Kept::TooLarge(revision) => Version1::NotKept { revision: *revision },
        };
        postcard::to_allocvec(&version_1).expect("plain data always encodes")
    }

    /// Decodes a stored result.
    ///
    /// # Errors
    /// A description of the problem, if the bytes are invalid.
    pub(super) fn decode(bytes: &[u8]) -> Result<Kept, &'static str> {
        match postcard::from_bytes(bytes) {
            Ok(Version1::Put { revision }) => Ok(Kept::Put(revision)),
            Ok(Version1::NotKept { revision }) => Ok(Kept::TooLarge(revision)),
            Ok(Version1::Refusal { code, message }) => Ok(Kept::Refusal(code, message.into())),
            Ok(_) => Ok(Kept::Encoded(bytes.into())),
            Err(_) => Err("a stored result cannot be decoded"),
        }
    }
}

fn version_1(outcome: &Outcome) -> Version1 {
    match outcome {
        Ok(Answer::Put { revision }) => Version1::Put { revision: *revision },
        Ok(Answer::Deleted { existed, revision }) => Version1::Deleted {
            existed: *existed,
            revision: *revision,
        },
        Ok(Answer::ConditionFailed { current }) => Version1::ConditionFailed { current: *current },
        Ok(Answer::Txn(result)) => Version1::Txn(result.clone()),
        Ok(Answer::LeaseGranted { id, ttl_ms }) => Version1::LeaseGranted {
            id: *id,
            ttl_ms: *ttl_ms,
        },
        Ok(Answer::LeasesRenewed(renewed)) => Version1::LeasesRenewed(renewed.clone()),
        Ok(Answer::LeaseRevoked { deleted, revision }) => Version1::LeaseRevoked {
            deleted: *deleted,
            revision: *revision,
        },
        Ok(Answer::SessionOpened { session, ttl_ms }) => Version1::SessionOpened {
            session: *session,
            ttl_ms: *ttl_ms,
        },
        Ok(Answer::SessionDone) => Version1::SessionDone,
        Ok(
            answer @ (Answer::Found(_)
            | Answer::NotFound
            | Answer::Status(_)
            | Answer::NodeInfo(_)
            | Answer::Auth(_)
            | Answer::MemberTable(_)
            | Answer::Members(_)
            | Answer::Read { .. }
            | Answer::Range(_)
            | Answer::History(_)
            | Answer::Diff(_)
            | Answer::Lease(_)
            | Answer::Leases(_)
            | Answer::Watch(_)
            | Answer::Scrub(_)
            | Answer::Backup(_)),
        ) => unreachable!("no command answers {answer:?}"),
        Err(failure) => Version1::Refused {
            code: failure.code,
            message: failure.message.clone(),
        },
    }
}

fn from_version_1(kept: Version1) -> Outcome {
    match kept {
        Version1::Put { revision } => Ok(Answer::Put { revision }),
        Version1::Deleted { existed, revision } => Ok(Answer::Deleted { existed, revision }),
        Version1::ConditionFailed { current } => Ok(Answer::ConditionFailed { current }),
        Version1::Txn(result) => Ok(Answer::Txn(result)),
        Version1::LeaseGranted { id, ttl_ms } => Ok(Answer::LeaseGranted { id, ttl_ms }),
        Version1::LeasesRenewed(renewed) => Ok(Answer::LeasesRenewed(renewed)),
        Version1::LeaseRevoked { deleted, revision } => Ok(Answer::LeaseRevoked { deleted, revision }),
        Version1::SessionOpened { session, ttl_ms } => Ok(Answer::SessionOpened { session, ttl_ms }),
        Version1::SessionDone => Ok(Answer::SessionDone),
        Version1::Refused { code, message } | Version1::Refusal { code, message } => {
            Err(Failure::new(code, message))
        }
        Version1::NotKept { revision } => Kept::TooLarge(revision).outcome(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_of_a_refusal_has_no_effect_on_its_size_from_version_2_on() {
        let refusal = |message: &str| Err(Failure::new(ErrorCode::LeaseNotFound, message));
        let sizes = |rules: &Rules, room: usize| {
            [4, 400].map(|length| {
                let kept = Kept::of(&refusal(&"x".repeat(length)), Revision(1), room, rules);
                assert_eq!(Kept::decode(&kept.encode()).as_ref(), Ok(&kept));
                kept.size_bytes()
            })
        };
        assert_eq!(sizes(&Rules::V1, 1000), [7, 404]);
        assert_eq!(sizes(&Rules::V2, 256), [256, 256]);
        assert_eq!(sizes(&Rules::V2, 255), [0, 0]);
        let kept = Kept::of(&refusal("none"), Revision(1), 1000, &Rules::V2);
        assert_eq!(kept.outcome(), refusal("none"));
        assert_eq!(kept.encode(), b"\x0b\x0d\x04none");
    }
}
