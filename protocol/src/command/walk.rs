//! What a command touches. Permissions, rate limits and leases all learn that from [`Command::walk`], so a new command
//! needs one arm here, and none of them can overlook it.

use std::convert::Infallible;

use super::{Command, CommandError, decode_command};
use crate::{Compare, LeaseId, Op, SessionId, Txn};

/// One thing that a command touches. Match it without a wildcard wherever a forgotten kind would do harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'p, 'a> {
    /// A put or delete of this key, outside of a transaction.
    Key(&'a [u8]),
    /// The beginning of a transaction. Its conditions and the operations of both branches follow.
    Txn,
    /// A condition of a transaction.
    Compare(&'p Compare<'a>),
    /// An operation of a transaction. After an [`Op::Txn`] come the parts of that nested transaction.
    Op(&'p Op<'a>),
    /// The creation of a lease; `None`: the server chooses its id.
    NewLease(Option<LeaseId>),
    /// The renewal or the end of these leases.
    Leases(&'p [LeaseId]),
    /// The creation of a session whose id the server chooses.
    NewSession,
    /// The creation, renewal or end of this session.
    Session(SessionId),
    /// A change of history or data that names no keys, such as a compaction. It is reserved for administrators.
    AnyData,
    /// Anything else that only an administrator or the leader may do.
    Administration,
}

impl<'a> Command<'a> {
    /// Visits the parts of the command in their order, also below an idempotency key and in nested transactions.
    /// A [`CheckedCommand`](crate::CheckedCommand) can be decoded completely. In any other command, nested bytes that
    /// cannot count as [`Part::Administration`], so that they never pass a check of permissions.
    pub fn walk(&self, mut visit: impl FnMut(Part<'_, 'a>)) {
        let Ok(()) = self.try_walk(&mut |part| {
            visit(part);
            Ok::<(), Infallible>(())
        });
    }

    /// Like [`Command::walk`], but ends at the first error of `visit`.
    pub fn try_walk<E>(&self, visit: &mut impl FnMut(Part<'_, 'a>) -> Result<(), E>) -> Result<(), E> {
        match self {
            Command::Put { key, .. } | Command::Delete { key, .. } => visit(Part::Key(key)),
            Command::Txn(txn) | Command::EtcdTxn(txn) => walk_txn(txn, visit),
            Command::Import { txn, .. } => visit(Part::Administration).and_then(|()| walk_txn(txn, visit)),
            Command::Once { command, .. } => match decode_command(command) {
                Ok(inner) => inner.try_walk(visit),
                Err(_) => visit(Part::Administration),
            },
            Command::GrantLease { id, .. } => visit(Part::NewLease(*id)),
            Command::RenewLeases { ids } => visit(Part::Leases(ids)),
            Command::RevokeLease { id } => visit(Part::Leases(&[*id])),
            Command::OpenSession { .. } => visit(Part::NewSession),
            Command::OpenSessionAs { session, .. }
            | Command::RenewSession { session }
            | Command::CloseSession { session } => visit(Part::Session(*session)),
            Command::KeepHistoryFrom { .. } | Command::Compact { .. } | Command::Replay(_) => {
                visit(Part::AnyData)
            }
            Command::Tick
            | Command::WallTime { .. }
            | Command::Authors { .. }
            | Command::Scrub { .. }
            | Command::Admin(_) => visit(Part::Administration),
        }
    }
}

fn walk_txn<'a, E>(txn: &Txn<'a>, visit: &mut impl FnMut(Part<'_, 'a>) -> Result<(), E>) -> Result<(), E> {
    visit(Part::Txn)?;
    for compare in &txn.compare {
        visit(Part::Compare(compare))?;
    }
    for op in txn.then.iter().chain(&txn.otherwise) {
        visit(Part::Op(op))?;
        if let Op::Txn(encoded) = op {
            match Txn::decode(encoded) {
                Ok(nested) => walk_txn(&nested, visit)?,
                Err(_) => visit(Part::Administration)?,
            }
        }
    }
    Ok(())
}

/// Like [`decode_command`], but returns the command below an idempotency key, if there is one.
///
/// # Errors
/// If the bytes are not exactly one command of this version.
pub fn decode_inner(encoded: &[u8]) -> Result<Command<'_>, CommandError> {
    match decode_command(encoded)? {
        Command::Once { command, .. } => decode_command(command),
        command => Ok(command),
    }
}

#[cfg(test)]
mod tests {
    use super::super::encode;
    use super::*;
    use crate::{Keys, Revision, Test};

    fn parts(command: &Command<'_>) -> Vec<String> {
        let mut parts = Vec::new();
        command.walk(|part| {
            parts.push(match part {
                Part::Compare(_) => "compare".to_owned(),
                Part::Op(Op::Increment { by, .. }) => format!("add {by}"),
                Part::Op(_) => "nested".to_owned(),
                other => format!("{other:?}"),
            });
        });
        parts
    }

    #[test]
    fn a_walk_reaches_both_branches_of_nested_transactions_below_an_idempotency_key() {
        let add = |by| Op::Increment { key: b"n", by };
        let inner = Txn {
            compare: vec![Compare {
                keys: Keys::One(b"n"),
                test: Test::Exists,
            }],
            then: vec![add(1)],
            otherwise: vec![add(2)],
        };
        let inner = inner.encode();
        let txn = Command::Txn(Txn {
            otherwise: vec![Op::Txn(&inner), add(3)],
            ..Txn::default()
        });
        let encoded = encode(&txn);
        let once = Command::Once {
            idempotency_key: b"k",
            command: &encoded,
        };
        assert_eq!(
            parts(&once),
            ["Txn", "nested", "Txn", "compare", "add 1", "add 2", "add 3"]
        );
        assert_eq!(decode_inner(&encode(&once)), Ok(txn));
    }

    #[test]
    fn bytes_that_cannot_be_decoded_need_an_administrator() {
        let once = Command::Once {
            idempotency_key: b"k",
            command: b"?",
        };
        let txn = Command::Txn(Txn {
            then: vec![Op::Txn(b"?")],
            ..Txn::default()
        });
        assert_eq!(parts(&once), ["Administration"]);
        assert_eq!(parts(&txn), ["Txn", "nested", "Administration"]);
    }

    #[test]
    fn an_import_needs_an_administrator_before_any_of_its_keys() {
        let import = Command::Import {
            floor: Revision(1),
            txn: Txn::default(),
        };
        assert_eq!(parts(&import), ["Administration", "Txn"]);
        let mut visits = 0;
        let refused = import.try_walk(&mut |_| {
            visits += 1;
            Err("refused")
        });
        assert_eq!((refused, visits), (Err("refused"), 1));
    }
}
