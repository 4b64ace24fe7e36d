//! Reads a backup from another member, like a client, and stores its parts like those of a snapshot.
//!
//! A backup begins with a linearizable read, so it contains everything that this node has served. Its sender verifies
//! all checksums, and refuses if it is damaged or has diverged. The members are asked in turn.

#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::backup_file::Title;
use raftkv_protocol::{Answer, BackupPiece, BackupRequest, ErrorCode, Reason, Request, Response};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, EntryId, Index, Term, Time};
use raftkv_store::snapshot::{NO_FREE_SPACE, announced_bytes};

use super::{Fetched, Stage, StateRepair};
use crate::io::values::PartOutcome;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::transfer::backups::place_at;
use crate::transfer::shortage::{Attempt, Waiting};
use crate::{ForwardOutcome, Output, SnapshotNumber, Token};

/// Time for an answer, in election time-outs. It doubles with each miss, because a backup begins with a flush.
const PATIENCE: u32 = 10;
const MAX_DOUBLINGS: u32 = 4;

/// Number of times that a request for a part is repeated before the next member is asked.
const MAX_REPETITIONS: u32 = 3;

/// Pause after a failure, in heartbeat intervals.
const PAUSE: u32 = 2;

/// The transfer from one member.
#[derive(Debug)]
struct Transfer {
    from: raft::NodeId,
    request: BackupRequest,
    repetitions: u32,
    phase: Phase,
    /// Set once the member has opened its backup.
    backup: Option<Backup>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The request is sent at this time.
    Due(Time),
    Asked {
        token: Token,
        until: Time,
    },
    /// A part is being stored.
    Taking,
}

#[derive(Debug)]
struct Backup {
    last: EntryId,
    /// Place of its first part, which names the backup.
    place: Bytes,
    /// Number under which its parts are stored; `None` before the first one.
    snapshot: Option<SnapshotNumber>,
    attempt: Attempt,
}

/// The search for a member with an intact state, and the transfer.
#[derive(Debug, Default)]
pub(super) struct Fetching {
    transfer: Option<Transfer>,
    /// The member that was asked last.
    asked: Option<raft::NodeId>,
    not_before: Time,
    requests: u64,
    misses: u32,
    copied_bytes: u64,
    /// The last failure with each member.
    failures: BTreeMap<raft::NodeId, String>,
    /// Set if the last copy did not fit on the disk.
    shortage: Option<Waiting>,
}

impl Fetching {
    /// Forgets an earlier repair, except for its tokens.
    pub(super) fn begin_anew(&mut self) {
        *self = Fetching {
            requests: self.requests,
            ..Fetching::default()
        };
    }

    pub(super) fn forget_transfer(&mut self) {
        self.transfer = None;
    }

    pub(super) fn is_copying(&self) -> bool {
        self.transfer.as_ref().is_some_and(|it| it.backup.is_some())
    }

    pub(super) fn lacks_free_space(&self) -> bool {
        self.shortage.is_some()
    }

    pub(super) fn copied_bytes(&self) -> u64 {
        self.copied_bytes
    }

    /// The pause between two members needs no deadline, because the node is polled with each heartbeat interval.
    pub(super) fn next_deadline(&self) -> Time {
        match self.transfer.as_ref().map(|transfer| transfer.phase) {
            Some(Phase::Due(at) | Phase::Asked { until: at, .. }) => at,
            Some(Phase::Taking) | None => Time::NEVER,
        }
    }

    pub(super) fn poll(&mut self, shared: &SharedState, now: Time, is_receiving: bool, out: &mut Outbox) {
        let has_room = self.shortage.is_none_or(|waiting| waiting.is_due(shared, now));
        let may_begin = now >= self.not_before && has_room && !is_receiving && shared.mode().votes;
        if self.transfer.is_none() && may_begin {
            self.choose_member(shared, now);
        }
        match self.transfer.as_ref().map(|transfer| transfer.phase) {
            Some(Phase::Due(at)) if now >= at => self.ask(shared, now, out),
            Some(Phase::Asked { until, .. }) if now >= until => {
                self.misses = (self.misses + 1).min(MAX_DOUBLINGS);
                self.repeat(shared, now, "it did not answer in time", out);
            }
            _ => {}
        }
    }

    /// Chooses the next member in the order of identities. Two damaged nodes start at different ones. Those of another
    /// role come last, because they may be at another site.
    fn choose_member(&mut self, shared: &SharedState, now: Time) {
        let own = shared.raft.id();
        let configuration = shared.raft.configuration();
        let rank = |member: raft::NodeId| {
            (
                configuration.is_voter(member) != shared.is_voter(),
                member < own,
                member,
            )
        };
        let others = configuration
            .members()
            .into_iter()
            .filter(|member| *member != own);
        let next = others.min_by_key(|member| (Some(rank(*member)) <= self.asked.map(rank), rank(*member)));
        self.asked = next;
        let request = BackupRequest::Begin;
        planted!("repair_takes_a_stale_backup" => let request = planted::begin_stale());
        self.transfer = next.map(|from| Transfer {
            from,
            request,
            repetitions: 0,
            phase: Phase::Due(now),
            backup: None,
        });
    }

    fn ask(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        let Some(to) = shared.address_of(transfer.from) else {
            return self.give_up(shared, now, "its address is unknown", out);
        };
        // Drivers count their tokens up from 0.
        let token = Token(u64::MAX - self.requests);
        self.requests += 1;
        let until = now.after(shared.config.raft.election_timeout * (PATIENCE << self.misses));
        transfer.phase = Phase::Asked { token, until };
        out.push(Output::Forward {
            token,
            to: to.clone(),
            request: Request::Backup(transfer.request.clone()),
            deadline: until,
        });
    }

    /// Repeats the request for a part, so that a broken connection does not cost the whole transfer.
    fn repeat(&mut self, shared: &SharedState, now: Time, why: &str, out: &mut Outbox) {
        match &mut self.transfer {
            Some(transfer) if transfer.backup.is_some() && transfer.repetitions < MAX_REPETITIONS => {
                transfer.repetitions += 1;
                self.ask_later(shared, now);
            }
            _ => self.give_up(shared, now, why, out),
        }
    }

    fn ask_later(&mut self, shared: &SharedState, now: Time) {
        if let Some(transfer) = &mut self.transfer {
            transfer.phase = Phase::Due(after_pause(shared, now));
        }
    }

    fn give_up(&mut self, shared: &SharedState, now: Time, why: &str, out: &mut Outbox) {
        let Some(transfer) = self.transfer.take() else {
            return;
        };
        if transfer.backup.is_some_and(|backup| backup.snapshot.is_some()) {
            out.push(Output::AbandonSnapshot);
        }
        self.failed(shared, now, transfer.from, why);
    }

    /// Notes why a member has not delivered its state.
    pub(super) fn failed(&mut self, shared: &SharedState, now: Time, member: raft::NodeId, why: &str) {
        mark("state not fetched, the next member is asked");
        self.failures.insert(member, why.to_owned());
        self.not_before = after_pause(shared, now);
    }

    fn take_piece(&mut self, shared: &mut SharedState, now: Time, piece: BackupPiece, out: &mut Outbox) {
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        transfer.repetitions = 0;
        let Some(backup) = &mut transfer.backup else {
            return match opened(shared, piece) {
                Ok(backup) => {
                    transfer.request = BackupRequest::Continue(backup.place.clone());
                    (transfer.phase, transfer.backup) = (Phase::Due(now), Some(backup));
                    self.copied_bytes = 0;
                }
                Err(why) => self.give_up(shared, now, why, out),
            };
        };
        self.copied_bytes += piece.bytes.len() as u64;
        backup.attempt.size_bytes = backup
            .attempt
            .size_bytes
            .or_else(|| announced_bytes(&piece.bytes));
        transfer.phase = Phase::Taking;
        out.push(Output::TakePart {
            from: transfer.from,
            snapshot: *backup.snapshot.get_or_insert_with(|| shared.next_snapshot()),
            last: backup.last,
            // Copied, so that the buffer of the frame is not held while records gather.
            part: Bytes::copy_from_slice(&piece.bytes),
        });
    }

    /// Returns whether no copy is under way, and the disk has no free space for one or each other member has failed.
    pub(super) fn has_no_donor(&self, shared: &SharedState) -> bool {
        let members = shared.raft.configuration().members();
        let has_failed =
            |member: &raft::NodeId| *member == shared.raft.id() || self.failures.contains_key(member);
        !self.is_copying() && (self.shortage.is_some() || members.iter().all(has_failed))
    }

    /// The reason for the wait and its cure, once each other member has failed.
    pub(super) fn obstacle(&self, shared: &SharedState) -> Option<String> {
        if let Some(waiting) = self.shortage {
            return Some(waiting.shortage(shared).to_string());
        }
        let everyone = shared.members.current().everyone();
        let others = everyone.filter(|member| member.identity.0 != shared.raft.id().0);
        let failures = others.map(|member| {
            let why = self.failures.get(&raft::NodeId(member.identity.0))?;
            Some(format!("{}: {why}", member.name))
        });
        Some(format!(
            "no member can send an intact state ({}). This node keeps its files and tries again. If all members stay \
             damaged, restore a backup, or run `raftkv recover --new-cluster --salvage` on one of them, with `--with DIR` for each other",
            failures.collect::<Option<Vec<_>>>()?.join("; ")
        ))
    }
}

fn after_pause(shared: &SharedState, now: Time) -> Time {
    now.after(shared.config.raft.heartbeat_interval * PAUSE)
}

/// Checks the title of a backup.
fn opened(shared: &SharedState, piece: BackupPiece) -> Result<Backup, &'static str> {
    let title = Title::decode(&piece.bytes)?;
    let (index, place) = Index::new(title.index)
        .zip(piece.next)
        .ok_or("its backup is empty")?;
    if index < shared.applied() && !mutant("repair_takes_a_stale_backup") {
        return Err("its state is older than this node's");
    }
    Ok(Backup {
        last: EntryId {
            term: Term(title.term),
            index,
        },
        place,
        snapshot: None,
        attempt: Attempt {
            last: index,
            free_bytes: shared.space.statistics().free_bytes,
            size_bytes: None,
        },
    })
}

impl StateRepair {
    /// Returns whether the transfer waits for the result with this token.
    pub(crate) fn awaits(&self, token: Token) -> bool {
        let phase = self.fetching.transfer.as_ref().map(|transfer| transfer.phase);
        matches!(phase, Some(Phase::Asked { token: asked, .. }) if asked == token)
    }

    /// Handles the result of the awaited request.
    pub(crate) fn answered(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        outcome: ForwardOutcome,
        out: &mut Outbox,
    ) {
        let Some(from) = self.fetching.transfer.as_ref().map(|transfer| transfer.from) else {
            return;
        };
        let ForwardOutcome::Answered(Response { header, outcome }) = outcome else {
            return self.fetching.repeat(shared, now, "it is not reachable", out);
        };
        let is_member = header.cluster == Some(shared.members.current().cluster) && header.node.0 == from.0;
        let why = match outcome {
            _ if !is_member => "another node runs at its address".to_owned(),
            Ok(Answer::Backup(piece)) => return self.fetching.take_piece(shared, now, piece, out),
            Ok(_) => "its answer is no backup".to_owned(),
            Err(failure) if Reason::of(&failure) == Some(Reason::Damaged) => {
                self.pass_over(shared, now, from);
                "it is damaged too".to_owned()
            }
            Err(failure) if failure.code == ErrorCode::PermissionDenied => {
                "its release sends the state only to clients while authentication is enabled, so upgrade it"
                    .to_owned()
            }
            // A large state has many parts, so under load a copy that began again after each refusal would never end.
            Err(failure) if failure.code == ErrorCode::Overloaded && self.fetching.is_copying() => {
                planted!("overload_ends_a_repair" => return self.fetching.give_up(shared, now, "", out));
                return self.fetching.ask_later(shared, now);
            }
            Err(failure) => failure.message,
        };
        self.fetching.give_up(shared, now, &why, out);
    }

    /// Returns whether the transfer stores its parts under this number.
    pub(crate) fn is_taking(&self, snapshot: SnapshotNumber) -> bool {
        let backup = self.fetching.transfer.as_ref().and_then(|it| it.backup.as_ref());
        backup.is_some_and(|backup| backup.snapshot == Some(snapshot))
    }

    /// Handles the result of storing a part.
    pub(crate) fn part_taken(
        &mut self,
        shared: &SharedState,
        now: Time,
        taken: PartOutcome,
        out: &mut Outbox,
    ) {
        let fetching = &mut self.fetching;
        let Some(transfer) = &mut fetching.transfer else {
            return;
        };
        let Some(backup) = &transfer.backup else { return };
        match taken {
            PartOutcome::Wanted(position) => {
                transfer.request = BackupRequest::Continue(place_at(&backup.place, &position));
                transfer.phase = Phase::Due(now);
            }
            PartOutcome::NoFreeSpace => {
                fetching.shortage = Some(Waiting::after(backup.attempt, fetching.shortage, now));
                fetching.give_up(shared, now, NO_FREE_SPACE, out);
            }
            PartOutcome::Broken(why) => {
                fetching.shortage = None;
                fetching.give_up(shared, now, why, out);
            }
            PartOutcome::Whole(received) => {
                self.stage = Stage::Received(Box::new(Fetched {
                    from: transfer.from,
                    last: backup.last,
                    received: *received,
                }));
                (fetching.transfer, fetching.shortage) = (None, None);
            }
        }
    }
}
