//! Requests of an archiver: pages of changes, and reports of its progress. None of them changes the store.

use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::archive::{ChangeCursor, ChangesRequest, MAX_ARCHIVED_LEASES, Moment, Source};
use raftkv_protocol::{Answer, BackupPiece, ErrorCode, Failure};
use raftkv_raft::Time;

use super::page_read::future;
use crate::replica::shared::core::Core;
use crate::store::{HistoryQuery, HistoryWanted};

/// The page of changes to read from the present state.
pub(crate) fn wanted(core: &Core, now: Time, request: &ChangesRequest) -> Result<HistoryWanted, Failure> {
    let (source, current) = (core.source(), core.store.revision());
    let after = request.after.filter(|(of, _)| *of == source);
    let after = after.map_or(ChangeCursor::after(current), |(_, after)| after);
    if after.revision > current {
        return Err(future(after.revision, current));
    }
    if core.store.lease_count() > MAX_ARCHIVED_LEASES {
        let message = format!("an archive can hold at most {MAX_ARCHIVED_LEASES} leases: revoke unused ones");
        return Err(Failure::new(ErrorCode::TooLarge, message));
    }
    let moment = Moment {
        time_us: wall_time_us(core, now)?,
        log_time_us: core.log_time_now_us(now),
    };
    let wanted = core.store.archive_wanted((source, after), request.known, moment);
    Ok(HistoryWanted {
        query: HistoryQuery::Archive(Box::new(wanted)),
        to: current,
        oldest_kept: core.store.oldest_kept(),
        max_items: u32::MAX,
    })
}

fn wall_time_us(core: &Core, now: Time) -> Result<u64, Failure> {
    let message = "no leader has recorded the time of day yet; retry";
    let time_us = core.wall_time_ago(now, 0);
    time_us.ok_or_else(|| Failure::new(ErrorCode::NoLeader, message))
}

pub(crate) fn answer(bytes: Bytes) -> Answer {
    Answer::Backup(BackupPiece { bytes, next: None })
}

pub(crate) fn other_history() -> Failure {
    let message = "the archive belongs to another cluster than this node: check the endpoints";
    Failure::new(ErrorCode::BadRequest, message)
}

impl Core {
    /// Identity of this history.
    pub(crate) fn source(&self) -> Source {
        let members = self.members.current();
        Source {
            cluster: members.cluster,
            epoch: members.epoch,
        }
    }

    /// Notes that an archive can restore the state of this time.
    pub(crate) fn take_archive_report(
        &mut self,
        now: Time,
        source: Source,
        time_us: u64,
    ) -> Result<Answer, Failure> {
        if source != self.source() {
            return Err(other_history());
        }
        let lag_us = wall_time_us(self, now)?.saturating_sub(time_us);
        self.archive_report = Some((now, Duration::from_micros(lag_us)));
        Ok(answer(Bytes::new()))
    }

    /// Age of the newest state in the archive. It keeps growing when the reports end.
    pub(crate) fn archive_lag(&self, now: Time) -> Option<Duration> {
        let (at, lag) = self.archive_report?;
        Some(lag.saturating_add(now.since(at)))
    }
}
