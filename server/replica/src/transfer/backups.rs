//! Backups: a client reads a snapshot in parts, from any node of its choice.
//!
//! ```text
//! Begin ─(state is recent enough)─► Flushing ─(flushed)─► Opening ─► Held ─(complete or unused)─► closed
//! ```
//! An open snapshot blocks nothing (`store/snapshot`), but its files occupy disk space. So the number of
//! backups is limited, and an unused one is closed.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use raftkv_protocol::archive::ArchiveRequest;
use raftkv_protocol::{Answer, BackupPiece, BackupRequest, ErrorCode};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{EntryId, Index, Time};
use raftkv_store::snapshot::{Position, backup_title, part_for_client, positions_of};

use crate::reading::archiving::other_history;
use crate::reading::queue::{PendingRead, Wanted};
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;
use crate::{Hop, LogEvent, Output, SnapshotNumber};

/// Maximum number of backups at the same time.
const MAX_BACKUPS: usize = 2;
/// Idle time after which a backup is closed. Its reader can be a pipe that pauses.
const UNUSED_FOR: Duration = Duration::from_secs(15 * 60);
/// Time for which the last part can be requested again.
const COMPLETE_FOR: Duration = Duration::from_secs(60);
/// Idle time after which a backup is closed in favour of a new one. An active reader requests the next part
/// much sooner.
const YIELDS_AFTER: Duration = Duration::from_secs(5);

/// Size of the number of a backup, with which each of its places begins.
const NUMBER_BYTES: usize = size_of::<u64>();

const NO_SPACE_TO_FLUSH: &str = "a backup begins with a flush, and this node's disk has no space for that: see \
    `kvctl status`, or copy the keys with `kvctl export --consistency stale`";

/// All backups that this node serves.
#[derive(Debug, Default)]
pub(crate) struct Backups(Vec<Backup>);

#[derive(Debug)]
struct Backup {
    snapshot: SnapshotNumber,
    stage: Stage,
    asked: Option<Asked>,
    asked_at: Time,
}

impl Backup {
    /// Time at which the backup can be closed, if no further part is requested.
    fn unused_at(&self) -> Time {
        self.asked_at.after(match self.stage {
            Stage::Complete => COMPLETE_FOR,
            Stage::Flushing(_) | Stage::Opening | Stage::Held => UNUSED_FOR,
        })
    }

    /// Closes the snapshot.
    fn close(self, out: &mut Outbox) {
        out.push(Output::CloseSnapshot(self.snapshot));
        if self.stage != Stage::Complete {
            out.log_event(LogEvent::BackupEnded {
                backup: self.snapshot,
                is_complete: false,
            });
        }
    }
}

/// A pending request for a part.
#[derive(Debug)]
struct Asked {
    ticket: Ticket,
    /// Requested part; `None`: the title.
    position: Option<Position>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Waits until the LSM store holds all entries up to this one.
    Flushing(Index),
    Opening,
    Held,
    /// The last part was read.
    Complete,
}

impl Backups {
    /// Last entry that has to be flushed before all backups can start.
    pub(crate) fn wanted_flush(&self) -> Option<Index> {
        let through = |backup: &Backup| match backup.stage {
            Stage::Flushing(through) => Some(through),
            Stage::Opening | Stage::Held | Stage::Complete => None,
        };
        self.0.iter().filter_map(through).max()
    }

    /// Time at which the first backup, or a request for one, expires.
    pub(crate) fn next_deadline(&self) -> Time {
        let until = |backup: &Backup| match &backup.asked {
            Some(asked) => asked.ticket.deadline,
            None => backup.unused_at(),
        };
        self.0.iter().map(until).min().unwrap_or(Time::NEVER)
    }

    fn of(&mut self, snapshot: SnapshotNumber) -> Option<&mut Backup> {
        self.0.iter_mut().find(|backup| backup.snapshot == snapshot)
    }
}

impl Backups {
    /// Accepts a request. Returns the read that has to be confirmed before a backup can start.
    pub(crate) fn take_request(
        &mut self,
        shared: &SharedState,
        now: Time,
        ticket: Ticket,
        request: &BackupRequest,
        out: &mut Outbox,
    ) -> Option<PendingRead> {
        let place = match request {
            BackupRequest::Archive(ArchiveRequest::Begin(source)) if *source != shared.source() => {
                out.answer(ticket, shared.respond(Err(other_history())));
                return None;
            }
            BackupRequest::Begin | BackupRequest::Archive(ArchiveRequest::Begin(_)) => {
                return Some(PendingRead::linearizable(ticket, Wanted::Backup));
            }
            BackupRequest::Continue(place) if place.len() == NUMBER_BYTES => {
                self.abandon(shared, ticket, place, out);
                return None;
            }
            BackupRequest::Continue(place) => decode_place(place),
            BackupRequest::Archive(ArchiveRequest::SkipHistory(place)) => {
                decode_place(&place_after_history(place))
            }
            BackupRequest::Archive(_) => None,
        };
        let held = place.and_then(|(snapshot, position)| Some((self.of(snapshot)?, position)));
        let Some((backup, position)) = held else {
            let message = "this backup is unknown or has expired on this node: start it again";
            out.answer(ticket, shared.refusal(ErrorCode::BadRequest, message));
            return None;
        };
        backup.asked_at = now;
        let snapshot = backup.snapshot;
        out.push(Output::ReadPart {
            snapshot,
            position: position.encode(),
        });
        let former = backup.asked.replace(Asked {
            ticket,
            position: Some(position),
        });
        if let Some(former) = former {
            let message = "superseded by a repeated request for the same backup";
            out.answer(former.ticket, shared.refusal(ErrorCode::Overloaded, message));
        }
        None
    }

    /// Closes the backup of a [`place_to_abandon`] as an incomplete one, and answers with an empty last piece.
    fn abandon(&mut self, shared: &SharedState, ticket: Ticket, place: &[u8], out: &mut Outbox) {
        let is_it = |backup: &mut Backup| backup.snapshot.0.to_le_bytes() == place;
        let abandoned = self.0.extract_if(.., is_it).collect();
        self.end_backups(
            shared,
            abandoned,
            (ErrorCode::BadRequest, "the backup was abandoned"),
            out,
        );
        let (bytes, next) = (Bytes::new(), None);
        out.answer(
            ticket,
            shared.respond(Ok(Answer::Backup(BackupPiece { bytes, next }))),
        );
    }

    /// Starts a backup of the applied state. It has everything that was acknowledged before the request, unless the
    /// client has asked for a stale one.
    pub(crate) fn begin(&mut self, shared: &mut SharedState, now: Time, ticket: Ticket, out: &mut Outbox) {
        self.close_complete(out);
        self.replace_abandoned_backup(now, out);
        if self.0.len() >= MAX_BACKUPS {
            let message = format!(
                "this node already serves {MAX_BACKUPS} backups, which is the limit: retry later, \
                    or use another node"
            );
            return out.answer(ticket, shared.refusal(ErrorCode::Overloaded, &message));
        }
        let snapshot = shared.next_snapshot();
        out.log_event(LogEvent::BackupBegun {
            backup: snapshot,
            token: ticket.token(),
        });
        self.0.push(Backup {
            snapshot,
            stage: Stage::Flushing(shared.applied()),
            asked: Some(Asked {
                ticket,
                position: None,
            }),
            asked_at: now,
        });
    }

    /// Closes the backups that are only kept in case their last part is requested again.
    fn close_complete(&mut self, out: &mut Outbox) {
        let is_complete = |backup: &mut Backup| backup.stage == Stage::Complete && backup.asked.is_none();
        for complete in self.0.extract_if(.., is_complete) {
            out.push(Output::CloseSnapshot(complete.snapshot));
        }
    }

    /// Closes the backup that has been idle for longest, if the limit is reached and its client seems to be
    /// gone.
    fn replace_abandoned_backup(&mut self, now: Time, out: &mut Outbox) {
        if self.0.len() < MAX_BACKUPS {
            return;
        }
        let is_abandoned =
            |backup: &&Backup| backup.asked.is_none() && now >= backup.asked_at.after(YIELDS_AFTER);
        let abandoned = self.0.iter().filter(is_abandoned);
        let Some(snapshot) = abandoned
            .min_by_key(|backup| backup.asked_at)
            .map(|backup| backup.snapshot)
        else {
            return;
        };
        let is_it = |backup: &mut Backup| backup.snapshot == snapshot;
        for abandoned in self.0.extract_if(.., is_it) {
            abandoned.close(out);
        }
    }

    /// Opens snapshots for the backups whose entries have been flushed.
    pub(crate) fn flushed_through(&mut self, flushed: Index, out: &mut Outbox) {
        for backup in &mut self.0 {
            let Stage::Flushing(through) = backup.stage else {
                continue;
            };
            if through > flushed && !mutant("backup_without_what_memory_holds") {
                mark("backup waits for a flush");
                continue;
            }
            backup.stage = Stage::Opening;
            out.push(Output::OpenSnapshot(backup.snapshot));
        }
    }

    /// Starts sending an opened snapshot. Returns `false` if it was not opened for a backup.
    pub(crate) fn opened(
        &mut self,
        shared: &SharedState,
        snapshot: SnapshotNumber,
        last: Option<EntryId>,
        out: &mut Outbox,
    ) -> bool {
        let Some(backup) = self.of(snapshot) else {
            return false;
        };
        backup.stage = Stage::Held;
        let piece = last.map(|last| BackupPiece {
            bytes: backup_title(last, shared.members.version_as_of(last.index)),
            next: Some(encode_place(snapshot, &Position::START)),
        });
        self.answer_backup(shared, snapshot, piece, out);
        true
    }

    /// Answers the pending request with the part that was read. Returns `false` if the part was not read for
    /// a backup.
    pub(crate) fn part_read(
        &mut self,
        shared: &SharedState,
        snapshot: SnapshotNumber,
        part: Option<&Bytes>,
        out: &mut Outbox,
    ) -> bool {
        let Some(backup) = self.of(snapshot) else {
            return false;
        };
        let positions = part.and_then(|part| positions_of(part));
        let wanted = backup.asked.as_ref().and_then(|asked| asked.position.as_ref());
        if let Some((position, _)) = &positions
            && wanted != Some(position)
            && !mutant("piece_of_a_backup_taken_for_the_next")
        {
            // The client requested the part twice, and was answered already.
            mark("backup: piece that was asked for twice dropped");
            return true;
        }
        // A member that repairs its state needs the key of login tokens.
        let hop = backup.asked.as_ref().map(|asked| asked.ticket.hop);
        let part = match hop == Some(Hop::Last) || mutant("client_gets_the_login_key") {
            true => part.cloned(),
            false => part.and_then(part_for_client),
        };
        let piece = part.zip(positions).map(|(bytes, (_, next))| BackupPiece {
            bytes,
            next: (next != Position::End).then(|| encode_place(snapshot, &next)),
        });
        let is_last = piece.as_ref().is_some_and(|piece| piece.next.is_none());
        if is_last && std::mem::replace(&mut backup.stage, Stage::Complete) != Stage::Complete {
            out.log_event(LogEvent::BackupEnded {
                backup: snapshot,
                is_complete: true,
            });
        }
        self.answer_backup(shared, snapshot, piece, out);
        true
    }

    fn answer_backup(
        &mut self,
        shared: &SharedState,
        snapshot: SnapshotNumber,
        piece: Option<BackupPiece>,
        out: &mut Outbox,
    ) {
        let asked = self.of(snapshot).and_then(|backup| backup.asked.take());
        let Some(Asked { ticket, .. }) = asked else { return };
        let response = match piece {
            Some(piece) => shared.respond(Ok(Answer::Backup(piece))),
            None => shared.refusal(
                ErrorCode::BadRequest,
                "this part of the backup does not exist: start the backup again",
            ),
        };
        out.answer(ticket, response);
    }

    /// Ends requests that have timed out, and closes idle backups.
    pub(crate) fn poll(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        if shared.space.is_low() {
            // An operator takes a backup and then deletes keys, whose space it would keep.
            self.close_complete(out);
        }
        if shared.space.flush_waits() {
            let needs_flush = |backup: &mut Backup| matches!(backup.stage, Stage::Flushing(_));
            let waiting = self.0.extract_if(.., needs_flush).collect();
            self.end_backups(shared, waiting, (ErrorCode::NoSpace, NO_SPACE_TO_FLUSH), out);
        }
        if now < self.next_deadline() {
            return;
        }
        let is_over = |backup: &mut Backup| match &backup.asked {
            Some(asked) => now >= asked.ticket.deadline,
            None => now >= backup.unused_at(),
        };
        let over: Vec<_> = self.0.extract_if(.., is_over).collect();
        let why = "timed out while reading the next part of the backup: start the backup again";
        self.end_backups(shared, over, (ErrorCode::NotServing, why), out);
    }

    /// Closes all backups: their files are about to be deleted, or this node's state must not spread.
    pub(crate) fn end(&mut self, shared: &SharedState, why: (ErrorCode, &str), out: &mut Outbox) {
        let all = std::mem::take(&mut self.0);
        self.end_backups(shared, all, why, out);
    }

    fn end_backups(
        &self,
        shared: &SharedState,
        backups: Vec<Backup>,
        (code, why): (ErrorCode, &str),
        out: &mut Outbox,
    ) {
        for mut backup in backups {
            let asked = backup.asked.take();
            backup.close(out);
            if let Some(Asked { ticket, .. }) = asked {
                out.answer(ticket, shared.refusal(code, why));
            }
        }
    }
}

fn encode_place(snapshot: SnapshotNumber, position: &Position) -> Bytes {
    let mut place = BytesMut::new();
    place.put_u64_le(snapshot.0);
    place.put_slice(&position.encode());
    place.freeze()
}

/// Turns the place of a backup's next piece into that of an empty last piece, for a reader that needs no history.
#[must_use]
pub fn place_after_history(place: &[u8]) -> Bytes {
    decode_place(place).map_or_else(Bytes::new, |(snapshot, _)| encode_place(snapshot, &Position::End))
}

/// Turns the place of a backup's next piece into one that closes the backup, for a reader that has failed. Unlike a read
/// of the last piece, that does not count as a complete backup, which would silence the alerts about missing ones.
#[must_use]
pub fn place_to_abandon(place: &Bytes) -> Bytes {
    place.slice(..NUMBER_BYTES.min(place.len()))
}

/// The place of the piece at the encoded `position`, in the backup that `place` belongs to.
pub(crate) fn place_at(place: &[u8], position: &[u8]) -> Bytes {
    let both = decode_place(place).zip(Position::decode(position));
    both.map_or_else(Bytes::new, |((snapshot, _), position)| {
        encode_place(snapshot, &position)
    })
}

fn decode_place(place: &[u8]) -> Option<(SnapshotNumber, Position)> {
    let (snapshot, position) = place.split_first_chunk()?;
    Some((
        SnapshotNumber(u64::from_le_bytes(*snapshot)),
        Position::decode(position)?,
    ))
}
