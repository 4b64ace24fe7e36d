//! The requests of an archiver to its cluster.

use bytes::Bytes;
use raftkv_protocol::archive::{ChangesRequest, Source};
use raftkv_protocol::{Failure, OwnedPage};
use thiserror::Error;

/// Failure of a request to the cluster.
#[derive(Debug, Error)]
pub enum ClusterError {
    /// The request was refused, and would be again.
    #[error("{}", .0.message)]
    Refused(Failure),
    /// No node has served the request. The cause is an error of the [`Cluster`].
    #[error(transparent)]
    Unanswered(Box<dyn std::error::Error + Send + Sync>),
}

/// The cluster that is archived. No call changes a key.
#[expect(
    async_fn_in_trait,
    reason = "an archiver runs in one task, so no future needs to be `Send`"
)]
pub trait Cluster {
    /// A backup that a node holds for the archiver.
    type Backup;

    /// Reads a page of changes from one node.
    async fn changes(&self, request: ChangesRequest) -> Result<OwnedPage, ClusterError>;

    /// Asks all nodes. `None`: each has answered that it no longer has the changes.
    async fn changes_of_any(&self, request: ChangesRequest) -> Result<Option<OwnedPage>, ClusterError>;

    /// Starts a backup of this history.
    async fn begin_backup(&self, source: Source) -> Result<Self::Backup, ClusterError>;

    /// The next piece of a backup; `None` after the last one.
    async fn piece(&self, backup: &mut Self::Backup) -> Result<Option<Bytes>, ClusterError>;

    /// Tells the node that a backup is still needed.
    async fn keep_open(&self, backup: &Self::Backup);

    /// Ends a backup whose rows were read.
    async fn end_backup(&self, backup: Self::Backup);

    /// Tells the members the newest time that can be restored.
    async fn report(&self, source: Source, time_us: u64);
}
