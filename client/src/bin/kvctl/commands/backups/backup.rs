//! `kvctl backup`

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;

use super::encryption::EncryptTo;
use crate::connection::Options;
use crate::outcome::{Outcome, Trouble};
use crate::output::copy::Copy;
use crate::output::progress;

/// Minimum time-out: the server sends the first piece only after it has flushed its memory to disk.
pub(crate) const LEAST_TIMEOUT: Duration = Duration::from_secs(120);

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
    /// File to write; an existing one is replaced once the backup is complete. Use - for standard output
    pub(crate) file: PathBuf,
    /// Take what the node has, also without a majority. The backup can lack acknowledged writes
    #[arg(long)]
    pub(crate) stale: bool,
    #[command(flatten)]
    encrypt_to: EncryptTo,
}

impl Backup {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        let keys = self.encrypt_to.keys()?;
        let client = options.client_with_time(LEAST_TIMEOUT)?;
        let waiting = progress::activity("the server prepares the backup");
        let backup = match self.stale {
            true => client.stale_backup().await?,
            false => current_backup(&client).await?,
        };
        waiting.finish_and_clear();
        // The file is created only when there is data to write.
        let mut copy = Copy::encrypted(Some(&self.file), keys.as_ref())?;
        let size_bytes = copy_pieces(backup, &mut copy).await?;
        copy.finish()?;
        eprintln!("kvctl: a backup of {}", HumanBytes(size_bytes));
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

/// Copies all pieces, each with its length before it, and returns their size in bytes.
async fn copy_pieces(mut backup: raftkv_client::Backup, copy: &mut Copy<'_>) -> Result<u64, Trouble> {
    let bar = progress::bytes();
    let broken = |source| Trouble::BackupBroken { source };
    while let Some(piece) = backup.next().await.map_err(broken)? {
        let length = u32::try_from(piece.len()).expect("a frame is far below 4 GiB");
        copy.push(&length.to_le_bytes())?;
        copy.push(&piece)?;
        bar.inc(piece.len() as u64);
    }
    bar.finish_and_clear();
    Ok(bar.position())
}
