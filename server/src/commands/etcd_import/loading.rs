//! Loads etcd's database into the empty directory of a new cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use raftkv_etcd_data::{Alarm, Database, LogEntry, Summary};
use raftkv_log::disk::RealDisk;
use raftkv_log::membership::{MemberTable, Membership};
use raftkv_node::recovery::{Loader, StateFiles};
use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, AuthImport, CheckedCommand, Command, ErrorCode, Guard, Hold,
    ImportedUser, LeaseId, Limits, Member, Replay, Revision, Role, SigningKey,
};
use raftkv_store::base::{CompactionStep, LsmBase};
use raftkv_store::history::History;
use raftkv_store::{Outcome, ScrubNumber, ScrubParams, Store, StoreNumber};

use super::super::restore::NewFiles;
use super::entries::{self, Replayer};
use crate::error::ServerError;
use crate::startup::systemd;

/// Interval between log lines about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Number of leases in one command.
const LEASES_AT_ONCE: usize = 10_000;

/// The treatment of data that raftkv cannot store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unsupported {
    /// It is refused, with this cure.
    Refused(&'static str),
    Omitted,
}

/// An open database of etcd whose changes were checked.
pub(in crate::commands) struct Source {
    path: PathBuf,
    pub(super) database: Database<File>,
    pub(super) summary: Summary,
    /// The entries of the log that the database lacks; `None`: some are missing.
    pub(super) unapplied: Option<Vec<LogEntry>>,
    unsupported: Unsupported,
}

impl Source {
    /// Opens a snapshot. Reads the whole file once, so that damage shows before anything is written.
    pub(in crate::commands) fn open(path: &Path, file: File) -> Result<Source, ServerError> {
        let cure = "remove that in etcd and compact its history, or pass the result of `etcdutl snapshot restore` to \
                    `raftkv etcd --omit-unsupported`";
        Source::read(path, file, Unsupported::Refused(cure))
    }

    /// Opens the database of a member in the same way. `omits`: `--omit-unsupported` is on.
    pub(super) fn of_member(path: &Path, file: File, omits: bool) -> Result<Source, ServerError> {
        let refused = Unsupported::Refused("start all members with --omit-unsupported to leave that out");
        Source::read(path, file, if omits { Unsupported::Omitted } else { refused })
    }

    fn read(path: &Path, file: File, unsupported: Unsupported) -> Result<Source, ServerError> {
        let mut database = Database::open(file).map_err(unusable(path))?;
        let (summary, oversized) = database.survey().map_err(unusable(path))?;
        if let Some(oversized) = oversized {
            unsupported.handle(path, &oversized)?;
        }
        Ok(Source {
            path: path.to_owned(),
            database,
            summary,
            unapplied: Some(Vec::new()),
            unsupported,
        })
    }

    /// The members that have the alarm CORRUPT at the end of the log.
    pub(super) fn corrupt_members(&mut self) -> Result<Vec<u64>, ServerError> {
        let mut alarms = self.alarms()?;
        for entry in self.unapplied.iter().flatten() {
            entries::follow_alarms(&mut alarms, &entry.operation);
        }
        let corrupt = alarms.into_iter().filter_map(|alarm| match alarm {
            Alarm::Corrupt(member) => Some(member),
            _ => None,
        });
        Ok(corrupt.collect())
    }

    fn alarms(&mut self) -> Result<BTreeSet<Alarm>, ServerError> {
        Ok(BTreeSet::from_iter(
            self.database.alarms().map_err(unusable(&self.path))?,
        ))
    }

    /// Creates the state of a cluster whose only member is `member`.
    pub(in crate::commands) fn load(
        self,
        new: &NewFiles<'_>,
        members: (Member, &MemberTable),
    ) -> Result<History<RealDisk>, ServerError> {
        let (history, ()) = self.load_then(new, members, false, |_| Ok(()))?;
        Ok(history)
    }

    /// Also returns a hash of the data. `is_held`: writes wait for the voters whose places the member table reserves.
    pub(super) fn load_and_hash(
        self,
        new: &NewFiles<'_>,
        members: (Member, &MemberTable),
        is_held: bool,
    ) -> Result<(History<RealDisk>, u64), ServerError> {
        self.load_then(new, members, is_held, |store| hash(store, &new.base))
    }

    fn load_then<T>(
        mut self,
        new: &NewFiles<'_>,
        (member, member_table): (Member, &MemberTable),
        is_held: bool,
        inspect: impl FnOnce(&Store) -> Result<T, ServerError>,
    ) -> Result<(History<RealDisk>, T), ServerError> {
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
                member_table,
            ),
            base: &new.base,
            path: self.path.clone(),
            unsupported: self.unsupported,
        };
        target.require(&Command::Replay(Replay::Hold(Hold::Replay)))?;
        self.load_changes(&mut target)?;
        self.load_tables(&mut target)?;
        target.require(&Command::Replay(Replay::Release(Hold::Replay)))?;
        let checkpoints = self.load_log(&mut target)?;
        for (id, remaining_ms) in checkpoints {
            target.loader.shorten_lease(id, remaining_ms);
        }
        if is_held {
            target.require(&Command::Replay(Replay::Hold(Hold::Members)))?;
        }
        target.loader.flush()?;
        let store = target.loader.store();
        tracing::info!(
            revision = store.revision().0,
            oldest_revision = store.oldest_kept().0,
            leases = store.lease_count(),
            users = store.auth().users().count(),
            entries_from_log = self.unapplied.map_or(0, |entries| entries.len()),
            "the data of etcd is loaded"
        );
        let found = inspect(store)?;
        drop(target);
        Ok((history, found))
    }

    fn load_changes(&mut self, target: &mut Target<'_>) -> Result<(), ServerError> {
        let Summary { changes, bytes, .. } = self.summary;
        tracing::info!(file = %self.path.display(), changes, bytes, "importing the data of etcd");
        let mut batches = self.database.changes().map_err(unusable(&self.path))?;
        let mut reported = Instant::now();
        while let Some(mut batch) = batches.next_batch().map_err(unusable(&self.path))? {
            batch.omit_oversized();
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
        let oldest = self.database.compacted().map_err(unusable(&self.path))?;
        if oldest > Revision(0) {
            match target.execute(target.checked(&Command::Compact { oldest })?)? {
                // An omitted revision can have ended the history later.
                Some(Err(failure)) if failure.code != ErrorCode::Compacted => {
                    return Err(target.refusal(&failure.message));
                }
                _ => {}
            }
        }
        let leases = self.database.leases().map_err(unusable(&self.path))?;
        for leases in leases.chunks(LEASES_AT_ONCE) {
            target.require(&Command::Replay(Replay::Leases(leases.to_vec())))?;
        }
        let users = self.database.users().map_err(unusable(&self.path))?;
        let has_any = !users.users.is_empty() || !users.roles.is_empty();
        if has_any
            && target
                .attempt(CheckedCommand::auth(AdminCommand::Import(users.clone())))?
                .is_some()
        {
            load_users_singly(&users, target)?;
        }
        if self
            .database
            .enabled_auth()
            .map_err(unusable(&self.path))?
            .is_some()
        {
            target.require_checked(CheckedCommand::auth(enabling()?))?;
        }
        Ok(())
    }

    /// Returns the remaining times of the leases that have a checkpoint.
    fn load_log(&mut self, target: &mut Target<'_>) -> Result<BTreeMap<LeaseId, u64>, ServerError> {
        let checkpoints = self.database.lease_checkpoints().map_err(unusable(&self.path))?;
        let mut replayer = Replayer {
            alarms: self.alarms()?,
            auth_revision: self.database.auth_revision().map_err(unusable(&self.path))?,
            checkpoints: checkpoints.into_iter().collect(),
        };
        for entry in self.unapplied.iter().flatten() {
            replayer.apply(entry, target)?;
        }
        Ok(replayer.checkpoints)
    }
}

/// Finds the roles and users that exceed a limit. An omission only takes rights away.
fn load_users_singly(all: &AuthImport, target: &mut Target<'_>) -> Result<(), ServerError> {
    for role in &all.roles {
        let subject = (
            format!("role {:?}", role.name),
            role.permissions.len(),
            "permissions",
        );
        load_longest(target, subject, |import, count| {
            import.roles = vec![Role::new(role.name.clone(), role.permissions[..count].to_vec())];
        })?;
    }
    for user in &all.users {
        let exists =
            |role: &&String| *role == raftkv_protocol::ROOT || target.store().auth().role(role).is_some();
        let roles: Vec<String> = user.roles.iter().filter(exists).cloned().collect();
        let subject = (format!("user {:?}", user.name), roles.len(), "roles");
        load_longest(target, subject, |import, count| {
            import.users = vec![ImportedUser {
                roles: roles[..count].to_vec(),
                ..user.clone()
            }];
        })?;
    }
    Ok(())
}

/// Imports a role or a user with as many of its first `parts` as the limits allow.
fn load_longest(
    target: &mut Target<'_>,
    (subject, count, parts): (String, usize, &str),
    fill: impl Fn(&mut AuthImport, usize),
) -> Result<(), ServerError> {
    let mut attempt = |count| {
        let mut import = AuthImport::default();
        fill(&mut import, count);
        target.attempt(CheckedCommand::auth(AdminCommand::Import(import)))
    };
    let Some(cause) = attempt(count)? else {
        return Ok(());
    };
    // Each success is larger than the one before, and replaces it.
    let mut untried = 0..count;
    while !untried.is_empty() {
        let middle = untried.start.midpoint(untried.end);
        match attempt(middle)? {
            None => untried.start = middle + 1,
            Some(_) => untried.end = middle,
        }
    }
    target.unsupported(&match untried.start.checked_sub(1) {
        Some(kept) => {
            format!("the {subject} has {count} {parts}, of which only the first {kept} fit ({cause})")
        }
        None => format!("the {subject} does not fit ({cause})"),
    })
}

/// The command that enables authentication with a new key.
pub(super) fn enabling() -> Result<AdminCommand, ServerError> {
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(ServerError::Randomness)?;
    Ok(AdminCommand::Enable(SigningKey(key)))
}

/// Hashes the data that all members at one position of the log must have. History, the times of leases and the
/// hashes of passwords can differ. The result is part of the meeting's format.
fn hash(store: &Store, base: &LsmBase) -> Result<u64, ServerError> {
    let mut hash = Context::new(&SHA256);
    hash.update(&store.revision().0.to_le_bytes());
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        let wanted = ScrubParams {
            from,
            max_keys: u32::MAX,
            max_bytes: u32::MAX,
        };
        let (state, wanted) = store
            .scrub_job(ScrubNumber(0), wanted)
            .open(base)?
            .expect("nothing flushes meanwhile");
        let scrubbed = wanted.read(&state)?;
        hash.update(&scrubbed.hash.to_le_bytes());
        next = scrubbed.next;
    }
    let mut last = LeaseId(0);
    while let leases @ [.., newest] = &store.leases_after(last, 0)[..] {
        leases
            .iter()
            .for_each(|lease| hash.update(&lease.id.0.to_le_bytes()));
        last = newest.id;
    }
    let auth = store.auth();
    let users: Vec<_> = auth.users().map(|(name, user)| (name, &user.roles)).collect();
    let roles = auth.roles().map(|(name, permissions)| {
        let permissions = permissions.iter().map(|one| (&one.key, &one.end, one.kind as u8));
        (name, permissions.collect::<BTreeSet<_>>())
    });
    let rights = (auth.is_enabled(), users, roles.collect::<Vec<_>>());
    hash.update(&postcard::to_allocvec(&rights).expect("plain data always encodes"));
    Ok(u64::from_le_bytes(
        *hash.finish().as_ref().first_chunk().expect("it has 32 bytes"),
    ))
}

/// The error about a file of etcd.
pub(super) fn unusable(path: &Path) -> impl Fn(io::Error) -> ServerError {
    move |source| ServerError::Backup {
        file: path.to_owned(),
        source,
    }
}

/// etcd has accepted the sizes, and [`Database::survey`] those of stored keys and values.
pub(super) fn limits() -> Limits {
    Limits {
        request_bytes: usize::MAX,
        ..Limits::default().for_values_of(raftkv_protocol::MAX_VALUE_BYTES)
    }
}

impl Unsupported {
    fn handle(self, path: &Path, problem: &str) -> Result<(), ServerError> {
        match self {
            Unsupported::Refused(cure) => Err(unusable(path)(io::Error::other(format!("{problem}; {cure}")))),
            Unsupported::Omitted => {
                tracing::warn!(
                    "--omit-unsupported leaves out a part of {}: {problem}",
                    path.display()
                );
                Ok(())
            }
        }
    }
}

/// The state that is being loaded.
pub(super) struct Target<'a> {
    loader: Loader<'a, LsmBase, RealDisk>,
    base: &'a LsmBase,
    path: PathBuf,
    unsupported: Unsupported,
}

impl Target<'_> {
    pub(super) fn store(&self) -> &Store {
        self.loader.store()
    }

    pub(super) fn execute(&mut self, mut command: CheckedCommand) -> Result<Option<Outcome>, ServerError> {
        if self.loader.store().auth().is_enabled() && !command.has_guard() {
            command.set_guard(&Guard::Node);
        }
        let outcome = self.loader.execute(&command)?;
        while self.base.needs_compaction() && self.base.compact_step()? != CompactionStep::Nothing {}
        self.base.let_go()?;
        Ok(outcome)
    }

    /// Fails, unless the settings allow an import without this data.
    pub(super) fn unsupported(&self, problem: &str) -> Result<(), ServerError> {
        self.unsupported.handle(&self.path, problem)
    }

    fn checked(&self, command: &Command<'_>) -> Result<CheckedCommand, ServerError> {
        CheckedCommand::new(command, &limits()).map_err(|failure| self.refusal(&failure.message))
    }

    /// Executes a command that must succeed.
    fn require(&mut self, command: &Command<'_>) -> Result<(), ServerError> {
        self.require_checked(self.checked(command)?)
    }

    fn require_checked(&mut self, command: CheckedCommand) -> Result<(), ServerError> {
        self.attempt(command)?
            .map_or(Ok(()), |cause| Err(self.refusal(&cause)))
    }

    /// Returns the cause if the command is refused.
    fn attempt(&mut self, command: CheckedCommand) -> Result<Option<String>, ServerError> {
        Ok(match self.execute(command)? {
            Some(Err(failure)) => Some(failure.message),
            Some(Ok(Answer::Auth(answer))) => match *answer {
                AuthAnswer::Refused(error) => Some(error.to_string()),
                _ => None,
            },
            _ => None,
        })
    }

    fn refusal(&self, cause: &str) -> ServerError {
        unusable(&self.path)(io::Error::other(format!(
            "raftkv does not accept its content: {cause}"
        )))
    }
}
