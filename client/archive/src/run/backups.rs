//! The full backups of an archiver. Changes are copied meanwhile.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join;
use indicatif::HumanBytes;
use raftkv_protocol::Revision;
use raftkv_protocol::backup_file::{RecordReader, Title};
use raftkv_tls::encryption::PublicKeys;
use tokio::time::sleep;

use super::{Archiver, microseconds};
use crate::cluster::Cluster;
use crate::error::{ArchiveError, failed};
use crate::format::{self, Folder, Header, Name, Trailer};
use crate::key_sets;
use crate::observer::Work;
use crate::sealing::Place;
use crate::storage::{PART_BYTES, Storage, Upload};

/// Longest pause after a failed backup. Each attempt makes a node flush its memory.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// Time between two requests for a backup while a part is uploaded. A node closes a backup after 60 s without one.
const KEEP_OPEN_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 20_000 });

impl<S: Storage, C: Cluster> Archiver<'_, S, C> {
    pub(super) async fn take_backups(&self) -> Infallible {
        let mut written = self.written.subscribe();
        let (mut pause, mut is_first) = (self.settings.interval, true);
        loop {
            written.changed().await.expect("the archiver owns the sender");
            let Some(last) = *written.borrow_and_update() else {
                continue;
            };
            let every_us = microseconds(self.settings.full_every);
            let is_recent = |backup: Trailer| {
                // After a change of the keys, the new ones alone must restore the newest state.
                (backup.span, backup.seal) == (last.span, last.seal)
                    && backup.time_us.abs_diff(last.time_us) < every_us
            };
            if std::mem::take(&mut is_first) || !self.backup.get().is_some_and(is_recent) {
                self.list_keys().await;
            }
            if !self.backup.get().is_some_and(is_recent) {
                match self.take_backup().await {
                    Ok(()) => pause = self.settings.interval,
                    Err(error) => {
                        self.say(&format!(
                            "the full backup has failed: {error}; the next attempt is in {pause:?}"
                        ));
                        sleep(pause).await;
                        pause = (pause * 2).min(LONGEST_PAUSE);
                        written.mark_changed();
                    }
                }
            }
        }
    }

    /// No restore needs the list, so a failure waits for the next full backup.
    async fn list_keys(&self) {
        let Some(id) = self.settings.keys.map(PublicKeys::id) else {
            return;
        };
        if let Err(error) = key_sets::write(self.storage, id, self.settings.key_texts).await {
            self.say(&failed("write", Name::Keys(id))(error).to_string());
        }
    }

    async fn take_backup(&self) -> Result<(), ArchiveError> {
        let first = self.demand(true).await;
        let name = Folder::Full.file(first.number);
        let mut upload = self.storage.upload(name).await.map_err(failed("write", name))?;
        match self.write_backup(&first, &mut upload).await {
            Ok(backup) => {
                self.backup.set(Some(backup));
                let (revision, size) = (backup.revision, HumanBytes(backup.size_bytes));
                self.say(&format!(
                    "the full backup of revision {revision} is complete, with {size}"
                ));
                Ok(())
            }
            Err(error) => {
                upload.abort().await;
                Err(error)
            }
        }
    }

    /// Writes the backup that follows the segment `first`. It becomes visible when the segments have reached it.
    async fn write_backup(&self, first: &Header, upload: &mut S::Upload) -> Result<Trailer, ArchiveError> {
        let backup = self.cluster.begin_backup(self.source).await?;
        let mut file = Parts {
            name: Folder::Full.file(first.number),
            upload,
            buffer: format::backup_start(first.seal.is_some()),
            sent_bytes: 0,
        };
        let (revision, reached) = try_join(
            self.copy_rows(backup, first, &mut file),
            self.demand(false).map(Ok),
        )
        .await?;
        if reached.span != first.span
            || !(first.through.revision..=reached.through.revision).contains(&revision)
        {
            return Err(ArchiveError::Backup("the archived changes do not reach it"));
        }
        // Readers take the time of a backup as a bound for that of its first segment.
        if reached.time_us < first.time_us {
            return Err(ArchiveError::Backup("the leader's clock went back at its start"));
        }
        let mut trailer = Trailer {
            source: self.source,
            number: first.number,
            span: first.span,
            revision,
            time_us: reached.time_us,
            size_bytes: file.size_bytes(),
            seal: first.seal,
        };
        trailer.put(&mut file.buffer, self.settings.keys);
        file.send_from(1).await?;
        let needed = first.number..self.last_number().unwrap_or(reached.number) + 1;
        if let Some(name) = self
            .persist(async || self.missing_segment(needed.clone()).await)
            .await?
        {
            return Err(ArchiveError::Lost(name));
        }
        file.upload.complete().await.map_err(failed("write", file.name))?;
        Ok(trailer)
    }

    /// Copies the records of a backup, and returns their revision.
    async fn copy_rows(
        &self,
        mut backup: C::Backup,
        first: &Header,
        file: &mut Parts<'_, S::Upload>,
    ) -> Result<Revision, ArchiveError> {
        let bar = self.settings.observer.progress(Work::Bytes);
        let next = async |backup: &mut C::Backup| {
            let piece = self.cluster.piece(backup).await?;
            piece.ok_or(ArchiveError::Backup(format::TRUNCATED))
        };
        Title::decode(&next(&mut backup).await?).map_err(ArchiveError::Backup)?;
        let mut reader = RecordReader::default();
        while reader.has_more_rows() {
            let part = next(&mut backup).await?;
            bar.inc(part.len() as u64);
            let records = reader.read(part).map_err(ArchiveError::Backup)?;
            if !records.is_empty() {
                let place = Place::Records(first.seal, first.number, file.size_bytes());
                format::put_records(&mut file.buffer, &records, (place, self.settings.keys));
            }
            tokio::select! {
                sent = file.send_from(PART_BYTES) => sent?,
                never = self.keep_open(&backup) => match never {},
            }
        }
        bar.finish_and_clear();
        self.cluster.end_backup(backup).await;
        reader.revision().map_err(ArchiveError::Backup)
    }

    async fn keep_open(&self, backup: &C::Backup) -> Infallible {
        loop {
            sleep(KEEP_OPEN_INTERVAL).await;
            self.cluster.keep_open(backup).await;
        }
    }
}

/// A file that is uploaded in parts of equal size, which some servers require.
struct Parts<'a, U> {
    name: Name,
    upload: &'a mut U,
    buffer: Vec<u8>,
    sent_bytes: u64,
}

impl<U: Upload> Parts<'_, U> {
    fn size_bytes(&self) -> u64 {
        self.sent_bytes + self.buffer.len() as u64
    }

    /// Uploads parts while the buffer has at least this many bytes.
    async fn send_from(&mut self, min_bytes: usize) -> Result<(), ArchiveError> {
        while self.buffer.len() >= min_bytes {
            let rest = self.buffer.split_off(self.buffer.len().min(PART_BYTES));
            let part = std::mem::replace(&mut self.buffer, rest);
            self.sent_bytes += part.len() as u64;
            self.upload
                .push(part.into())
                .await
                .map_err(failed("write", self.name))?;
        }
        Ok(())
    }
}
