//! Applies the entries of etcd's log that its database lacks, as etcd would after its next start.
//!
//! The log also has the requests that etcd refuses, because it checks alarms and rights when it applies an entry.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_etcd::messages::{RequestOp, TxnRequest};
use raftkv_etcd_data::{Alarm, LogEntry, Operation};
use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, AuthError, CheckedCommand, Command, ErrorCode, KeySpan, LeaseId,
    MAX_TTL_MS, Password, PasswordHash, RangeRequest, Request, Revision, Secret, Txn,
};
use raftkv_store::{AuthState, Outcome, Store};

use super::loading::{Target, enabling, limits};
use crate::access::Grants;
use crate::error::ServerError;
use crate::etcd::encode_write;

/// etcd refuses a lease with a longer time to live.
const MAX_ETCD_TTL_SECONDS: i64 = 9_000_000_000;

/// The cost with which etcd hashes a password by default.
const ETCD_COST: u32 = 10;

/// The state of etcd that the store lacks.
pub(super) struct Replayer {
    pub(super) alarms: BTreeSet<Alarm>,
    /// That of the store differs, because it gets all users in one change.
    pub(super) auth_revision: u64,
    /// Remaining times of leases in milliseconds.
    pub(super) checkpoints: BTreeMap<LeaseId, u64>,
}

/// The treatment of an entry.
enum Verdict {
    Execute(CheckedCommand),
    /// etcd refuses it, or it changes nothing in the store.
    Skip,
    /// raftkv has no command with the same effect.
    Unsupported,
}

impl Replayer {
    pub(super) fn apply(&mut self, entry: &LogEntry, target: &mut Target<'_>) -> Result<(), ServerError> {
        follow_alarms(&mut self.alarms, &entry.operation);
        let verdict = match &entry.operation {
            operation if self.is_stopped_by_alarm(operation) => Verdict::Skip,
            Operation::Checkpoint(leases) => {
                for &(id, remaining_ms) in leases {
                    match remaining_ms {
                        0 => self.checkpoints.remove(&id),
                        _ => self.checkpoints.insert(id, remaining_ms),
                    };
                }
                Verdict::Skip
            }
            Operation::AddMember(_) | Operation::ChangeMembers | Operation::SwitchAlarm { .. } => {
                Verdict::Skip
            }
            Operation::SwitchAuth { is_enabled: true } => {
                change_of_users(entry, target.store().auth(), enabling()?, None)
            }
            Operation::SwitchAuth { .. } => {
                change_of_users(entry, target.store().auth(), AdminCommand::Disable, None)
            }
            Operation::ChangeUsers {
                command,
                plain_password,
            } => change_of_users(
                entry,
                target.store().auth(),
                command.clone(),
                plain_password.as_ref(),
            ),
            operation => match command_of(operation) {
                Verdict::Execute(command) => self.admit(entry, command, target.store()),
                other => other,
            },
        };
        let cause = match verdict {
            Verdict::Skip => None,
            Verdict::Unsupported => Some("its request is unknown or too large".to_owned()),
            Verdict::Execute(command) => {
                let before = target.store().auth().revision();
                let outcome = target.execute(command)?;
                self.auth_revision += target.store().auth().revision() - before;
                if let Some(Ok(Answer::LeaseGranted { id, .. })) = &outcome {
                    self.checkpoints.remove(id);
                }
                outcome.and_then(own_refusal)
            }
        };
        let problem = |cause| {
            format!(
                "it lacks entry {} of etcd's log, which raftkv cannot apply: {cause}",
                entry.index
            )
        };
        cause.map_or(Ok(()), |cause| target.unsupported(&problem(cause)))
    }

    fn is_stopped_by_alarm(&self, operation: &Operation) -> bool {
        let is_corrupt = self.alarms.iter().any(|alarm| matches!(alarm, Alarm::Corrupt(_)));
        // etcd does not look into nested transactions here.
        let has_put = |txn: &TxnRequest| {
            txn.success
                .iter()
                .chain(&txn.failure)
                .any(|op| op.request_put.is_some())
        };
        match operation {
            Operation::Put(_) | Operation::GrantLease(_) => !self.alarms.is_empty(),
            Operation::Txn(txn) if has_put(txn) => !self.alarms.is_empty(),
            Operation::Txn(_) | Operation::Delete(_) | Operation::Compact(_) | Operation::RevokeLease(_) => {
                is_corrupt
            }
            _ => false,
        }
    }

    /// Checks the rights for a write.
    fn admit(&self, entry: &LogEntry, command: CheckedCommand, store: &Store) -> Verdict {
        let is_free = match &entry.operation {
            Operation::GrantLease(_) | Operation::Compact(_) => true,
            Operation::RevokeLease(lease) => {
                let lease = store.lease_with_keys(LeaseId(lease.id.cast_unsigned()), 0, &[], 0);
                lease.is_none_or(|lease| lease.key_count == 0) || is_administrator(store.auth(), entry)
            }
            _ => false,
        };
        if is_free || !store.auth().is_enabled() {
            return Verdict::Execute(command);
        }
        let grants = Grants::of_user(store.auth(), &entry.user);
        let may_read = match &entry.operation {
            Operation::Txn(txn) => may_read(&grants, txn),
            _ => true,
        };
        match grants.admit(Request::Write(command), &limits()) {
            Ok(Request::Write(admitted)) if may_read && entry.auth_revision >= self.auth_revision => {
                Verdict::Execute(admitted)
            }
            _ => Verdict::Skip,
        }
    }
}

pub(super) fn follow_alarms(alarms: &mut BTreeSet<Alarm>, operation: &Operation) {
    if let Operation::SwitchAlarm { alarm, is_raised } = operation {
        match is_raised {
            true => alarms.insert(*alarm),
            false => alarms.remove(alarm),
        };
    }
}

fn is_administrator(auth: &AuthState, entry: &LogEntry) -> bool {
    auth.user(&entry.user).is_some_and(|user| user.is_administrator())
}

/// etcd needs the right to read for each condition and range. The native rule is weaker only for single keys.
fn may_read(grants: &Grants, txn: &TxnRequest) -> bool {
    let check = |key: &[u8], end: &[u8]| {
        !end.is_empty()
            || grants
                .admit(Request::Range(RangeRequest::new(KeySpan::one(key))), &limits())
                .is_ok()
    };
    let may_run = |op: &RequestOp| {
        op.request_range
            .iter()
            .all(|range| check(&range.key, &range.range_end))
            && op.request_txn.iter().all(|nested| may_read(grants, nested))
    };
    txn.compare
        .iter()
        .all(|compare| check(&compare.key, &compare.range_end))
        && txn.success.iter().chain(&txn.failure).all(may_run)
}

fn change_of_users(
    entry: &LogEntry,
    auth: &AuthState,
    mut command: AdminCommand,
    plain: Option<&Secret>,
) -> Verdict {
    if auth.is_enabled() && !is_administrator(auth, entry) {
        return Verdict::Skip;
    }
    if let AdminCommand::AddUser { name, password } | AdminCommand::SetPassword { name, password } =
        &mut command
    {
        if auth
            .user(name)
            .is_some_and(|user| user.password == Password::Never)
        {
            *password = Password::Never;
        } else if let Some(plain) = plain {
            let Ok(hash) = bcrypt::hash(&plain.0, ETCD_COST) else {
                return Verdict::Unsupported;
            };
            *password = Password::Hash(PasswordHash(hash));
        }
    }
    Verdict::Execute(CheckedCommand::auth(command))
}

/// Translates a request about keys or leases.
fn command_of(operation: &Operation) -> Verdict {
    let checked = |command: &Command<'_>| {
        CheckedCommand::new(command, &limits()).map_or(Verdict::Unsupported, Verdict::Execute)
    };
    let mut op = RequestOp::default();
    match operation {
        Operation::Put(put) => op.request_put = Some(put.clone()),
        Operation::Delete(delete) => op.request_delete_range = Some(delete.clone()),
        Operation::Txn(txn) => op.request_txn = Some(txn.clone()),
        Operation::Compact(compaction) if compaction.revision <= 0 => return Verdict::Skip,
        Operation::Compact(compaction) => {
            let oldest = Revision(compaction.revision.cast_unsigned());
            return checked(&Command::Compact { oldest });
        }
        Operation::GrantLease(grant) if grant.ttl > MAX_ETCD_TTL_SECONDS => return Verdict::Skip,
        Operation::GrantLease(grant) => {
            let id = Some(LeaseId(grant.id.cast_unsigned()));
            let ttl_ms = (grant.ttl.max(1).cast_unsigned() * 1000).min(MAX_TTL_MS);
            return checked(&Command::GrantLease { id, ttl_ms });
        }
        Operation::RevokeLease(lease) if lease.id == 0 => return Verdict::Skip,
        Operation::RevokeLease(lease) => {
            let id = LeaseId(lease.id.cast_unsigned());
            return checked(&Command::RevokeLease { id });
        }
        _ => return Verdict::Unsupported,
    }
    match encode_write(op).as_deref().map(Txn::decode) {
        Some(Ok(txn)) => checked(&Command::EtcdTxn(txn)),
        _ => Verdict::Unsupported,
    }
}

/// The cause of a refusal, unless etcd refuses the entry for the same reason.
fn own_refusal(outcome: Outcome) -> Option<String> {
    use ErrorCode::{Compacted, FutureRevision, KeyNotFound, LeaseExists, LeaseNotFound, PermissionDenied};
    match outcome {
        Err(failure) => match failure.code {
            KeyNotFound | LeaseNotFound | LeaseExists | Compacted | FutureRevision | PermissionDenied => None,
            _ => Some(failure.message),
        },
        Ok(Answer::Auth(answer)) => match *answer {
            AuthAnswer::Refused(AuthError::Invalid(cause)) => Some(cause),
            _ => None,
        },
        Ok(_) => None,
    }
}
