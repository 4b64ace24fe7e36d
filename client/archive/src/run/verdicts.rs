//! The steps of an archiver that cannot be undone. Each first tests its reason again, because an error can pass (R122).

use std::time::Duration;

use raftkv_protocol::OwnedPage;
use raftkv_protocol::archive::ChangesRequest;
use tokio::time::{Instant, sleep, timeout};

use super::{Archiver, LONGEST_PAUSE};
use crate::catalog::{Catalog, Problems, recorded_setbacks};
use crate::clock::Setback;
use crate::cluster::Cluster;
use crate::error::ArchiveError;
use crate::files::read_header;
use crate::format::{Folder, Header};
use crate::storage::Storage;

/// Duration of the tests, in pauses: 90 s with the default interval. A changed permission of a bucket can take a
/// minute, and a live archiver writes several segments in that time.
const PAUSES: u32 = 45;
/// Limit of the search for changes at other nodes. A node with a full disk lets each request wait until its time-out,
/// which grows to many minutes, and meanwhile nothing is archived.
const LONGEST_SEARCH: Duration = Duration::from_secs(if cfg!(test) { 5 } else { 90 });

/// The newest files of an archive.
pub(super) struct End {
    pub(super) catalog: Catalog,
    /// The header of the newest segment; `None` if that is unusable, or there is none.
    pub(super) last: Option<Header>,
}

impl End {
    fn is_unusable(&self) -> bool {
        self.last.is_none() && self.catalog.newest > 0
    }
}

impl<S: Storage, C: Cluster> Archiver<'_, S, C> {
    /// Repeats a test while its result is bad, for a limited time. Returns the last result.
    async fn retested<T>(&self, test: impl AsyncFn() -> T, is_bad: impl Fn(&T) -> bool) -> T {
        let pause = self.settings.interval.min(LONGEST_PAUSE);
        let until = Instant::now() + pause * PAUSES;
        loop {
            let is_last = Instant::now() >= until;
            let result = test().await;
            if is_last || !is_bad(&result) {
                return result;
            }
            sleep(pause).await;
        }
    }

    /// The changes that one node no longer has; `None` if no other node has them, or answers in time.
    pub(super) async fn changes_elsewhere(&self, request: ChangesRequest) -> Option<OwnedPage> {
        let ask = async || self.cluster.changes_of_any(request).await;
        let answers = self.retested(ask, Result::is_err);
        timeout(LONGEST_SEARCH, answers).await.ok()?.ok().flatten()
    }

    /// The setbacks of the clock, on which the deletion of old files depends.
    pub(super) async fn setbacks(&self) -> Result<Vec<Setback>, ArchiveError> {
        let read = async || {
            let mut problems = Problems::default();
            let setbacks = recorded_setbacks(self.storage, &mut problems).await;
            (setbacks, problems)
        };
        self.retested(read, |(_, problems)| !problems.0.is_empty())
            .await
            .0
    }

    pub(super) async fn end(&self) -> Result<End, ArchiveError> {
        let mut catalog = self.newest_files(Problems::default()).await?;
        let last = match catalog.segments.last() {
            Some(file) if file.number == catalog.newest => {
                catalog.problems.note(read_header(self.storage, *file).await)?
            }
            _ => None,
        };
        Ok(End { catalog, last })
    }

    /// Avoids a gap after unusable segments at the end: waits for them, and then has them written again.
    pub(super) async fn usable_end(&self, first: End) -> Result<End, ArchiveError> {
        if !first.is_unusable() {
            return Ok(first);
        }
        let name = Folder::Changes.file(first.catalog.newest);
        self.say(&format!(
            "{name} is unusable; the archiver tests it again before it continues"
        ));
        let is_unusable = |end: &Result<End, ArchiveError>| end.as_ref().is_ok_and(End::is_unusable);
        let end = self.retested(async || self.end().await, is_unusable).await?;
        // New files are those of a live archiver.
        let is_silent = end.catalog.newest == first.catalog.newest;
        match end.is_unusable() && is_silent && self.delete_unusable(&end.catalog).await? {
            true => self.end().await,
            false => Ok(end),
        }
    }

    /// Deletes the segments after the last readable one, if the cluster still has their changes.
    async fn delete_unusable(&self, catalog: &Catalog) -> Result<bool, ArchiveError> {
        // A full backup needs the tables in its own first segment.
        let files = catalog.segments_from(catalog.backups.last().map_or(0, |backup| backup.number));
        if files.last().is_none_or(|file| file.number < catalog.newest) {
            return Ok(false);
        }
        let mut unusable = Vec::new();
        for file in files.iter().rev() {
            let Some(last) = Problems::default().note(read_header(self.storage, *file).await)? else {
                unusable.push(file.number);
                continue;
            };
            let request = ChangesRequest {
                after: Some((last.source, last.through)),
                known: None,
            };
            if last.source != self.source || self.changes_elsewhere(request).await.is_none() {
                return Ok(false);
            }
            let name = Folder::Changes.file(last.number);
            let deleted = self.storage.delete(Folder::Changes, unusable).await;
            self.say(&match &deleted {
                Ok(()) => format!("the files after {name} stay unusable, so they are written again"),
                Err(error) => format!("cannot delete the unusable files after {name}: {error}"),
            });
            return Ok(deleted.is_ok());
        }
        Ok(false)
    }
}
