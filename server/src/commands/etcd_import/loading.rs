//! Loads etcd's database, and the rest of its log, into the empty directory of a new cluster.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use raftkv_etcd::messages::RequestOp;
use raftkv_etcd_data::{Database, LogEntry, Operation, Summary};
use raftkv_protocol::{
    Answer, AuthAnswer, AuthCommand, CheckedCommand, Command, ErrorCode, Failure, Guard, Hold, LeaseId,
    Limits, MAX_TTL_MS, Member, Replay, Request, Revision, SigningKey, Txn,
};

use super::super::restore::NewFiles;
use crate::access::Grants;
use crate::disk::RealDisk;
use crate::error::ServerError;
use crate::etcd::encode_write;
use crate::membership::{Membership, Roster};
use crate::recovery::{Loader, StateFiles};
use crate::startup::systemd;
use crate::store::base::{CompactionStep, LsmBase};
use crate::store::history::History;
use crate::store::{Outcome, StoreNumber};

/// Interval between log lines about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Number of leases in one command.
const LEASES_AT_ONCE: usize = 10_000;

/// The cure when the database lacks entries of the log.
pub(super) const APPLY_THE_LOG: &str = "start etcd on all members again, stop its clients, put any key, stop etcd with SIGTERM, and \
     remove the subdirectory `raftkv` of each data directory";

/// An open database of etcd whose changes were checked.
pub(in crate::commands) struct Source<'a> {
    pub(super) path: &'a Path,
    pub(super) database: Database<File>,
    pub(super) summary: Summary,
    /// The entries of the log that the database lacks.
    pub(super) unapplied: Vec<LogEntry>,
}

impl<'a> Source<'a> {
    /// Reads the whole file once, so that damage shows before anything is written.
    pub(in crate::commands) fn open(path: &'a Path, file: File) -> Result<Source<'a>, ServerError> {
        let mut database = Database::open(file).map_err(unusable(path))?;
        Ok(Source {
            path,
            summary: database.check().map_err(unusable(path))?,
            database,
            unapplied: Vec::new(),
        })
    }

    /// Creates the state of a cluster whose only member is `member`. It is on hold while the roster reserves the
    /// places of further voters.
    pub(in crate::commands) fn load(
        mut self,
        new: &NewFiles<'_>,
        (member, roster): (Member, &Roster),
    ) -> Result<History<RealDisk>, ServerError> {
        let history = History::open(new.disk.clone(), StoreNumber::FIRST, None, Revision(1))?;
        let files = StateFiles {
            base: &new.base,
            history: &history,
            store: new.config.store,
        };
        let mut target = Target {
            loader: Loader::new(
                files,
                &Membership::of(new.successor.cluster, vec![member]),
                roster,
            ),
            base: &new.base,
            path: self.path,
        };
        target.require(&Command::Replay(Replay::Hold(Hold::Replay)))?;
        self.load_changes(&mut target)?;
        self.load_tables(&mut target)?;
        target.require(&Command::Replay(Replay::Release(Hold::Replay)))?;
        self.load_log(&mut target)?;
        if !roster.reservations.is_empty() {
            target.require(&Command::Replay(Replay::Hold(Hold::Members)))?;
        }
        target.loader.flush()?;
        let store = target.loader.store();
        tracing::info!(
            revision = store.revision().0,
            oldest_revision = store.oldest_kept().0,
            leases = store.lease_count(),
            users = store.auth().users().count(),
            entries_from_log = self.unapplied.len(),
            "the data of etcd is imported"
        );
        drop(target);
        Ok(history)
    }

    fn load_changes(&mut self, target: &mut Target<'_>) -> Result<(), ServerError> {
        let Summary { changes, bytes, .. } = self.summary;
        tracing::info!(file = %self.path.display(), changes, bytes, "importing the data of etcd");
        let mut batches = self.database.changes().map_err(unusable(self.path))?;
        let mut reported = Instant::now();
        while let Some(batch) = batches.next_batch().map_err(unusable(self.path))? {
            target.require(&Command::Replay(batch.replay()))?;
            if reported.elapsed() >= PROGRESS_INTERVAL {
                let percent = batches.read_bytes() * 100 / bytes.max(1);
                tracing::info!(
                    percent,
                    revision = batch.through().0,
                    "importing the data of etcd"
                );
                systemd::report_progress(&format!("importing the data of etcd: {percent} %"));
                reported = Instant::now();
            }
        }
        Ok(())
    }

    fn load_tables(&mut self, target: &mut Target<'_>) -> Result<(), ServerError> {
        let oldest = self.database.compacted().map_err(unusable(self.path))?;
        if oldest > Revision(0) {
            target.require(&Command::Compact { oldest })?;
        }
        let leases = self.database.leases().map_err(unusable(self.path))?;
        for leases in leases.chunks(LEASES_AT_ONCE) {
            target.require(&Command::Replay(Replay::Leases(leases.to_vec())))?;
        }
        let users = self.database.users().map_err(unusable(self.path))?;
        if !users.users.is_empty() || !users.roles.is_empty() {
            target.require_checked(CheckedCommand::auth(AuthCommand::Import(users)))?;
        }
        if self
            .database
            .enabled_auth()
            .map_err(unusable(self.path))?
            .is_some()
        {
            let mut key = [0; 32];
            getrandom::fill(&mut key).map_err(ServerError::Randomness)?;
            target.require_checked(CheckedCommand::auth(AuthCommand::Enable(SigningKey(key))))?;
        }
        Ok(())
    }

    /// Applies the entries as etcd would after its next start. Any doubt about the effect of one is an error.
    fn load_log(&mut self, target: &mut Target<'_>) -> Result<(), ServerError> {
        let path = self.path;
        let auth_revision = self.database.enabled_auth().map_err(unusable(path))?;
        let has_alarm = self.database.has_alarm().map_err(unusable(path))?;
        let members = self.database.members().map_err(unusable(path))?;
        for entry in &self.unapplied {
            let doubt = |why: &str| {
                let index = entry.index;
                let problem = format!("it lacks entry {index} of etcd's log, and {why}: {APPLY_THE_LOG}");
                unusable(path)(io::Error::other(problem))
            };
            // etcd 3.4 stores the effect of these entries without their index.
            let is_applied = match entry.operation {
                Operation::AddMember(id) => members.iter().any(|member| member.id == id),
                Operation::SwitchAuth { is_enabled } => is_enabled == auth_revision.is_some(),
                _ => false,
            };
            if is_applied {
                continue;
            }
            let command = command_of(&entry.operation).filter(|_| !has_alarm);
            let mut command = command.ok_or_else(|| doubt("only etcd can apply that entry"))?;
            // etcd checks the rights of the other requests when it applies them.
            let is_free = matches!(entry.operation, Operation::GrantLease(_) | Operation::Compact(_));
            if let Some(auth_revision) = auth_revision.filter(|_| !is_free) {
                let grants = Grants::of_user(target.loader.store().auth(), &entry.user);
                command = match grants.admit(Request::Write(command), &limits()) {
                    Ok(Request::Write(admitted)) if entry.auth_revision >= auth_revision => admitted,
                    _ => return Err(doubt("only etcd can tell whether its user may write")),
                };
            }
            match target.execute(command)? {
                Some(Err(failure)) if !is_refused_by_etcd(&failure) => return Err(doubt(&failure.message)),
                _ => {}
            }
        }
        Ok(())
    }
}

/// The error about a file of etcd.
pub(super) fn unusable(path: &Path) -> impl Fn(io::Error) -> ServerError {
    move |source| ServerError::Backup {
        file: path.to_owned(),
        source,
    }
}

/// etcd has accepted the sizes, and [`Database::check`] those of stored keys and values.
fn limits() -> Limits {
    Limits {
        request_bytes: usize::MAX,
        ..Limits::default().for_values_of(raftkv_protocol::MAX_VALUE_BYTES)
    }
}

/// Translates an entry of etcd's log; `None`: raftkv has no command with the same effect.
fn command_of(operation: &Operation) -> Option<CheckedCommand> {
    let checked = |command: &Command<'_>| CheckedCommand::new(command, &limits()).ok();
    let mut op = RequestOp::default();
    match operation {
        Operation::Put(put) => op.request_put = Some(put.clone()),
        Operation::Delete(delete) => op.request_delete_range = Some(delete.clone()),
        Operation::Txn(txn) => op.request_txn = Some(txn.clone()),
        Operation::Compact(compaction) => {
            let oldest = Revision(compaction.revision.try_into().ok()?);
            return checked(&Command::Compact { oldest });
        }
        Operation::GrantLease(grant) => {
            let id = Some(LeaseId(grant.id.cast_unsigned()));
            let ttl_ms = grant
                .ttl
                .max(1)
                .cast_unsigned()
                .saturating_mul(1000)
                .min(MAX_TTL_MS);
            return checked(&Command::GrantLease { id, ttl_ms });
        }
        Operation::RevokeLease(lease) => {
            let id = LeaseId(lease.id.cast_unsigned());
            return checked(&Command::RevokeLease { id });
        }
        _ => return None,
    }
    checked(&Command::EtcdTxn(Txn::decode(&encode_write(op)?).ok()?))
}

/// Returns whether etcd refuses the entry for the same reason, so that it has no effect there either.
fn is_refused_by_etcd(failure: &Failure) -> bool {
    matches!(
        failure.code,
        ErrorCode::KeyNotFound
            | ErrorCode::LeaseNotFound
            | ErrorCode::LeaseExists
            | ErrorCode::Compacted
            | ErrorCode::FutureRevision
    )
}

struct Target<'a> {
    loader: Loader<'a, LsmBase, RealDisk>,
    base: &'a LsmBase,
    path: &'a Path,
}

impl Target<'_> {
    fn execute(&mut self, mut command: CheckedCommand) -> Result<Option<Outcome>, ServerError> {
        if self.loader.store().auth().is_enabled() && !command.has_guard() {
            command.set_guard(&Guard::Node);
        }
        let outcome = self.loader.execute(&command)?;
        while self.base.needs_compaction() && self.base.compact_step()? != CompactionStep::Nothing {}
        self.base.let_go()?;
        Ok(outcome)
    }

    /// Executes a command that must succeed.
    fn require(&mut self, command: &Command<'_>) -> Result<(), ServerError> {
        let checked = CheckedCommand::new(command, &limits());
        self.require_checked(checked.map_err(|failure| self.refusal(&failure.message))?)
    }

    fn require_checked(&mut self, command: CheckedCommand) -> Result<(), ServerError> {
        match self.execute(command)? {
            Some(Err(failure)) => Err(self.refusal(&failure.message)),
            Some(Ok(Answer::Auth(answer))) => match *answer {
                AuthAnswer::Refused(error) => Err(self.refusal(&error.to_string())),
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }

    fn refusal(&self, cause: &str) -> ServerError {
        unusable(self.path)(io::Error::other(format!(
            "raftkv does not accept its content: {cause}"
        )))
    }
}
