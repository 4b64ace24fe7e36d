//! `kvctl backup`

use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use raftkv_archive::ArchiveError;
use raftkv_protocol::Revision;
use raftkv_protocol::backup_file::{RecordReader, Title};
use raftkv_tls::encryption::{Locked, SecretKeys};

use super::archive::confirm_outside_data;
use super::encryption::EncryptTo;
use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{CommandError, Outcome};
use crate::output::copy::Copy;
use crate::output::progress;

/// Minimum time-out: the server sends the first piece only after it has flushed its memory to disk.
pub(crate) const MIN_TIMEOUT: Duration = Duration::from_secs(120);

/// Write a backup of the whole store to a file, for `raftkv restore`
///
/// The backup contains all keys, revisions, leases and history, including every write that was
/// acknowledged before it began. It is read from the first endpoint that can be reached; that node
/// keeps serving requests meanwhile. It first flushes its memory, so a --timeout below 120 s counts as
/// 120 s. A Cargo build names the program `server` instead of `raftkv`.
///
/// Example: kvctl backup monday.raftkv
#[derive(Args, Debug)]
pub(crate) struct Backup {
    /// File to write; an existing one is replaced once the backup is complete and checked. Use - for standard output
    pub(crate) file: PathBuf,
    /// Take what the node has, also without a majority. The backup can lack acknowledged writes
    #[arg(long)]
    pub(crate) stale: bool,
    /// Also replace a backup of a later state, or write into the data directory of a node
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    encrypt_to: EncryptTo,
}

impl Backup {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let keys = self.encrypt_to.keys()?;
        let is_guarded = !self.force && self.file != Path::new("-");
        if is_guarded {
            confirm_outside_data(&self.file)?;
        }
        let client = options.client_with_time(MIN_TIMEOUT)?;
        let waiting = progress::activity("the server prepares the backup");
        let backup = match self.stale {
            true => client.stale_backup().await?,
            false => current_backup(&client).await?,
        };
        waiting.finish_and_clear();
        // The file is created only when there is data to write.
        let mut copy = Copy::encrypted(Some(&self.file), keys.as_ref())?;
        let copied = copy_pieces(backup, &mut copy).await?;
        if is_guarded && self.file.is_file() && replaces_later_state(&self.file, &copied) {
            let doubt = format!(
                "{} is a backup of a later state than this cluster has, or of another cluster, and would be replaced",
                self.file.display()
            );
            confirm::doubtful_argument(&doubt, "check the endpoints, or choose another file")?;
        }
        copy.finish()?;
        eprintln!("kvctl: a backup of {}", HumanBytes(copied.size_bytes));
        if self.stale {
            eprintln!("kvctl: warning: this backup may be old, because no majority has confirmed it");
        }
        Ok(Outcome::Done)
    }
}

/// Begins a backup, and names the alternative if the wait is caused by a missing leader.
async fn current_backup(
    client: &raftkv_client::Client,
) -> Result<raftkv_client::Backup, raftkv_client::Error> {
    let advice = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        if client.status().await.is_ok_and(|status| status.leader.is_none()) {
            eprintln!(
                "kvctl: waiting for a leader (`kvctl status` says why this node has none); if the majority \
                 is lost, --stale backs up the data of this node, which may lack the latest writes"
            );
        }
        std::future::pending().await
    };
    tokio::select! {
        backup = client.backup() => backup,
        never = advice => never,
    }
}

/// A complete backup.
struct Copied {
    title: Title,
    revision: Revision,
    size_bytes: u64,
}

/// Checks and copies all pieces, each with its length before it.
async fn copy_pieces(mut backup: raftkv_client::Backup, copy: &mut Copy<'_>) -> Result<Copied, CommandError> {
    let bar = progress::bytes();
    let broken = |source| CommandError::BackupBroken { source };
    let (mut title, mut reader) = (None, RecordReader::default());
    while let Some(piece) = backup.next().await.map_err(broken)? {
        match title {
            None => title = Some(Title::decode(&piece).map_err(ArchiveError::Backup)?),
            Some(_) => drop(reader.read(piece.clone()).map_err(ArchiveError::Backup)?),
        }
        let length = u32::try_from(piece.len()).expect("a frame is far below 4 GiB");
        copy.push(&length.to_le_bytes())?;
        copy.push(&piece)?;
        bar.inc(piece.len() as u64);
    }
    bar.finish_and_clear();
    let title = title.filter(|_| reader.is_complete());
    Ok(Copied {
        title: title.ok_or(ArchiveError::Backup("it is truncated"))?,
        revision: reader.revision().map_err(ArchiveError::Backup)?,
        size_bytes: bar.position(),
    })
}

/// Returns whether the file probably has more than the new backup.
///
/// Suppose that a single node loses its disk, and starts as an empty cluster. The nightly backup must not replace the
/// only copy of its data then. The log of a cluster only grows, so a later backup never has a lower index. An
/// encrypted file hides its index, and is kept only from the backup of a cluster that was never written.
fn replaces_later_state(path: &Path, new: &Copied) -> bool {
    let title = || -> io::Result<Title> {
        let file = BufReader::new(File::open(path)?);
        Title::read(&mut SecretKeys::default().unlock(file)?)
    };
    match title() {
        Ok(old) => old.index > new.title.index,
        Err(error) => Locked::of(&error).is_some() && new.revision == Revision(1),
    }
}
