//! The space of an archive. Freeing it never depends on a write, because no write succeeds on a full volume.

use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use raftkv_cli::counted;
use raftkv_protocol::archive::ChangesRequest;
use tokio::time::sleep;

use super::{Archiver, Settings, microseconds};
use crate::catalog::{Catalog, Problems, expire};
use crate::cluster::Cluster;
use crate::error::ArchiveError;
use crate::format::Folder;
use crate::storage::Storage;

/// Longest time between two searches for old files.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);
/// Time for which the inodes should last if no file expires.
const YEAR: Duration = Duration::from_secs(365 * 86_400);

impl<S: Storage, C: Cluster> Archiver<'_, S, C> {
    pub(super) async fn keep_expiring(&self) -> Infallible {
        loop {
            self.delete_old_files().await;
            sleep(EXPIRY_INTERVAL.min(self.settings.full_every)).await;
        }
    }

    pub(super) async fn delete_old_files(&self) {
        let Some(keep) = self.settings.keep else { return };
        let mut problems = Problems::default();
        match self.expire_after(keep, &mut problems).await {
            Ok(0) => {}
            Ok(count) => self.say(&format!(
                "deleted {} that no kept time needs",
                counted(count, "file")
            )),
            Err(error) => self.say(&format!("old files remain for now: {error}")),
        }
        for (name, reason) in &problems.0 {
            self.say(&format!(
                "{name} is unusable, so an older full backup stays: {reason}"
            ));
        }
        // The regular check reads only the end of the newest backup, and would not replace it.
        if let Some(backup) = self.backup.get()
            && let name = Folder::Full.file(backup.number)
            && problems.0.contains_key(&name)
            && let last = self.last_number().unwrap_or(backup.number)
            && let Err(error) = self.note_loss(name, problems, backup, last).await
        {
            self.warn(&error);
        }
    }

    /// Asks the cluster for the time, so nothing expires while it is down.
    async fn expire_after(&self, keep: Duration, problems: &mut Problems) -> Result<usize, ArchiveError> {
        let page = self.cluster.changes(ChangesRequest::default()).await?.page;
        let Some(present) = page.present.filter(|_| page.source == self.source) else {
            return Ok(0);
        };
        // Both clocks must have passed the time, because one can be far ahead.
        let leader_us = present.moment.time_us;
        let local_us = microseconds(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        let keep_from_us = leader_us.min(local_us).saturating_sub(microseconds(keep));
        let times_us = (keep_from_us, leader_us.max(local_us));
        expire(self.storage, &self.setbacks().await?, times_us, problems).await
    }

    /// Removes the files that earlier archivers have not finished. A live one would have to repeat its write.
    pub(super) async fn tidy(&self) {
        if let Err(error) = self.storage.tidy().await {
            self.say(&format!(
                "cannot remove the unfinished files of the archive: {error}"
            ));
        }
    }

    /// Warns if a cluster that is written to all the time would use up the inodes of the volume.
    pub(super) async fn check_inodes(&self, catalog: &Catalog) {
        let Some(free) = self.storage.free_inodes().await else {
            return;
        };
        let own = catalog
            .backups
            .first()
            .map_or(0, |first| catalog.newest - first.number);
        let (available, needed) = (free.saturating_add(own), needed_files(&self.settings));
        if available < needed {
            let (period, remedy) = match self.settings.keep {
                Some(_) => ("", "a shorter --keep"),
                None => (" within a year", "--keep"),
            };
            self.say(&format!(
                "warning: the archive can need {needed} files{period}, but its volume has inodes for only {available}: \
                 use {remedy}, a longer --interval, or a volume with more inodes"
            ));
        }
    }
}

/// The number of files if each interval has a change. The oldest kept time needs the full backup before it.
fn needed_files(settings: &Settings<'_>) -> u64 {
    let period = settings
        .keep
        .map_or(YEAR, |keep| keep.saturating_add(settings.full_every));
    let count = |every| microseconds(period).div_ceil(microseconds(every).max(1));
    count(settings.interval).saturating_add(count(settings.full_every))
}
