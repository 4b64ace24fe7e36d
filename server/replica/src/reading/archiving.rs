//! Requests of an archiver: pages of changes, and reports of its progress.
//!
//! The first report makes the leader store that the cluster has an archive. From then on silence counts as lag, also
//! after a restart or a restore.

use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::archive::{ChangeCursor, ChangesRequest, Moment, Source};
use raftkv_protocol::{Answer, BackupPiece, CheckedCommand, ClusterId, ErrorCode, Failure, NodeMessage};
use raftkv_raft::simulation::mutant;
use raftkv_raft::{self as raft, RoleName, Time};
use raftkv_store::{HistoryParams, HistoryQuery};

use super::page_read::future;
use crate::io::warning::{Warning, WarningKind};
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// Lag above which an archive is stale. The console and the alert have the same limit.
const STALE: Duration = Duration::from_secs(60);

/// The page of changes to read from the present state.
pub(crate) fn wanted(
    shared: &SharedState,
    now: Time,
    request: &ChangesRequest,
) -> Result<HistoryParams, Failure> {
    let (source, current) = (shared.source(), shared.store.revision());
    let after = request.after.filter(|(of, _)| *of == source);
    let after = after.map_or(ChangeCursor::after(current), |(_, after)| after);
    if after.revision > current {
        return Err(future(after.revision, current));
    }
    let moment = present_moment(shared, now)?;
    let wanted = shared
        .store
        .archive_wanted((source, after), request.known, moment);
    Ok(HistoryParams {
        query: HistoryQuery::Archive(Box::new(wanted)),
        to: current,
        oldest_kept: shared.store.oldest_kept(),
        max_items: u32::MAX,
    })
}

/// The present by the clock of the leader. After a start or an election a node can use its own clock for a moment. An
/// archiver would take the difference for a jump.
fn present_moment(shared: &SharedState, now: Time) -> Result<Moment, Failure> {
    let (time_us, log_time_us) = (wall_time_us(shared, now)?, shared.log_time_now_us(now));
    let is_recorded = shared.store.wall_clock().wall_at(log_time_us) == Some(time_us);
    if !is_recorded && !mutant("archive_dated_by_the_own_clock") {
        let message = "this node does not know the leader's time of day yet; retry";
        return Err(Failure::new(ErrorCode::NoLeader, message));
    }
    Ok(Moment { time_us, log_time_us })
}

fn wall_time_us(shared: &SharedState, now: Time) -> Result<u64, Failure> {
    let message = "no leader has recorded the time of day yet; retry";
    let time_us = shared.wall_time_ago(now, 0);
    time_us.ok_or_else(|| Failure::new(ErrorCode::NoLeader, message))
}

pub(crate) fn answer(bytes: Bytes) -> Answer {
    Answer::Backup(BackupPiece { bytes, next: None })
}

pub(crate) fn other_history() -> Failure {
    let message = "the archive belongs to another cluster than this node: check the endpoints";
    Failure::new(ErrorCode::BadRequest, message)
}

impl SharedState {
    /// Identity of this history.
    pub(crate) fn source(&self) -> Source {
        let members = self.members.current();
        Source {
            cluster: members.cluster,
            epoch: members.epoch,
        }
    }

    /// Notes that an archive can restore the state of this time, and tells the other members.
    pub(crate) fn take_archive_report(
        &mut self,
        now: Time,
        (source, time_us): (Source, u64),
        out: &mut Outbox,
    ) -> Result<Answer, Failure> {
        if source != self.source() {
            return Err(other_history());
        }
        let (cluster, lag_us) = (source.cluster, wall_time_us(self, now)?.saturating_sub(time_us));
        let members = self.members.current().members.iter();
        let members = members.map(|member| raft::NodeId(member.identity.0));
        for member in members.filter(|member| *member != self.raft.id()) {
            if let Some(address) = self.address_of(member) {
                out.send(address, NodeMessage::Archived { cluster, lag_us });
            }
        }
        self.note_archive(now, cluster, lag_us);
        Ok(answer(Bytes::new()))
    }

    /// Notes the report that this node or another member has received.
    pub(crate) fn note_archive(&mut self, now: Time, cluster: ClusterId, lag_us: u64) {
        if cluster != self.members.current().cluster {
            return;
        }
        self.archive_report = Some((now, Duration::from_micros(lag_us)));
        if self.raft.role() == RoleName::Leader && self.has_forgotten_archive() {
            // If the proposal is refused or lost, the next report repeats it.
            let _ = self.propose_own(
                now,
                &CheckedCommand::auth(raftkv_protocol::AdminCommand::ExpectArchive(true)),
            );
        }
    }

    /// Returns whether the cluster does not remember that it has an archive.
    fn has_forgotten_archive(&self) -> bool {
        !self.store.auth().expects_archive()
    }

    /// Age of the newest state in the archive. It keeps growing when the reports end. Without any report, the
    /// archive is at least as old as this process.
    pub(crate) fn archive_lag(&self, now: Time) -> Option<Duration> {
        let Some((at, lag)) = self.archive_report else {
            let silence = now.since(self.started_at);
            return (self.store.auth().expects_archive() && silence > STALE).then_some(silence);
        };
        let has_ended = now.since(at) > STALE && self.has_forgotten_archive();
        (!has_ended).then(|| lag.saturating_add(now.since(at)))
    }

    /// Warns while the archive lacks recent changes.
    pub(crate) fn archive_warning(&self, now: Time) -> Option<Warning> {
        let lag = self.archive_lag(now).filter(|lag| *lag > STALE)?;
        Some(WarningKind::ArchiveStale.warning(format!(
            "the archive lacks at least the last {} s: check that `kvctl archive run` runs, and its log. If this \
             cluster needs no archive, run: kvctl archive forget",
            lag.as_secs()
        )))
    }
}
