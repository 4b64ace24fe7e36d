//! Checks of the pages of an archive (I33). They hold each change of the log once, in the order of revisions. A
//! page that reaches the present has the leases and users of one entry, unless the archive has them.

use bytes::Bytes;
use raftkv_model::Listed;
use raftkv_protocol::archive::{
    ArchivedChange, ChangeCursor, ChangePage, ChangesRequest, Digests, Present, Source,
};
use raftkv_protocol::{Answer, ArchivedLease, ErrorCode, KeySpan, LeaseId, OwnedPage, Record, Response};
use raftkv_raft::simulation::mark;
use raftkv_store::base::{Base, Row, TwinBase};
use raftkv_store::tables_in;

use super::{Floor, Observer};

/// Maximum delay of the time of a change, in microseconds.
const LATE_US: u64 = 100_000;

/// The data that an archiver has received.
#[derive(Debug, Default)]
pub(crate) struct Archive {
    place: Option<(Source, ChangeCursor)>,
    /// Revisions and keys of the changes that the place counts as `partial`.
    partial: Vec<(u64, Bytes)>,
    known: Option<Digests>,
    leases: Vec<(LeaseId, u64)>,
    users: Listed,
    /// State that the next page must reach, unless it is full.
    floor: Option<Floor>,
}

impl Archive {
    /// Returns the request for the next page.
    pub(crate) fn ask(&mut self, floor: Floor) -> ChangesRequest {
        self.floor = Some(floor);
        ChangesRequest {
            after: self.place,
            known: self.known,
        }
    }

    pub(crate) fn forget_tables(&mut self) {
        self.known = None;
    }
}

/// Decodes a page, and puts its leases into it. No run has more of them than one answer holds.
fn with_leases(bytes: &[u8]) -> Option<ChangePage> {
    let OwnedPage { mut page, leases } = OwnedPage::decode(bytes)?;
    if let Some(present) = &mut page.present {
        present.leases = leases.map(|first| ArchivedLease::split(&first.leases).0);
    }
    Some(page)
}

impl Observer {
    /// Checks the answer to a request for a page, and adds the page to the archive.
    pub(crate) fn archive_answered(&mut self, slot: usize, archive: &mut Archive, response: &Response) {
        let place = archive.place;
        let checked = match &response.outcome {
            Ok(Answer::Backup(piece)) => match with_leases(&piece.bytes) {
                Some(page) => self
                    .check_archive_page(archive, &page)
                    .map_err(|what| format!("{page:?}: {what}")),
                None => Err("a page that cannot be decoded".to_owned()),
            },
            Ok(other) => Err(format!("{other:?}")),
            Err(failure) => match failure.code {
                ErrorCode::Compacted
                    if place.is_some_and(|(_, place)| place.revision.0 < self.oldest_kept_anywhere()) =>
                {
                    mark("jobs: an archive fell behind the retained history");
                    archive.place = None;
                    Ok(())
                }
                // A node that has found damage in its latest changes has no history at all until its next flush.
                ErrorCode::Compacted
                    if place.is_none()
                        && archive
                            .floor
                            .is_some_and(|floor| floor.revision < self.past_given_up) =>
                {
                    Ok(())
                }
                ErrorCode::Compacted
                | ErrorCode::FutureRevision
                | ErrorCode::BadRequest
                | ErrorCode::TooLarge => {
                    let (oldest, newest) = (self.oldest_kept_anywhere(), self.model.revision());
                    Err(format!("{failure:?}: revisions {oldest} to {newest} are kept"))
                }
                _ => Ok(()),
            },
        };
        if let Err(what) = checked {
            self.violate("I33", Some(slot), format!("an archive at {place:?} got {what}"));
        }
    }

    fn check_archive_page(&mut self, archive: &mut Archive, page: &ChangePage) -> Result<(), String> {
        if Some(page.source.cluster.0) != self.cluster || page.next.revision.0 > self.model.revision() {
            return Err(format!(
                "cluster {:?} is at revision {}",
                self.cluster,
                self.model.revision()
            ));
        }
        let after = match archive.place.filter(|(source, _)| *source == page.source) {
            Some((_, after)) => after,
            None => {
                if archive.place.is_some() {
                    mark("jobs: an archive met the history of a recovered cluster");
                }
                archive.partial.clear();
                ChangeCursor::after(page.next.revision)
            }
        };
        if after.partial > 0 {
            mark("jobs: a page of an archive began within a revision");
        }
        self.check_archived_keys(archive, after, page)?;
        for change in &page.changes {
            self.check_archived_change(change)?;
        }
        archive.place = Some((page.source, page.next));
        match &page.present {
            Some(present) => self.check_present(archive, page.next, present),
            None if page.changes.is_empty() => Err("it is empty, but does not reach the present".to_owned()),
            None => Ok(()),
        }
    }

    /// Checks that the revisions up to the next place are complete, and that no change arrives twice. The order
    /// within a revision is free.
    fn check_archived_keys(
        &self,
        archive: &mut Archive,
        after: ChangeCursor,
        page: &ChangePage,
    ) -> Result<(), String> {
        let mut found = std::mem::take(&mut archive.partial);
        found.extend(
            page.changes
                .iter()
                .map(|change| (change.revision.0, change.key.clone())),
        );
        if !found.is_sorted_by_key(|(revision, _)| *revision) || page.next.revision < after.revision {
            return Err("its revisions fall".to_owned());
        }
        found.sort();
        let logged = |from: u64, to: u64| {
            let all = KeySpan::all();
            let changes = self.model.changes_of(&all, from, to);
            let mut changes = Vec::from_iter(changes.map(|(key, revision, _)| (revision, key.clone())));
            changes.sort();
            changes
        };
        let through = page.next.revision.0;
        let partial = found.split_off(found.partition_point(|(revision, _)| *revision <= through));
        let expected = logged(after.revision.0 + 1, through);
        if found != expected {
            return Err(format!("the archive has {found:?}, the log has {expected:?}"));
        }
        let mut begun = logged(through + 1, through + 1).into_iter();
        if partial.len() as u64 != page.next.partial
            || !partial.iter().all(|one| begun.any(|other| other == *one))
        {
            return Err(format!("the archive has {partial:?} of the next revision"));
        }
        archive.partial = partial;
        Ok(())
    }

    /// Checks the record that a restore makes of a change, and its time.
    fn check_archived_change(&self, change: &ArchivedChange) -> Result<(), String> {
        let (key, at) = (&change.key, change.revision.0);
        let restored = change.put.as_ref().map(|put| {
            let (create_revision, version) = put.lineage.unwrap_or_else(|| {
                mark("jobs: an archive derived the version of a put");
                let before = self.model.record_at(key, at - 1);
                before.map_or((change.revision, 1), |before| {
                    (before.create_revision, before.version + 1)
                })
            });
            let record = Record {
                value: put.value.clone(),
                create_revision,
                mod_revision: change.revision,
                version,
                lease: put.lease,
            };
            (record, put.deadline_us)
        });
        let expected = self.model.record_at(key, at);
        let expected = expected.map(|record| (record, self.model.deadline_at(key, at)));
        if restored != expected {
            return Err(format!("{key:?} was {expected:?} at revision {at}"));
        }
        let log_time_us = self.model.log_time_of(at);
        match (log_time_us..=log_time_us + LATE_US).contains(&change.moment.log_time_us) {
            true => Ok(()),
            false => Err(format!("revision {at} has the log time {log_time_us}")),
        }
    }

    fn check_present(
        &mut self,
        archive: &mut Archive,
        at: ChangeCursor,
        present: &Present,
    ) -> Result<(), String> {
        let index = self.model.index_of_name(present.last_id);
        let revision = self.model.revision_at_index(index);
        if at.partial > 0 || revision != Some(at.revision.0) {
            return Err(format!(
                "its last id is that of entry {index} at revision {revision:?}"
            ));
        }
        if let Some(floor) = archive
            .floor
            .filter(|floor| index < floor.index || at.revision.0 < floor.revision)
        {
            return Err(format!("it ends with entry {index}, clients had seen {floor:?}"));
        }
        if archive.known.is_none() && (present.leases.is_none() || present.users.is_none()) {
            return Err("it lacks a table that the archive does not have".to_owned());
        }
        if let Some(leases) = &present.leases {
            if archive.known.is_some() {
                mark("jobs: an archive received changed leases");
            }
            archive.leases.clone_from(leases);
        }
        if let Some(rows) = &present.users {
            if archive.known.is_some() {
                mark("jobs: an archive received changed users");
            }
            archive.users = restored_users(rows)?;
        }
        let leases = Vec::from_iter(self.model.leases_at(index).map(|(id, lease)| (*id, lease.ttl_ms)));
        let users = self.model.users_at(index);
        if (&archive.leases, &archive.users) != (&leases, &users) {
            let has = (&archive.leases, &archive.users);
            return Err(format!(
                "the archive has {has:?}, entry {index} has {leases:?} and {users:?}"
            ));
        }
        archive.known = Some(present.digests);
        self.shown_revision = self.shown_revision.max(at.revision.0);
        Ok(())
    }
}

/// Returns the users of a store that is restored from these rows.
fn restored_users(rows: &[(Bytes, Bytes)]) -> Result<Listed, String> {
    let base = TwinBase::new();
    let mut rows = rows.iter().cloned().map(|(key, value)| {
        let value = Some(value);
        Ok(Row { key, value })
    });
    let tables = base.ingest(&mut rows).and_then(|()| tables_in(&base.view()?));
    Ok(super::states::listed_users(
        tables.map_err(|error| error.to_string())?.auth(),
    ))
}
