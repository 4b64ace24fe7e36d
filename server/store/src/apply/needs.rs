//! Keys and ranges that a command depends on: their old records determine its effects or are part of its
//! answer.

use raftkv_protocol::{
    Command, Compare, Condition, Keys, Lifetime, Op, Previous, Shape, SizeLimit, Test, Txn, decode_command,
};

use super::sizes::is_limited;

/// Part of a key's old record that must be known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// The record without its creation revision and version.
    Record,
    /// The complete record.
    Whole,
}

/// Calls `tell` for all keys and ranges that `command` can depend on, whichever branch it takes. Can repeat
/// keys. The size `limits` add only single keys.
pub(super) fn tell_needs<'a>(
    command: &Command<'a>,
    limits: &[SizeLimit],
    tell: &mut dyn FnMut(Keys<'a>, Need),
) {
    match command {
        Command::Put { key, .. } if is_limited(limits, key) => tell(Keys::One(key), Need::Record),
        Command::Put {
            condition: Condition::Always,
            ..
        }
        | Command::Tick
        | Command::WallTime { .. }
        | Command::Authors { .. }
        | Command::KeepHistoryFrom { .. }
        | Command::Compact { .. }
        | Command::Replay(_)
        | Command::GrantLease { .. }
        | Command::RenewLeases { .. }
        | Command::RevokeLease { .. }
        | Command::OpenSession { .. }
        | Command::OpenSessionAs { .. }
        | Command::RenewSession { .. }
        | Command::CloseSession { .. }
        | Command::Admin(_)
        // The records to hash are read on another thread, and no command depends on the result.
        | Command::Scrub { .. } => {}
        Command::Put { key, .. } | Command::Delete { key, .. } => tell(Keys::One(key), Need::Record),
        Command::Txn(txn) | Command::EtcdTxn(txn) | Command::Import { txn, .. } => tell_needs_of_txn(txn, limits, tell),
        Command::Once { command, .. } => {
            let command = decode_command(command).expect("a command with an idempotency key was checked");
            tell_needs(&command, limits, tell);
        }
    }
}

/// Includes both branches, because the conditions determine which one runs.
fn tell_needs_of_txn<'a>(txn: &Txn<'a>, limits: &[SizeLimit], tell: &mut dyn FnMut(Keys<'a>, Need)) {
    for Compare { keys, test } in &txn.compare {
        tell(*keys, need_of(test));
    }
    for op in txn.then.iter().chain(&txn.otherwise) {
        tell_needs_of_op(op, limits, tell);
    }
}

pub(super) fn need_of(test: &Test<'_>) -> Need {
    match test {
        Test::Exists | Test::Absent | Test::Value(..) | Test::ModRevision(..) | Test::Lease(..) => {
            Need::Record
        }
        Test::Version(..) | Test::CreateRevision(..) => Need::Whole,
    }
}

fn tell_needs_of_op<'a>(op: &Op<'a>, limits: &[SizeLimit], tell: &mut dyn FnMut(Keys<'a>, Need)) {
    match op {
        Op::Select { query, .. } if query.at.is_some() => {}
        Op::Select { keys, .. } => tell(*keys, Need::Whole),
        Op::Update { key, .. } => tell(Keys::One(key), Need::Whole),
        Op::Put {
            key,
            previous: Previous::Wanted,
            ..
        } => tell(Keys::One(key), Need::Whole),
        Op::Put {
            key,
            lifetime: Lifetime::Kept,
            ..
        }
        | Op::Increment { key, .. } => tell(Keys::One(key), Need::Record),
        Op::Put { key, .. } if is_limited(limits, key) => tell(Keys::One(key), Need::Record),
        Op::Put { .. } => {}
        Op::Delete {
            keys,
            previous: Previous::Unwanted,
        } => tell(*keys, Need::Record),
        Op::Delete {
            keys,
            previous: Previous::Wanted,
        } => tell(*keys, Need::Whole),
        Op::Get {
            keys,
            shape: Shape::CountOnly,
            ..
        } => tell(*keys, Need::Record),
        Op::Get {
            keys,
            shape: Shape::Records | Shape::KeysOnly,
            ..
        } => tell(*keys, Need::Whole),
        Op::Txn(encoded) => tell_needs_of_txn(&nested(encoded), limits, tell),
    }
}

/// Decodes a nested transaction.
///
/// # Panics
/// If the transaction cannot be decoded. It was checked together with the outer one.
pub(super) fn nested<'a>(encoded: &'a [u8]) -> Txn<'a> {
    Txn::decode(encoded).expect("a nested transaction was checked with the outer one")
}
