//! `kvctl archive`: a continuous backup, from which the state at any revision or time can be restored.
//!
//! ```text
//! format.rs     names and contents of the files             pure
//! sealing.rs    encryption of their blocks
//! key_sets.rs   the public keys of encrypted files
//! recorder.rs   segments for the pages of the cluster       pure
//! plan.rs       restorable points, choice of files, expiry  pure
//! clock.rs      jumps of the leaders' clocks                pure
//! passes.rs     the state that belongs to a time            pure
//! cut.rs        changes, leases and users up to a point     pure
//! users.rs      later revocations in the users of a state   pure
//! revocations.rs   the search for those revocations
//! doubts.rs     probable typing errors
//! sorter.rs     records and changes by key, in temporary files
//! storage.rs    a directory or a bucket
//! cluster.rs    requests to the cluster
//! files.rs      reads and checks files
//! backup_file.rs   reads the file of a backup or an extract
//! catalog.rs    lists an archive, and deletes old files
//! search.rs     finds the segments around a time
//! run.rs, extract.rs, inspect.rs, log.rs   the commands
//! ```
//!
//! `run` asks for the changes after its last file, and creates the next numbered one. Only one writer can create a
//! name. It regularly lists the files of the newest point, and takes a full backup after a loss. Headers and trailers
//! stay clear in an encrypted archive, so the archiver needs no secret. `extract` sorts a full backup and the later
//! changes on disk, up to a revision or time, and `server restore` reads the result (`protocol/src/archive/state.rs`).

mod backup_file;
mod catalog;
mod clock;
mod cluster;
mod cut;
mod doubts;
mod endpoints;
mod error;
mod extract;
mod files;
mod format;
mod inspect;
mod key_sets;
mod log;
mod passes;
mod plan;
mod recorder;
mod revocations;
mod run;
mod sealing;
mod search;
mod sorter;
mod storage;
#[cfg(test)]
mod tests;
mod users;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use raftkv_client::Revision;
use raftkv_client::command_line::parse_duration;

use super::encryption::{EncryptTo, KeyFiles};
use crate::connection::Options;
use crate::input::times;
use crate::outcome::{Outcome, Trouble, counted};
use crate::output::{self, Format};
use crate::running::signals::{Asked, Signals};
pub(super) use doubts::confirm_outside_data;
pub(super) use error::ArchiveError;
use plan::Target;
use storage::{Bucket, Directory, Location, Place};

/// Keep a continuous backup, and restore any second from it
///
/// URL is a directory or s3://BUCKET/PREFIX. A bucket takes its settings from AWS_ACCESS_KEY_ID,
/// AWS_SECRET_ACCESS_KEY, AWS_REGION and, for another server than Amazon's, AWS_ENDPOINT_URL. AWS_CA_BUNDLE names a
/// file with private authorities. Only run and forget need a cluster. Exit code 4 means that a point cannot be restored, that a
/// file is unusable, or that the archive belongs to another cluster.
///
/// Example: kvctl archive run s3://backups/raftkv --keep 30d
#[derive(Args, Debug)]
pub(crate) struct ArchiveArguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Copy all changes and regular full backups to an archive, until the program is stopped
    ///
    /// It continues an existing archive of the same cluster. It needs the role raftkv:backup or root, and changes
    /// no key.
    ///
    /// Example: kvctl archive run /mnt/backup/raftkv --keep 30d
    Run(Run),
    /// Write the state at one point to a file, for `raftkv restore` or for import
    ///
    /// The file has the keys, leases and users, but no history. The default is the newest state. In an earlier state,
    /// access that was revoked later stays revoked, and users have their newest passwords.
    ///
    /// Example: kvctl archive extract s3://backups/raftkv noon.raftkv --at 2026-03-01T12:00:00Z
    Extract(Extract),
    /// Show the times and revisions that can be restored
    ///
    /// Example: kvctl archive status s3://backups/raftkv
    Status {
        /// The archive: a directory or s3://BUCKET/PREFIX
        url: String,
    },
    /// Read and check all files of an archive, or one file of backup or extract
    ///
    /// Example: kvctl archive verify monday.raftkv
    Verify {
        /// The archive, or a file
        url: String,
        #[command(flatten)]
        key_files: KeyFiles,
    },
    /// List archived changes with their times and authors, oldest first
    ///
    /// Each line has the revision, time, author, put or delete, key and value, separated by tabs.
    ///
    /// Example: kvctl archive log s3://backups/raftkv --prefix config/ --since 7d
    Log(Log),
    /// Tell the cluster that it has no archive any more, which ends its warning
    ///
    /// Stop the archiver first, because its next report takes this back. No file of the archive changes.
    ///
    /// Example: kvctl archive forget
    Forget,
}

#[derive(Args, Debug)]
struct Run {
    /// The archive: a directory or s3://BUCKET/PREFIX
    url: String,
    /// Delete the files that no time within this duration needs, such as 30d. Default: keep all files
    #[arg(long, value_name = "DURATION", value_parser = parse_positive)]
    keep: Option<Duration>,
    /// Time between two full backups
    #[arg(long, value_name = "DURATION", value_parser = parse_positive, default_value = "1d")]
    full_every: Duration,
    /// Time between two copies of the new changes
    #[arg(long, value_name = "DURATION", value_parser = parse_positive, default_value = "2s")]
    interval: Duration,
    /// Accept a --keep below --full-every, and an unusual directory
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    encrypt_to: EncryptTo,
}

#[derive(Args, Debug)]
struct Extract {
    /// The archive: a directory or s3://BUCKET/PREFIX. With --prefix also a file of kvctl backup
    url: String,
    /// File to write; an existing one is replaced once the extract is complete. Use - for standard output
    file: PathBuf,
    /// Extract the state at this time, such as 2026-03-01T12:00:00Z, or this long ago, such as 10m
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Extract the state right after this revision
    #[arg(long, alias = "at-revision", conflicts_with = "at", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,
    /// Write the keys with this prefix as lines of JSON, for sync or import
    #[arg(short, long)]
    prefix: Option<OsString>,
    /// Keep the users, passwords, tokens and permissions as they were, although access was revoked later
    #[arg(long)]
    keep_access: bool,
    /// Directory in which the keys and values are sorted. Default: that of FILE, or $TMPDIR for standard output
    #[arg(long, value_name = "DIRECTORY")]
    temp_dir: Option<PathBuf>,
    #[command(flatten)]
    key_files: KeyFiles,
    #[command(flatten)]
    encrypt_to: EncryptTo,
}

#[derive(Args, Debug)]
struct Log {
    /// The archive: a directory or s3://BUCKET/PREFIX
    url: String,
    /// List only the keys with this prefix. Default: all keys
    #[arg(short, long, default_value = "")]
    prefix: OsString,
    /// Begin at this time, such as 2026-03-01T12:00:00Z, or this long ago, such as 7d
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// End at this time, or this long ago
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    #[command(flatten)]
    key_files: KeyFiles,
}

async fn forget(options: &Options) -> Result<(), Trouble> {
    let revision = options.client()?.auth().forget_archive().await?;
    output::write_change(&match options.output {
        Format::Text | Format::Table => b"the cluster expects no archive\n".to_vec(),
        Format::Json => output::document(&serde_json::json!({ "auth_revision": revision })),
    })?;
    Ok(())
}

impl ArchiveArguments {
    /// Reports whether the command connects to a cluster.
    pub(crate) fn needs_cluster(&self) -> bool {
        matches!(self.command, Command::Run(_) | Command::Forget)
    }

    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        let outcome = self.open_and_run(options).await;
        if outcome.is_err()
            && matches!(&self.command, Command::Extract(extract) if extract.file == Path::new("-"))
        {
            mark_failed_extract();
        }
        outcome.map(|()| Outcome::Done)
    }

    async fn open_and_run(&self, options: &Options) -> Result<(), Trouble> {
        let (Command::Run(Run { url, .. })
        | Command::Extract(Extract { url, .. })
        | Command::Status { url }
        | Command::Verify { url, .. }
        | Command::Log(Log { url, .. })) = &self.command
        else {
            return forget(options).await;
        };
        match Location::parse(url)? {
            Location::Bucket { bucket, prefix } => {
                let bucket = Bucket::open(&bucket, &prefix)?;
                let place = format!("{url} at {}", bucket.server());
                self.run_on(&Place::Bucket(Box::new(bucket)), &place, options)
                    .await
            }
            Location::Directory(path) if path.is_dir() || !path.exists() => {
                doubts::refuse_mistyped_bucket(&path)?;
                let absolute = std::path::absolute(&path).map_err(error::failed("find", "the directory"))?;
                if matches!(self.command, Command::Run(Run { force: false, .. })) {
                    doubts::confirm_directory(&path, &absolute)?;
                }
                let place = format!("the directory {}", absolute.display());
                self.run_on(&Place::Directory(Directory::new(absolute)), &place, options)
                    .await
            }
            Location::Directory(path) => match &self.command {
                Command::Verify { key_files, .. } => {
                    inspect::verify_file(&path, &key_files.keys()?, options.output)
                }
                Command::Extract(extract) => extract.run(Origin::File(&path)).await,
                _ => Err(Trouble::Usage(
                    "the URL names a file, but an archive is a directory",
                )),
            },
        }
    }

    async fn run_on(&self, storage: &Place, place: &str, options: &Options) -> Result<(), Trouble> {
        match self.run_command(storage, place, options).await {
            Err(trouble) => Err(key_sets::explain(storage, trouble).await),
            done => done,
        }
    }

    async fn run_command(&self, storage: &Place, place: &str, options: &Options) -> Result<(), Trouble> {
        match &self.command {
            Command::Run(run) => {
                let keys = run.encrypt_to.keys()?;
                let settings = run::Settings {
                    keys: keys.as_ref(),
                    key_texts: run.encrypt_to.texts(),
                    interval: run.interval,
                    full_every: run.full_every,
                    keep: run.keep,
                };
                if let Some(keep) = run.keep.filter(|_| !run.force) {
                    doubts::confirm_keep(keep, run.full_every)?;
                }
                run::say(&format!("the archive is {place}"));
                endpoints::choose(storage, options).await?;
                let nodes = cluster::Nodes::new(options)?;
                run::Archiver::run((storage, &nodes), settings, stop_requested()).await
            }
            Command::Extract(extract) => extract.run(Origin::Archive(storage)).await,
            Command::Forget => forget(options).await,
            Command::Status { .. } => {
                let mut catalog = inspect::status(storage).await?;
                inspect::print(storage, &catalog, options.output).await?;
                inspect::excuse_withheld(&mut catalog);
                Ok(inspect::verdict(&catalog)?)
            }
            Command::Verify { key_files, .. } => {
                let catalog = inspect::verify(storage, &key_files.keys()?).await?;
                inspect::print(storage, &catalog, options.output).await?;
                Ok(inspect::verdict(&catalog)?)
            }
            Command::Log(log) => {
                let log = log::Log {
                    prefix: &output::argument_bytes(&log.prefix),
                    times_us: log.since.unwrap_or(0)..=log.until.unwrap_or(u64::MAX),
                    format: options.output,
                    keys: &log.key_files.keys()?,
                };
                if log.times_us.is_empty() {
                    return Err(Trouble::Usage("--since is later than --until: exchange them"));
                }
                log.run(storage).await
            }
        }
    }
}

/// What an extract reads.
enum Origin<'a> {
    Archive(&'a Place),
    /// The file of a backup or of another extract.
    File(&'a Path),
}

impl Extract {
    async fn run(&self, origin: Origin<'_>) -> Result<(), Trouble> {
        let prefix = self.prefix.as_deref().map(output::argument_bytes);
        let revision = self.revision.map(|revision| Target::Revision(Revision(revision)));
        let encrypt_to = self.encrypt_to.keys()?;
        let request = extract::Extract {
            target: self.at.map(Target::Time).or(revision).unwrap_or(Target::Newest),
            prefix: prefix.as_deref(),
            file: &self.file,
            temporary: &self.temporary(),
            keys: &self.key_files.keys()?,
            encrypt_to: encrypt_to.as_ref(),
            keeps_access: self.keep_access,
        };
        let (point, counts) = match (origin, request.prefix) {
            (Origin::Archive(storage), _) => {
                let extracted = request.run(storage).await?;
                (extracted.point.to_string(), extracted.counts)
            }
            (Origin::File(backup), Some(prefix)) => {
                self.check_for(backup)?;
                let (revision, counts) = request.run_on_file(backup, prefix)?;
                (format!("revision {revision}"), counts)
            }
            (Origin::File(_), None) => {
                return Err(Trouble::Usage(
                    "a backup file can be restored as it is; to extract some of its keys, add --prefix",
                ));
            }
        };
        eprintln!("kvctl: extracted {} as of {point}", counted(counts.keys, "key"));
        if counts.left_out > 0 {
            let keys = counted(counts.left_out, "key");
            eprintln!("kvctl: left out {keys} whose time to live is over");
        }
        Ok(())
    }

    /// Refuses the arguments that do not suit the file of a backup.
    fn check_for(&self, backup: &Path) -> Result<(), Trouble> {
        if self.at.is_some() || self.revision.is_some() {
            return Err(Trouble::Usage(
                "a backup file has one state: omit --at and --revision, or use an archive",
            ));
        }
        match (backup.canonicalize(), self.file.canonicalize()) {
            (Ok(backup), Ok(file)) if backup == file => Err(Trouble::Usage(
                "the extract would replace the backup: choose another file",
            )),
            _ => Ok(()),
        }
    }

    /// The directory of the file is the default, because that of the system is often in memory.
    fn temporary(&self) -> PathBuf {
        let is_file = self.file.as_os_str() != "-" && (self.file.is_file() || !self.file.exists());
        match (&self.temp_dir, self.file.parent().filter(|_| is_file)) {
            (Some(directory), _) => directory.clone(),
            (None, Some(directory)) => Path::new(".").join(directory),
            (None, None) => std::env::temp_dir(),
        }
    }
}

/// Returns whether a command line that could not be parsed is meant as an extract to standard output.
pub(crate) fn is_extract_to_output(line: &[OsString]) -> bool {
    ["archive", "extract", "-"]
        .iter()
        .all(|word| line.iter().any(|typed| typed == word))
}

/// Makes an import of standard output fail.
pub(crate) fn mark_failed_extract() {
    super::export::mark_failure("archive extract");
}

/// Waits for Ctrl-C or `SIGTERM`. Without a handler, either ends the process at once, which does no harm.
async fn stop_requested() {
    match Signals::listen() {
        Ok(mut signals) => while signals.next().await == Asked::HangUp {},
        Err(_) => std::future::pending().await,
    }
}

fn parse_positive(text: &str) -> Result<Duration, String> {
    match parse_duration(text)? {
        duration if duration >= Duration::from_millis(1) => Ok(duration),
        _ => Err("the minimum is 1ms".to_owned()),
    }
}

/// Parses a time, or a duration before the present. Returns microseconds since 1970.
fn parse_time(text: &str) -> Result<u64, String> {
    let since_1970 = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let time = match parse_duration(text.strip_suffix(" ago").unwrap_or(text)) {
        Ok(ago) => since_1970(SystemTime::now()).saturating_sub(ago),
        Err(_) => since_1970(
            times::parse_time(text)
                .map_err(|advice| format!("{advice}; or give a duration before now, such as 10m"))?,
        ),
    };
    Ok(run::microseconds(time))
}
