//! The data directory of `server etcd`. Runbooks take its subdirectory `member` for the data, so the data in
//! `raftkv` follows what happens to `member`.
//!
//! ```text
//! member/snap/db                  a link to a directory: etcd does not start, and a copy fails
//! member/snap/raftkv-NUMBER.txt   the mark
//! member/wal/                     no log; like the link, it shows start scripts that there is data
//! member/{snap,wal}/imported/     the files of etcd
//! raftkv/etcd.tie                 the number of the mark
//! raftkv.old.NUMBER/              the data from before a wipe or another import
//! ```
//! A node gets link, mark and tie when it has a log, and before it uses that log. The tie comes last: with it, a
//! missing `member` was deleted, and a database in the place of the link is a new one.
//!
//! ```text
//! decision.rs  selects the step from the content of the directories
//! member.rs    link, mark and the files of etcd
//! tie.rs       the tie
//! force.rs     --force-new-cluster
//! former.rs    the members in raftkv.old.NUMBER
//! steps.rs     durable file operations
//! ```

mod decision;
mod force;
mod former;
mod member;
mod steps;
#[cfg(test)]
mod tests;
mod tie;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use raftkv_log::disk::{DataDirectoryError, RealDisk};
use raftkv_node::startup::recovery_mark::{self, Stage};

use super::etcd_import::{EtcdFiles, FOUND, Fields};
use super::restore;
use crate::error::ServerError;
use crate::startup::{StorageSettings, etcd_data};
use crate::workers::LogListener;
use decision::{Database, Facts, Own, Plan, Refusal, Seen, Tie};
pub(super) use former::former_members;
use member::{Kind, Member};

/// The directories of one node.
#[derive(Debug)]
pub(super) struct Directories {
    outer: PathBuf,
    wal_dir: Option<PathBuf>,
    member: Member,
    own: PathBuf,
    /// The database that the start has found. Its lock keeps etcd away until the link has replaced it.
    database: Mutex<Option<File>>,
}

impl Directories {
    pub(super) fn new(outer: &Path, wal_dir: Option<&Path>, own: &Path) -> Directories {
        Directories {
            outer: outer.to_owned(),
            wal_dir: wal_dir.map(Path::to_owned),
            member: Member::new(outer, wal_dir),
            own: own.to_owned(),
            database: Mutex::default(),
        }
    }

    /// Prepares the directories for the start of a node. `import` is called if the data of etcd is to be used; a node
    /// that joins another member has no log after it. `is_forced`: the start has `--force-new-cluster`.
    pub(super) fn prepare(
        &self,
        config: &StorageSettings,
        is_forced: bool,
        import: impl FnOnce(&EtcdFiles) -> Result<(), ServerError>,
    ) -> Result<(), ServerError> {
        self.refuse_misplaced_file()?;
        let files = self.etcd_files()?;
        let (database, state) = files.as_ref().map(EtcdFiles::examine).transpose()?.unzip();
        *self.database.lock().unwrap_or_else(PoisonError::into_inner) = database;
        let (plan, own) = self.follow_member(state.as_ref(), is_forced)?;
        match (plan, files) {
            (Plan::Import | Plan::Replace, Some(files)) => import(&files)?,
            (Plan::Open, _) if is_forced && own == Own::Member => force::recover_once(self, config)?,
            _ => {}
        }
        let disk = lock(&self.own)?;
        force::remember(self, is_forced).map_err(self.failed())?;
        if self.own(&disk)? == Own::Member {
            self.log_created(&disk);
        }
        Ok(())
    }

    /// A start that ignored such a file would serve the data that the operator has meant to replace.
    fn refuse_misplaced_file(&self) -> Result<(), ServerError> {
        let Some(file) = self.member.misplaced_file().map_err(self.failed())? else {
            return Ok(());
        };
        Err(self.failed()(io::Error::other(format!(
            "{} was put behind the link `member/snap/db`, and has not replaced it. Move that file away. To restore a \
             snapshot, replace all of `member` with the one that `etcdutl snapshot restore` makes. Nothing was changed",
            file.display()
        ))))
    }

    fn etcd_files(&self) -> Result<Option<EtcdFiles>, ServerError> {
        let is_there = self.member.database().map_err(self.failed())? == Kind::Other;
        Ok(is_there.then(|| EtcdFiles::at(&self.outer, self.wal_dir.as_deref())))
    }

    /// Decides about the start, and moves the data aside if `member` was deleted or replaced. `state` is that of etcd's
    /// files.
    fn follow_member(&self, state: Option<&Fields>, is_forced: bool) -> Result<(Plan, Own), ServerError> {
        // The lock is held until the data has moved. A refusal creates no directory.
        let exists = steps::exists(&self.own).map_err(self.failed())?;
        let disk = exists.then(|| lock(&self.own)).transpose()?;
        let facts = self.facts(disk.as_ref(), state)?;
        let plan = decision::decide(&facts, is_forced).map_err(|refusal| self.refusal(refusal))?;
        if plan == Plan::Wipe || (plan == Plan::Open && facts.own != Own::Member) {
            for directory in [&self.outer].into_iter().chain(&self.wal_dir) {
                etcd_data::check_directory(directory)?;
            }
        }
        let cause = match plan {
            Plan::Open | Plan::Import => return Ok((plan, facts.own)),
            Plan::Wipe => "was deleted, so this node starts empty",
            Plan::Replace => "has new data of etcd, which this node imports",
        };
        let aside = steps::move_aside(&self.own).map_err(self.failed())?;
        tracing::warn!(
            "{} {cause}. Its former data is in {}: delete that when you no longer need it",
            self.member.path.display(),
            aside.display()
        );
        // Without the tie, the data opens if the operator moves it back.
        steps::remove(&aside.join(tie::FILE.name)).map_err(self.failed())?;
        Ok((plan, Own::Empty))
    }

    fn facts(&self, disk: Option<&RealDisk>, state: Option<&Fields>) -> Result<Facts, ServerError> {
        let database = match state {
            Some(state) => Database::Etcd(
                match disk.map(|disk| FOUND.read::<Fields>(disk)).transpose()?.flatten() {
                    None => Seen::Never,
                    Some((found, _)) if found == *state => Seen::Same,
                    Some(_) => Seen::Changed,
                },
            ),
            None if self.member.database().map_err(self.failed())? == Kind::Link => Database::Link,
            None => Database::Missing,
        };
        Ok(Facts {
            database,
            has_etcd_log: !self.member.log_files().map_err(self.failed())?.is_empty(),
            marks: self.member.marks().map_err(self.failed())?,
            own: disk.map_or(Ok(Own::Empty), |disk| self.own(disk))?,
            tie: disk
                .map_or(Ok(Tie::None), |disk| self.tie(disk))
                .map_err(self.failed())?,
        })
    }

    fn own(&self, disk: &RealDisk) -> Result<Own, ServerError> {
        Ok(match recovery_mark::read(disk)?.map(|mark| mark.stage) {
            Some(Stage::Restore) => Own::Unfinished,
            Some(Stage::Superseded) => Own::Waiting,
            Some(Stage::Log | Stage::Base) => Own::Member,
            None if etcd_data::has_file(&self.own, "raftlog") => Own::Member,
            None if restore::names_in(&self.own)?.is_empty() => Own::Empty,
            None => Own::Waiting,
        })
    }

    fn tie(&self, disk: &RealDisk) -> io::Result<Tie> {
        tie::read(disk, &self.own, self.member.is_apart_from(&self.own)?)
    }

    /// Takes etcd's files out of use, and then ties the data to `member`.
    fn adopt(&self, disk: &RealDisk) -> io::Result<()> {
        let database = self
            .database
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let tie = self.tie(disk)?;
        let mark = match tie {
            Tie::Valid { mark, .. } => mark,
            Tie::None | Tie::Doubtful => getrandom::u64().map_err(io::Error::other)?,
        };
        let outcome = self.member.take_out_of_use(mark, database.as_ref());
        // The next database is another one, even if it has the same ids and position.
        if self.member.database()? == Kind::Link {
            FOUND.remove(disk).map_err(io::Error::other)?;
        }
        outcome?;
        if database.is_some() {
            tracing::info!(
                "etcd no longer starts in {}, and its files are in the subdirectories `imported`. Do not delete \
                 `member`: that wipes this node",
                self.outer.display()
            );
        }
        if self.member.is_apart_from(&self.own)? {
            tracing::warn!(
                "{} and {} are on different volumes, so deleting the first does not wipe this node",
                self.member.path.display(),
                self.own.display()
            );
            tie::FILE.remove(disk).map_err(io::Error::other)?;
        } else if !matches!(tie, Tie::Valid { looks_used: true, .. }) {
            tie::write(disk, &self.own, mark)?;
        }
        Ok(())
    }

    fn failed(&self) -> impl Fn(io::Error) -> ServerError {
        |source| {
            ServerError::DataDirectory(DataDirectoryError::Io {
                action: "opening the data directory",
                path: self.outer.clone(),
                source,
            })
        }
    }

    fn refusal(&self, refusal: Refusal) -> ServerError {
        let (member, own) = (self.member.path.display(), self.own.display());
        let choice = format!(
            "To continue with the data of etcd, move {own} away on all members; to continue with that of raftkv, move \
             {member} away"
        );
        let keep = format!("delete {own}/{}", tie::FILE.name);
        let problem = match refusal {
            Refusal::EtcdHasRun => format!(
                "{member} was replaced, or etcd has run on it, since raftkv created {own}, so each can have writes \
                 that the other lacks. {choice}"
            ),
            Refusal::TwoStores => {
                format!("{member} has data of etcd, and {own} has data that does not come from it. {choice}")
            }
            Refusal::LogWithoutDatabase => format!(
                "{} has a log of etcd, but {member}/snap/db is no database of etcd: put all files of that member in \
                 place, or move the log away",
                self.member.wal.display()
            ),
            Refusal::MemberWithoutData => format!(
                "{member} belongs to a node of raftkv, whose data in {own} is missing; a copy of `member` is no \
                 backup. Put that directory back, or delete {member} to start empty. To import the data of etcd again, \
                 move the files out of the subdirectories `imported`"
            ),
            Refusal::ForeignMember => format!(
                "{member} belongs to other data than that in {own}; a copy of `member` is no backup. To keep the \
                 data, {keep}; to start empty, delete {member}"
            ),
            Refusal::DataWithoutMember => format!(
                "{member} is missing, but {own} was copied or a volume has changed, so it may not have been deleted. \
                 To keep the data, {keep}; to start empty, move {own} away"
            ),
            Refusal::DeletedAsEmpty => format!(
                "{member} was deleted, but perhaps only because a start script took it for empty, as it looked under \
                 an earlier release. To keep the data, {keep}; to start empty, move {own} away"
            ),
        };
        self.failed()(io::Error::other(format!("{problem}. Nothing was changed")))
    }
}

impl LogListener for Directories {
    /// A failure is no reason to stop: released builds ran beside a `member` that they could only read.
    fn log_created(&self, disk: &RealDisk) {
        if let Err(error) = self.adopt(disk) {
            tracing::warn!(
                %error,
                "failed to take {} out of use: etcd may start there on old data, a copy of it is no backup, and \
                 deleting it may not wipe this node. Remove the cause, and restart the node",
                self.member.path.display()
            );
        }
    }
}

/// Locks the directory of a node before its start, and creates it if it is missing.
pub(super) fn lock(own: &Path) -> Result<RealDisk, ServerError> {
    let disk = RealDisk::open(own)?;
    // The start must still see how the previous server has ended.
    if !disk.note_start() {
        disk.note_graceful_stop();
    }
    Ok(disk)
}
