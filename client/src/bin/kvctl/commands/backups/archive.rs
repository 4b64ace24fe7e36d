//! `kvctl archive`: the arguments and the output. The work is done by the crate `raftkv-archive`.

mod doubts;
mod endpoints;
mod error;
mod log;
mod nodes;
mod summary;
mod terminal;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use raftkv_archive::{
    Archive, ArchiveError, Counts, Location, Observer, Settings, SortedKeys, State, Target, verify_file,
};
use raftkv_client::command_line::parse_duration;
use raftkv_client::{Lifetime, Revision};

use super::encryption::{EncryptTo, KeyFiles};
use super::export;
use crate::connection::Options;
use crate::input::times;
use crate::outcome::{CommandError, Outcome, counted};
use crate::output::copy::Copy;
use crate::output::{self, Format};
use crate::running::signals::{Asked, Signals};
pub(super) use doubts::confirm_outside_data;
use nodes::Nodes;
use terminal::Terminal;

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

async fn forget(options: &Options) -> Result<(), CommandError> {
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

    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let outcome = self.open_and_run(options).await;
        if outcome.is_err()
            && matches!(&self.command, Command::Extract(extract) if extract.file == Path::new("-"))
        {
            mark_failed_extract();
        }
        outcome.map(|()| Outcome::Done)
    }

    async fn open_and_run(&self, options: &Options) -> Result<(), CommandError> {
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
                let (archive, server) = Archive::in_bucket(&bucket, &prefix, &Terminal)?;
                self.run_on(&archive, &format!("{url} at {server}"), options)
                    .await
            }
            Location::Directory(path) if path.is_dir() || !path.exists() => {
                doubts::refuse_mistyped_bucket(&path)?;
                let absolute = std::path::absolute(&path).map_err(|source| ArchiveError::Storage {
                    action: "find",
                    name: "the directory".to_owned(),
                    source,
                })?;
                if matches!(self.command, Command::Run(Run { force: false, .. })) {
                    doubts::confirm_directory(&path, &absolute)?;
                }
                let place = format!("the directory {}", absolute.display());
                self.run_on(&Archive::in_directory(absolute), &place, options)
                    .await
            }
            Location::Directory(path) => match &self.command {
                Command::Verify { key_files, .. } => {
                    let (revision, keys) = verify_file(&path, &key_files.keys()?, &Terminal)?;
                    summary::print_file(revision, keys, options.output)
                }
                Command::Extract(extract) => extract.run(Origin::File(&path)).await,
                _ => Err(CommandError::Usage(
                    "the URL names a file, but an archive is a directory",
                )),
            },
        }
    }

    async fn run_on(&self, archive: &Archive, place: &str, options: &Options) -> Result<(), CommandError> {
        let outcome = self.run_command(archive, place, options).await;
        if let Some(error) = outcome.as_ref().err().and_then(CommandError::specific)
            && let Some(explained) = archive.explain(error).await
        {
            return Err(explained.into());
        }
        outcome
    }

    async fn run_command(
        &self,
        archive: &Archive,
        place: &str,
        options: &Options,
    ) -> Result<(), CommandError> {
        match &self.command {
            Command::Run(run) => {
                let keys = run.encrypt_to.keys()?;
                let settings = Settings {
                    keys: keys.as_ref(),
                    key_texts: run.encrypt_to.texts(),
                    interval: run.interval,
                    full_every: run.full_every,
                    keep: run.keep,
                    observer: &Terminal,
                };
                if let Some(keep) = run.keep.filter(|_| !run.force) {
                    doubts::confirm_keep(keep, run.full_every)?;
                }
                Terminal.say(&format!("the archive is {place}"));
                endpoints::choose(archive, options).await?;
                let nodes = Nodes::new(options)?;
                Ok(archive.run(&nodes, settings, stop_requested()).await?)
            }
            Command::Extract(extract) => extract.run(Origin::Archive(archive)).await,
            Command::Forget => forget(options).await,
            Command::Status { .. } => summary::print(archive.status(&Terminal).await?, options.output),
            Command::Verify { key_files, .. } => summary::print(
                archive.verify(&key_files.keys()?, &Terminal).await?,
                options.output,
            ),
            Command::Log(log) => {
                let log = raftkv_archive::Log {
                    prefix: &output::argument_bytes(&log.prefix),
                    times_us: log.since.unwrap_or(0)..=log.until.unwrap_or(u64::MAX),
                    keys: &log.key_files.keys()?,
                };
                if log.times_us.is_empty() {
                    return Err(CommandError::Usage(
                        "--since is later than --until: exchange them",
                    ));
                }
                log::print(archive, &log, options.output).await
            }
        }
    }
}

/// What an extract reads.
enum Origin<'a> {
    Archive(&'a Archive),
    /// The file of a backup or of another extract.
    File(&'a Path),
}

impl Extract {
    async fn run(&self, origin: Origin<'_>) -> Result<(), CommandError> {
        let prefix = self.prefix.as_deref().map(output::argument_bytes);
        let revision = self.revision.map(|revision| Target::Revision(Revision(revision)));
        let encrypt_to = self.encrypt_to.keys()?;
        let request = raftkv_archive::Extract {
            target: self.at.map(Target::Time).or(revision).unwrap_or(Target::Newest),
            prefix: prefix.as_deref(),
            temporary: &self.temporary(),
            keys: &self.key_files.keys()?,
            is_secret: encrypt_to.is_some(),
            keeps_access: self.keep_access,
            observer: &Terminal,
        };
        let open = || Copy::encrypted(Some(&self.file), encrypt_to.as_ref());
        let (point, counts) = match (origin, request.prefix) {
            (Origin::Archive(archive), prefix) => {
                let state = archive.extract(&request).await?;
                let (point, copy) = (state.point().to_string(), open()?);
                match prefix {
                    Some(prefix) => (point, write_export(state.into_keys(), prefix, copy)?),
                    None => (point, write_state(state, copy)?),
                }
            }
            (Origin::File(backup), Some(prefix)) => {
                self.check_for(backup)?;
                let keys = request.read_file(backup)?;
                (
                    format!("revision {}", keys.revision()),
                    write_export(keys, prefix, open()?)?,
                )
            }
            (Origin::File(_), None) => {
                return Err(CommandError::Usage(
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
    fn check_for(&self, backup: &Path) -> Result<(), CommandError> {
        if self.at.is_some() || self.revision.is_some() {
            return Err(CommandError::Usage(
                "a backup file has one state: omit --at and --revision, or use an archive",
            ));
        }
        match (backup.canonicalize(), self.file.canonicalize()) {
            (Ok(backup), Ok(file)) if backup == file => Err(CommandError::Usage(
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

fn write_state(state: State<'_>, mut copy: Copy<'_>) -> Result<Counts, CommandError> {
    let counts = state.write(|bytes| copy.push(bytes))?;
    copy.finish().map(|()| counts)
}

fn write_export(keys: SortedKeys<'_>, prefix: &[u8], mut copy: Copy<'_>) -> Result<Counts, CommandError> {
    let revision = keys.revision();
    copy.push(&export::first_line(revision, prefix))?;
    let counts = keys.export(|kv, remaining| {
        copy.push(&export::line(
            &kv,
            remaining.map_or(Lifetime::Unlimited, Lifetime::Remaining),
        ))
    })?;
    copy.push(&export::last_line(counts.keys, revision))?;
    copy.finish().map(|()| counts)
}

/// Returns whether a command line that could not be parsed is meant as an extract to standard output.
pub(crate) fn is_extract_to_output(line: &[OsString]) -> bool {
    ["archive", "extract", "-"]
        .iter()
        .all(|word| line.iter().any(|typed| typed == word))
}

/// Makes an import of standard output fail.
pub(crate) fn mark_failed_extract() {
    export::mark_failure("archive extract");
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
    Ok(u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_a_zone_or_is_a_duration() {
        for text in [
            "1970-01-01T01:00:01.5+01:00",
            "1970-01-01T00:00:01.500Z",
            "1970-01-01 00:00:01.5Z",
            "1970-01-01 00:00:01.5 UTC",
        ] {
            assert_eq!(parse_time(text), Ok(1_500_000), "{text}");
        }
        let (earlier, later) = (parse_time("2h").expect("valid"), parse_time("1h").expect("valid"));
        assert!(parse_time("1h ago").expect("valid") >= later);
        assert!((3600..3660).contains(&((later - earlier) / 1_000_000)));
        for text in [
            "",
            "5",
            "noon",
            "2026-03-01",
            "2026-03-01T12:00:00",
            "1969-01-01T00:00:00Z",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
