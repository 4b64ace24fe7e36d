//! One page of the changes of all keys, for an archive.
//!
//! The page reads only events. It leaves the lineage of blind puts to the archive, which has the previous record.
//! So it needs no lookups, and can include trimmed events as long as their files have the values.

use std::ops::Bound;

use bytes::Bytes;
use raftkv_log::disk::DiskFile;
use raftkv_protocol::archive::{
    ArchivedChange, ArchivedPut, ChangeCursor, ChangePage, Digests, Moment, Present, Source,
};
use raftkv_protocol::{ClusterVersion, OwnedPage, Revision};
use raftkv_raft::simulation::{buggify, mutant};
use xxhash_rust::xxh3::Xxh3;

use crate::history::{Event, HistoryError, HistoryView};
use crate::records::wall_clock::WallClock;
use crate::tables::auth::AuthState;
use crate::tables::leases::{LeaseMap, page_of};

/// Size of the changes at which a page ends, in bytes. Lower in tests, which have few changes.
const PAGE_BYTES: usize = if cfg!(test) { 500 } else { 2 << 20 };

/// A requested page, with copies of the tables at its last revision. The copies take constant time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveParams {
    pub(crate) source: Source,
    pub(crate) after: ChangeCursor,
    pub(crate) known: Option<Digests>,
    pub(crate) now: Moment,
    pub(crate) wall_clock: WallClock,
    pub(crate) cluster_version: ClusterVersion,
    pub(crate) last_id: u64,
    pub(crate) leases: LeaseMap,
    pub(crate) users: AuthState,
}

impl ArchiveParams {
    /// Reads and encodes the page. `to` is the revision of the tables.
    pub(super) fn read<F: DiskFile>(
        &self,
        history: &HistoryView<F>,
        to: Revision,
    ) -> Result<Bytes, HistoryError> {
        let mut page = self.without_leases(history, to)?;
        let known = self.known.map(|known| known.leases);
        let lacking = page
            .present
            .as_mut()
            .filter(|present| known != Some(present.digests.leases));
        let leases = lacking.map(|_| page_of(&self.leases, Bound::Unbounded));
        Ok(OwnedPage { page, leases }.encode())
    }

    fn without_leases<F: DiskFile>(
        &self,
        history: &HistoryView<F>,
        to: Revision,
    ) -> Result<ChangePage, HistoryError> {
        let after = self.after.revision;
        let oldest_kept = history.first_event();
        if after < to && after.0 + 1 < oldest_kept.0 {
            return Err(HistoryError::Compacted { oldest_kept });
        }
        let mut page = ChangePage {
            source: self.source,
            changes: Vec::new(),
            next: ChangeCursor::after(to),
            present: None,
        };
        let mut events = history.stored_events(after, to);
        let (mut place, mut bytes) = (ChangeCursor::after(after), 0);
        while let Some(event) = events.next().transpose()? {
            let before = Revision(event.revision.0 - 1);
            if before > place.revision {
                place = ChangeCursor::after(before);
            }
            if bytes >= PAGE_BYTES || (bytes > 0 && buggify("page of an archive is full")) {
                page.next = place;
                return Ok(page);
            }
            place.partial += 1;
            let is_new = before > after || place.partial > self.after.partial;
            if is_new || mutant("archive_repeats_part_of_a_revision") {
                if events.is_erased() && !mutant("archive_takes_erased_values") {
                    let oldest_kept = history.oldest_kept();
                    return Err(HistoryError::Compacted { oldest_kept });
                }
                let change = self.change(event, events.author());
                bytes += change.size_bytes();
                page.changes.push(change);
            }
        }
        // A full page has no room for the tables.
        page.present = (bytes < PAGE_BYTES).then(|| self.present());
        Ok(page)
    }

    fn change(&self, event: Event, author: Option<String>) -> ArchivedChange {
        let log_time_us = event.log_time_us;
        // A change before the first record of the clock gets the time of that record.
        let first_us = || self.wall_clock.oldest().map_or(0, |first| first.wall_us);
        let time_us = self.wall_clock.wall_at(log_time_us).unwrap_or_else(first_us);
        ArchivedChange {
            revision: event.revision,
            moment: Moment { time_us, log_time_us },
            author,
            key: event.key,
            put: event.slot.live().map(|stored| ArchivedPut {
                value: stored.value.clone(),
                lineage: stored
                    .record()
                    .map(|record| (record.create_revision, record.version)),
                deadline_us: stored.deadline_us,
                lease: stored.lease,
            }),
        }
    }

    fn present(&self) -> Present {
        let mut hash = Xxh3::new();
        for (id, lease) in &self.leases {
            hash.update([id.0.to_le_bytes(), lease.ttl_ms.to_le_bytes()].as_flattened());
            if let Some(caller) = lease.caller {
                hash.update(&caller.id(0).to_le_bytes());
            }
        }
        let digests = Digests {
            leases: hash.digest(),
            users: self.users.revision() << 1 | u64::from(self.users.is_enabled()),
        };
        let known = self.known;
        Present {
            moment: self.now,
            cluster_version: self.cluster_version,
            last_id: self.last_id,
            digests,
            leases: None,
            users: (known.map(|known| known.users) != Some(digests.users))
                .then(|| self.users.rows_for_client()),
        }
    }
}
