//! The request for one page of history, and its answer. `ranges.rs` schedules it like a page of a listing.

use std::sync::Arc;

use raftkv_protocol::archive::ChangesRequest;
use raftkv_protocol::{
    Answer, At, Change, Consistency, DiffPage, Difference, ErrorCode, Failure, HistoryCursor, HistoryPage,
    HistoryRequest, HistorySubject, MAX_PAGE_CHANGES, Revision,
};
use raftkv_raft::Time;
use raftkv_store::client::ClientKey;
use raftkv_store::{BeforeFirstRecord, Changed, HistoryFound, HistoryParams, HistoryQuery, Since, Stored};

use super::archiving;
use super::page_read::{Target, check_epoch, future};
use crate::state::shared::SharedState;

/// A requested page of history.
#[derive(Debug)]
pub(crate) struct HistoryRead {
    request: Asked,
    /// Its client, for whom it counts against the limit of pending range reads while it lives.
    pub(crate) place: Arc<ClientKey>,
}

#[derive(Debug)]
enum Asked {
    /// The request, with the position of its cursor.
    History(HistoryRequest),
    Archive(ChangesRequest),
}

impl HistoryRead {
    pub(crate) fn for_archive(request: ChangesRequest, place: Arc<ClientKey>) -> HistoryRead {
        HistoryRead {
            request: Asked::Archive(request),
            place,
        }
    }

    pub(crate) fn new(
        shared: &SharedState,
        mut request: HistoryRequest,
        place: Arc<ClientKey>,
    ) -> Result<HistoryRead, Failure> {
        request.check(&shared.config.limits)?;
        if let Some(cursor) = request.cursor()? {
            check_epoch(shared, cursor.epoch)?;
            request.to = Some(cursor.to);
            if let HistorySubject::Diff { span, from } = &mut request.subject {
                *from = At::Revision(cursor.from);
                // Permissions were checked for the span, so a cursor can only narrow it.
                span.from = cursor.key.max(span.from.clone());
            }
        }
        Ok(HistoryRead {
            request: Asked::History(request),
            place,
        })
    }

    /// Newest revision of the page; `None`: the latest one.
    pub(crate) fn revision(&self) -> Option<Revision> {
        match &self.request {
            Asked::History(request) => request.to,
            Asked::Archive(_) => None,
        }
    }

    /// Consistency of the read. A lease would save little beside the reads from disk, so it is not used.
    pub(crate) fn consistency(&self) -> Consistency {
        match &self.request {
            Asked::History(request) if request.consistency.is_local() => request.consistency,
            Asked::History(_) | Asked::Archive(_) => Consistency::Linearizable,
        }
    }

    /// The page to read from the present state.
    pub(crate) fn wanted(&self, shared: &SharedState, now: Time) -> Result<HistoryParams, Failure> {
        let request = match &self.request {
            Asked::History(request) => request,
            Asked::Archive(request) => return archiving::wanted(shared, now, request),
        };
        let current = shared.store.revision();
        let existing = |at: Revision| match at > current {
            true => Err(future(at, current)),
            false => Ok(at),
        };
        let to = existing(request.to.unwrap_or(current))?;
        let query = match request.subject.clone() {
            HistorySubject::Key(key) => HistoryQuery::Key(key),
            HistorySubject::Changes(span) => HistoryQuery::Changes {
                range: span,
                first: request.cursor()?.map(|cursor| cursor.key).unwrap_or_default(),
            },
            HistorySubject::Diff { span, from } => {
                let since = match from {
                    At::Latest => Since::Revision(current),
                    At::Revision(from) => Since::Revision(existing(from)?),
                    // The empty store is no answer for a time before the cluster existed: its undo would delete every key.
                    At::Ago { ago_ms } => match shared.log_time_ago(now, ago_ms.saturating_mul(1000)) {
                        Ok(log_time_us) => Since::LogTime(log_time_us),
                        Err(BeforeFirstRecord) => return Err(self.compacted(shared.store.oldest_kept())),
                    },
                };
                HistoryQuery::Diff(span, since)
            }
        };
        Ok(HistoryParams {
            query,
            to,
            oldest_kept: shared.store.oldest_kept(),
            max_items: request.limit.min(MAX_PAGE_CHANGES),
        })
    }

    /// Error for a page that needs revisions before `oldest`.
    pub(crate) fn compacted(&self, oldest: Revision) -> Failure {
        let Asked::History(request) = &self.request else {
            let message = format!("the changes before revision {oldest} are no longer available");
            return Failure::new(ErrorCode::Compacted, message);
        };
        let from = match request.subject {
            HistorySubject::Key(_) | HistorySubject::Changes(_) => At::Latest,
            HistorySubject::Diff { from, .. } => from,
        };
        let target = match (from, request.to) {
            (At::Ago { ago_ms }, _) => Target::Ago { ago_ms },
            (At::Revision(at), _) | (At::Latest, Some(at)) => Target::Revision(at),
            // History was trimmed beyond the snapshot view while the read waited.
            (At::Latest, None) => Target::Ago { ago_ms: 0 },
        };
        target.compacted(oldest)
    }

    pub(crate) fn answer(&self, shared: &SharedState, now: Time, found: &HistoryFound) -> Answer {
        let Asked::History(request) = &self.request else {
            return archiving::answer(found.archived.clone());
        };
        let now_us = shared.log_time_now_us(now);
        let remaining_ms = |stored: &Stored| Some(stored.deadline_us?.saturating_sub(now_us) / 1000);
        let record = |stored: &Stored| stored.record().expect("the lineage is resolved in a page");
        let change = |Changed { before, after, .. }: &Changed| {
            let origin = found.origins.get(&after.mod_revision());
            let times_us = origin.zip(before.as_ref().and_then(|before| before.deadline_us));
            let had_expired = times_us.is_some_and(|(origin, deadline_us)| deadline_us <= origin.log_time_us);
            Change {
                revision: after.mod_revision(),
                record: after.live().map(record),
                remaining_ms: after.live().map_or(had_expired.then_some(0), remaining_ms),
                time_us: origin.and_then(|origin| shared.store.wall_clock().wall_at(origin.log_time_us)),
                author: origin.and_then(|origin| origin.author.clone()),
            }
        };
        let difference = |item: &Changed| Difference {
            key: item.key.clone(),
            before: item.before.as_ref().map(record),
            before_remaining_ms: item.before.as_ref().and_then(remaining_ms),
            change: change(item),
        };
        let (epoch, from) = (shared.members.current().epoch, found.from);
        let next = found.next.clone();
        let cursor = next.map(|(key, to)| HistoryCursor { epoch, from, to, key }.encode());
        match request.subject {
            HistorySubject::Key(_) => Answer::History(HistoryPage {
                changes: found.items.iter().map(change).collect(),
                oldest: from,
                cursor,
            }),
            HistorySubject::Diff { .. } | HistorySubject::Changes(_) => Answer::Diff(DiffPage {
                from,
                to: found.to,
                differences: found.items.iter().map(difference).collect(),
                cursor,
            }),
        }
    }
}
