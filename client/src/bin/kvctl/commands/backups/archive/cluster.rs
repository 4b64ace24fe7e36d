//! The requests of an archiver to its cluster.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_client::{Backup, Client, Error};
use raftkv_protocol::archive::{ChangesRequest, Source};
use raftkv_protocol::internal::OwnedPage;

use crate::commands::backups::backup;
use crate::connection::Options;

/// Limit up to which the time-out of a page grows.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(900);

/// The cluster that is archived. No call changes a key.
pub(super) trait Cluster {
    type Backup;

    async fn changes(&self, request: ChangesRequest) -> Result<OwnedPage, Error>;

    /// Asks all nodes. `None`: each has answered that it no longer has the changes.
    async fn changes_of_any(&self, request: ChangesRequest) -> Result<Option<OwnedPage>, Error>;

    async fn begin_backup(&self, source: Source) -> Result<Self::Backup, Error>;

    /// The next piece of a backup; `None` after the last one.
    async fn piece(&self, backup: &mut Self::Backup) -> Result<Option<Bytes>, Error>;

    /// Tells the node that a backup is still needed.
    async fn keep_open(&self, backup: &Self::Backup);

    /// Ends a backup whose rows were read.
    async fn end_backup(&self, backup: Self::Backup);

    /// Tells the members the newest time that can be restored.
    async fn report(&self, source: Source, time_us: u64);
}

/// A cluster at the endpoints of the command line.
#[derive(Debug)]
pub(super) struct Nodes {
    client: Client,
    /// A client with a long time-out, and with connections of its own.
    patient: Client,
    timeout: Duration,
    /// Duration of the last request for a page of changes.
    took: Cell<Duration>,
}

impl Nodes {
    pub(super) fn new(options: &Options) -> Result<Nodes, Error> {
        Ok(Nodes {
            client: options.lasting_client()?,
            patient: options.client_with_time(backup::LEAST_TIMEOUT)?,
            timeout: options.timeout,
            took: Cell::default(),
        })
    }

    /// Reads a page of changes. A page that is too large for the link would otherwise time out in every attempt.
    async fn page<T>(&self, read: impl AsyncFnOnce(&Client) -> Result<T, Error>) -> Result<T, Error> {
        let client = match longer_timeout(self.timeout, self.took.get()) {
            Some(timeout) => &self.patient.with_timeout(timeout),
            None => &self.client,
        };
        let begun = Instant::now();
        let page = read(client).await;
        self.took.set(match page {
            // The wait for a leader says nothing about the link.
            Err(Error::NoLeader(_)) => begun.elapsed().min(self.timeout),
            _ => begun.elapsed(),
        });
        page
    }
}

/// The time-out of the next page after a slow one. It grows, because the answers to expired attempts still use the link.
fn longer_timeout(usual: Duration, took: Duration) -> Option<Duration> {
    (took >= usual / 2).then(|| {
        (took * 3)
            .clamp(backup::LEAST_TIMEOUT, LONGEST_TIMEOUT)
            .max(usual)
    })
}

impl Cluster for Nodes {
    type Backup = Backup;

    async fn changes(&self, request: ChangesRequest) -> Result<OwnedPage, Error> {
        self.page(async |client| client.archive_changes(request).await)
            .await
    }

    async fn changes_of_any(&self, request: ChangesRequest) -> Result<Option<OwnedPage>, Error> {
        self.page(async |client| client.archive_changes_of_any(request).await)
            .await
    }

    async fn begin_backup(&self, source: Source) -> Result<Backup, Error> {
        self.patient.archive_backup(source).await
    }

    async fn piece(&self, backup: &mut Backup) -> Result<Option<Bytes>, Error> {
        backup.next().await
    }

    async fn keep_open(&self, backup: &Backup) {
        // The request for the next piece reports a lasting failure.
        let _ = backup.keep_open().await;
    }

    async fn end_backup(&self, backup: Backup) {
        // After a failure the node closes the backup when it has been idle.
        let _ = backup.skip_history().await;
    }

    async fn report(&self, source: Source, time_us: u64) {
        // The node passes it on. If it is lost, the next one follows soon.
        let _ = self.client.archive_report(source, time_us).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_out_of_a_page_grows_with_each_failure_up_to_its_limit() {
        let after = |usual, took| {
            longer_timeout(Duration::from_secs(usual), Duration::from_secs(took)).map(|next| next.as_secs())
        };
        let next = [2, 5, 120, 360, 900].map(|took| after(5, took));
        assert_eq!(next, [None, Some(120), Some(360), Some(900), Some(900)]);
        assert_eq!(after(2000, 2000), Some(2000));
    }
}
