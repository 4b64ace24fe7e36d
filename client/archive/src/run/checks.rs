//! The regular check that the files of the newest restorable point still exist, and can be read.
//!
//! A check costs the same in an archive of any size. It lists the full backup and one window of its segments, and
//! reads `archive.json`, the trailer of the backup and a few segments. The segments take turns. After a loss the
//! archiver reports the point that is left, and takes a full backup.

use std::io::ErrorKind;
use std::ops::Range;
use std::time::Duration;

use raftkv_tls::encryption::SecretKeys;
use tokio::time::sleep;

use super::{Archiver, HEARTBEAT_INTERVALS};
use crate::catalog::{Catalog, Problems, listed};
use crate::cluster::Cluster;
use crate::error::{ArchiveError, damage_in, failed, lock_in};
use crate::files::{Segments, read_identity, read_trailer};
use crate::format::{Folder, Identity, Name, TRAILER_BYTES, Trailer};
use crate::plan::{Scope, Target, first_missing, window};
use crate::storage::{Listed, PART_BYTES, Storage};

/// Longest time between two checks.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of segments that one check reads. About ten are written between two checks.
const SEGMENTS_PER_CHECK: usize = 32;

/// The position of the checks.
#[derive(Debug, Default)]
struct Turn {
    /// The first segment of the next listing.
    to_list: u64,
    /// The next segment to read.
    to_read: u64,
    /// True if the last reads have found an unusable file.
    has_met_damage: bool,
}

impl<S: Storage, C: Cluster> Archiver<'_, S, C> {
    /// Checks the archive until a failure ends this writer.
    pub(super) async fn check_files(&self) -> ArchiveError {
        let mut turn = Turn::default();
        loop {
            sleep((self.settings.interval * HEARTBEAT_INTERVALS).min(LONGEST_PAUSE)).await;
            match self.check(&mut turn).await {
                Err(error) if error.ends_writer() => return error,
                Err(error) if self.is_checked.replace(false) => {
                    self.say(&format!("{error}; the lag grows until the files can be checked"));
                }
                Ok(()) if !self.is_checked.replace(true) => self.say("the files can be checked again"),
                Ok(()) | Err(_) => {}
            }
        }
    }

    async fn check(&self, turn: &mut Turn) -> Result<(), ArchiveError> {
        let Some(last) = self.last_number() else {
            return Ok(());
        };
        self.storage
            .prepare()
            .await
            .map_err(failed("create", "the folders"))?;
        if let Some(backup) = self.backup.get() {
            let numbers = window(backup.number..last + 1, turn.to_list);
            let lost = match self.has_backup(&backup).await? {
                true => self.missing_segment(numbers.clone()).await?,
                false => Some(Folder::Full.file(backup.number)),
            };
            match lost {
                Some(name) => self.note_loss(name, Problems::default(), backup, last).await?,
                None => self.check_contents(backup, last, turn).await?,
            }
            // A round ends at the last segment. Otherwise the new ones would keep it from beginning again.
            turn.to_list = if numbers.end > last { 0 } else { numbers.end };
        }
        self.check_identity().await
    }

    /// Treats an unusable file as lost. If the next check finds one again, a further backup would not help either.
    async fn check_contents(&self, backup: Trailer, last: u64, turn: &mut Turn) -> Result<(), ArchiveError> {
        let read = self.read_some(&backup, last, &mut turn.to_read).await;
        let Some((name, reason)) = damage_in(&read).filter(|_| !turn.has_met_damage) else {
            turn.has_met_damage &= read.is_err();
            return read;
        };
        self.say(&format!("{name} is unusable: {reason}"));
        let problems = Problems([(name, reason)].into());
        self.note_loss(name, problems, backup, last).await?;
        turn.has_met_damage = true;
        Ok(())
    }

    /// Reads the trailer of a backup, and a few of its segments from `next` on.
    async fn read_some(&self, backup: &Trailer, last: u64, next: &mut u64) -> Result<(), ArchiveError> {
        let (number, size_bytes) = (backup.number, backup.size_bytes + TRAILER_BYTES);
        read_trailer(self.storage, Listed { number, size_bytes }).await?;
        let files = listed(self.storage, Folder::Changes, window(number..last + 1, *next)).await?;
        // The checksums of an encrypted segment need no key.
        let keys = SecretKeys::default();
        let mut segments = Segments::new(self.storage, &files[..files.len().min(SEGMENTS_PER_CHECK)], &keys);
        for file in &files {
            match segments.next().await {
                Some(read) if lock_in(&read).is_none() => drop(read?),
                Some(_) => {}
                None => break,
            }
            *next = if file.number < last { file.number + 1 } else { 0 };
            if segments.read_bytes >= PART_BYTES as u64 {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn last_number(&self) -> Option<u64> {
        self.written.borrow().map(|last| last.number)
    }

    async fn has_backup(&self, backup: &Trailer) -> Result<bool, ArchiveError> {
        let files = listed(self.storage, Folder::Full, backup.number..backup.number + 1).await?;
        let size_bytes = backup.size_bytes + TRAILER_BYTES;
        Ok(files.iter().any(|file| file.size_bytes == size_bytes))
    }

    /// The first of these segments that does not exist.
    pub(super) async fn missing_segment(&self, numbers: Range<u64>) -> Result<Option<Name>, ArchiveError> {
        let files = listed(self.storage, Folder::Changes, numbers.clone()).await?;
        let number = first_missing(numbers, files.iter().map(|file| file.number));
        Ok(number.map(|number| Folder::Changes.file(number)))
    }

    /// Continues with the files that are left. `backup` and the segments through `last` had existed.
    pub(super) async fn note_loss(
        &self,
        name: Name,
        known: Problems,
        backup: Trailer,
        last: u64,
    ) -> Result<(), ArchiveError> {
        let catalog = self.newest_files(known).await?;
        // One segment can be on its way.
        if self.last_number().is_some_and(|last| catalog.newest > last + 1) {
            return Err(ArchiveError::OtherWriter);
        }
        // A new backup can have replaced this one meanwhile.
        if self.backup.get() != Some(backup) {
            return Ok(());
        }
        self.rely_on(&catalog, last);
        let result = match (self.backup.get(), catalog.chains.last()) {
            // The first listing was wrong.
            (Some(found), _) if found.number == backup.number => return Ok(()),
            (Some(other), _) => format!(
                "{} still leads to the newest state",
                Folder::Full.file(other.number)
            ),
            (None, Some(chain)) => format!(
                "nothing after {} can be restored until a new full backup",
                chain.end()
            ),
            (None, None) => "nothing can be restored until a new full backup".to_owned(),
        };
        self.say(&format!("the archive has lost {name}: {result}"));
        // This wakes the activity that takes the backups.
        self.written.send_modify(|_| {});
        Ok(())
    }

    /// Reads enough of the catalog to find the newest restorable point.
    pub(super) async fn newest_files(&self, known: Problems) -> Result<Catalog, ArchiveError> {
        let catalog = Catalog::read(self.storage, Scope::From(Target::Newest), known.clone()).await?;
        match catalog.chains.is_empty() && catalog.backups.len() > 1 {
            true => Catalog::read(self.storage, Scope::All, known).await,
            false => Ok(catalog),
        }
    }

    /// Takes the restorable time from a catalog, and the backup that leads to the segment `last`.
    pub(super) fn rely_on(&self, catalog: &Catalog, last: u64) {
        let chain = catalog.choose(Target::Newest).ok();
        let chain = chain.filter(|chain| chain.last.number >= last);
        self.backup.set(chain.map(|chain| chain.backup));
        let newest = catalog.chains.last();
        self.restorable_us
            .set(newest.map_or(0, |chain| chain.end().time_us));
    }

    async fn check_identity(&self) -> Result<(), ArchiveError> {
        match Problems::default().note(read_identity(self.storage).await)? {
            Some(Some(archived)) => self.adopt(archived).await,
            // A damaged file does not prevent a restore.
            None => Ok(()),
            Some(None) => {
                self.say(&format!(
                    "the archive has lost {}: it is written again",
                    Name::Identity
                ));
                match self
                    .storage
                    .create(Name::Identity, Identity::encode(self.own_claim()))
                    .await
                {
                    // The next check reads it.
                    Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
                    created => created.map_err(failed("write", Name::Identity)),
                }
            }
        }
    }
}
