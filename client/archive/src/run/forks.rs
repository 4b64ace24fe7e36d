//! Notices a cluster that has started from older copies, and has since reached the archive's revision again (R109).
//!
//! Its changes do not continue the archived ones. An archiver cannot read encrypted segments, so it compares times. The
//! other history has made the last archived revision after the archive had it. If an operator has put the newer
//! directories back, it has made the next revision while the archive saw none.
//!
//! That is no proof. The archiver can miss the other history if clocks were changed, if no reachable node still has the history
//! of the last archived revision, or if the newer directories come back within 5 s or end exactly at that revision. A wrong clock
//! in an idle cluster can cause a false warning, with a gap.

use raftkv_protocol::Revision;
use raftkv_protocol::archive::{ChangeCursor, ChangePage, ChangesRequest, Digests};

use super::Archiver;
use crate::clock::{ROUGH_TOLERANCE_US, Setback, jumps};
use crate::cluster::Cluster;
use crate::error::ArchiveError;
use crate::plan::Point;
use crate::storage::Storage;

/// Time by which a stalled disk can delay a change after its stamp, in microseconds. The leader then hands over.
const LONGEST_COMMIT_US: u64 = 5_000_000;

impl<S: Storage, C: Cluster> Archiver<'_, S, C> {
    /// Returns whether the cluster has another change at the end of the archive, which the page `next` follows. `known`
    /// keeps the tables out of its answer. `is_from_elsewhere`: the node that is asked first lacked that page.
    pub(super) async fn was_rewritten(
        &self,
        end: Point,
        next: &ChangePage,
        is_from_elsewhere: bool,
        known: Option<Digests>,
    ) -> Result<bool, ArchiveError> {
        let before = ChangeCursor::after(Revision(end.revision.0.saturating_sub(1)));
        let after = Some((self.source, before));
        let request = ChangesRequest { after, known };
        let answer = match self.changes(request).await? {
            None if is_from_elsewhere => self.changes_elsewhere(request).await,
            // The last change of an idle cluster can be older than all history. A wait for a node that is down would
            // then delay the archive after each failover.
            None => self.cluster.changes_of_any(request).await.unwrap_or_default(),
            answer => answer,
        };
        let changes = answer.map_or_else(Vec::new, |answer| answer.page.changes);
        let Some(change) = changes.first().filter(|change| change.revision == end.revision) else {
            return Ok(false);
        };
        let was_unseen = next.changes.first().is_some_and(|next| {
            end.time_us.saturating_sub(next.moment.time_us) > LONGEST_COMMIT_US
                && !jumps(change.moment, next.moment)
        });
        let time_us = change.moment.time_us;
        let explains = |setback: &Setback| setback.0.revision >= end.revision && setback.follows(time_us);
        let is_later = time_us.saturating_sub(end.time_us) > ROUGH_TOLERANCE_US;
        Ok(was_unseen || is_later && !self.setbacks().await?.iter().any(explains))
    }
}
