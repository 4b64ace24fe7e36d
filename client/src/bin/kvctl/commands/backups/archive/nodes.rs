//! The requests of an archiver, sent with the client library.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_archive::{Cluster, ClusterError};
use raftkv_client::{Backup, Client, Error};
use raftkv_protocol::OwnedPage;
use raftkv_protocol::archive::{ChangesRequest, Source};

use crate::commands::backups::backup;
use crate::connection::Options;

/// Limit up to which the time-out of a page grows.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(900);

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
            patient: options.client_with_time(backup::MIN_TIMEOUT)?,
            timeout: options.timeout,
            took: Cell::default(),
        })
    }

    /// Reads a page of changes. A page that is too large for the link would otherwise time out in every attempt.
    async fn page<T>(&self, read: impl AsyncFnOnce(&Client) -> Result<T, Error>) -> Result<T, ClusterError> {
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
        page.map_err(for_archive)
    }
}

/// The time-out of the next page after a slow one. It grows, because the answers to expired attempts still use the link.
fn longer_timeout(usual: Duration, took: Duration) -> Option<Duration> {
    (took >= usual / 2).then(|| (took * 3).clamp(backup::MIN_TIMEOUT, LONGEST_TIMEOUT).max(usual))
}

fn for_archive(error: Error) -> ClusterError {
    match error {
        Error::Rejected(failure) => ClusterError::Refused(failure),
        other => ClusterError::Unanswered(Box::new(other)),
    }
}

impl Cluster for Nodes {
    type Backup = Backup;

    async fn changes(&self, request: ChangesRequest) -> Result<OwnedPage, ClusterError> {
        self.page(async |client| client.archive_changes(request).await)
            .await
    }

    async fn changes_of_any(&self, request: ChangesRequest) -> Result<Option<OwnedPage>, ClusterError> {
        self.page(async |client| client.archive_changes_of_any(request).await)
            .await
    }

    async fn begin_backup(&self, source: Source) -> Result<Backup, ClusterError> {
        self.patient.archive_backup(source).await.map_err(for_archive)
    }

    async fn piece(&self, backup: &mut Backup) -> Result<Option<Bytes>, ClusterError> {
        backup.next().await.map_err(for_archive)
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
