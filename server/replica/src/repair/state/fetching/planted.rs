//! Wrong logic of the planted bugs in the fetch of a state.

use raftkv_protocol::BackupRequest;
use raftkv_protocol::archive::ArchiveRequest;

/// Asks for a backup of any age.
pub(super) fn begin_stale() -> BackupRequest {
    BackupRequest::Archive(ArchiveRequest::BeginStale)
}
