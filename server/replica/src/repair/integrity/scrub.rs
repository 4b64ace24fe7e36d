//! The scrub: compares the stored records of all members chunk by chunk, through the log (R47).
//!
//! ```text
//! leader:  due ─(Command::Scrub)─► proposed ─(applied)─► reading ─(Scrubbed)─► broadcasts its hash
//! others:                                    (applied)─► reading ─(Scrubbed)─► compare their hash with it
//! ```
//! A chunk is a range of keys, limited in keys and bytes by the log entry that selects it. Each replica takes
//! a snapshot view when it applies that entry, and reads the chunk outside of the node's thread. The leader's
//! chunk determines where the next one begins. Differing hashes are judged like those of effects
//! (`divergence.rs`).
//!
//! **Pace.** One chunk at a time, at intervals of [`ScrubConfig::pace`]. A pass over all keys begins
//! [`ScrubConfig::interval`] after the start of the previous one. So the log grows by one small entry per
//! chunk and pass, even without writes: data that nobody writes is what silently decays. There is no scrub if
//! nothing was ever written or there is only one member.
//!
//! **Best effort.** A replica skips a chunk if it is down, is still reading another chunk, has little disk
//! space, or has flushed past the entry before it could read. The next pass covers the chunk again. Every
//! node knows the progress of a pass from the log, so a new leader continues it; statistics restart with the
//! process.
//!
//! **The first pass** of a process begins [`ScrubConfig::first`] after there is something to compare, unless
//! one is in progress by then. An operator can request a pass earlier (`requests.rs`), also when
//! automatic passes are off.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::{CheckedCommand, Revision};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{self as raft, EntryId, Index, RoleName, Term, Time};
use raftkv_store::{Overtaken, ScrubJob, ScrubNumber, ScrubParams, Scrubbed};

use super::Integrity;
use super::divergence::Piece;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::{LogEvent, Output, ScrubConfig};

/// Progress of the scrub, as seen by one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubStatus {
    /// Number of keys that this node has hashed in the current or last pass.
    pub keys: u64,
    /// Last pass whose end this node has seen.
    pub complete: Option<CompletePass>,
}

/// A completed pass over all keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletePass {
    /// Index of the entry of its last chunk.
    pub last: Index,
    /// Time at which that chunk was read.
    pub at: Time,
    /// Number of keys that this node has hashed in the pass.
    pub keys: u64,
}

/// A chunk that is being read.
#[derive(Debug)]
struct Reading {
    scrub: ScrubNumber,
    at: Index,
    from: Bytes,
}

/// State of the scrub on this node.
#[derive(Debug)]
pub(super) struct Scrub {
    number: ScrubNumber,
    /// One chunk at a time, so that the memory and files that it holds are limited.
    reading: Option<Reading>,
    /// Snapshot view of a chunk, to be read after this batch.
    held: Option<ScrubJob>,
    /// Term in which this leader has proposed the pending chunk. It is applied in that term, or lost with the
    /// leadership.
    proposed: Option<Term>,
    /// First key of the next chunk; empty: a new pass begins.
    next: Bytes,
    next_at: Time,
    /// Whether there was anything to compare at the last check.
    is_filled: bool,
    /// Whether an operator has requested a pass that has not started yet.
    is_asked: bool,
    /// Statistics of the current or last pass.
    pub(super) pass: Option<Pass>,
    complete: Option<CompletePass>,
}

/// Statistics of a pass, as seen by this node.
#[derive(Debug)]
pub(super) struct Pass {
    began_at: Time,
    /// Index and log time of the entries of its first and its latest chunk.
    pub(super) first: (Index, u64),
    pub(super) last: (Index, u64),
    pub(super) has_ended: bool,
    pub(super) pieces: u64,
    /// Number of chunks that this node did not hash.
    pub(super) left_out: u64,
    pub(super) keys: u64,
    pub(super) bytes: u64,
    /// Number of chunks in which each member had the same hash, and the index of the last one: where members
    /// differ, each hash is sent twice.
    pub(super) agreed: BTreeMap<raft::NodeId, (u64, Index)>,
}

impl Pass {
    fn begin(now: Time, at: (Index, u64)) -> Pass {
        Pass {
            began_at: now,
            first: at,
            last: at,
            has_ended: false,
            pieces: 0,
            left_out: 0,
            keys: 0,
            bytes: 0,
            agreed: BTreeMap::new(),
        }
    }
}

impl Scrub {
    pub(super) fn new(now: Time, config: &ScrubConfig) -> Scrub {
        Scrub {
            number: ScrubNumber(1),
            reading: None,
            held: None,
            proposed: None,
            next: Bytes::new(),
            next_at: now.after(config.pace),
            is_filled: false,
            is_asked: false,
            pass: None,
            complete: None,
        }
    }

    pub(super) fn status(&self) -> ScrubStatus {
        ScrubStatus {
            keys: self.pass.as_ref().map_or(0, |pass| pass.keys),
            complete: self.complete,
        }
    }

    /// Returns whether a pass has started and its last chunk is not read yet, even if the leader has changed.
    fn is_under_way(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| !pass.has_ended)
    }

    /// Requests a pass, unless one is in progress.
    pub(super) fn ask(&mut self, now: Time) {
        if !self.is_under_way() {
            mark("scrub asked for");
            (self.is_asked, self.next_at) = (true, now);
            self.next = Bytes::new();
        }
    }

    /// Notes that a member has the same hash for the chunk of this entry.
    pub(super) fn agreed(&mut self, member: raft::NodeId, at: Index) {
        let Some(pass) = self.pass.as_mut().filter(|pass| pass.first.0 <= at) else {
            return;
        };
        let agreed = pass.agreed.entry(member);
        agreed
            .and_modify(|(pieces, last)| {
                if at > *last {
                    (*pieces, *last) = (*pieces + 1, at);
                }
            })
            .or_insert((1, at));
    }

    /// Counts the pending chunk as skipped.
    fn leave_out(&mut self) {
        if let Some(pass) = &mut self.pass {
            pass.left_out += 1;
        }
    }

    /// Skips the chunk that is being read, because the store was replaced.
    pub(super) fn forget_reading(&mut self) {
        if self.reading.is_some() {
            self.leave_out();
        }
        (self.reading, self.held) = (None, None);
    }
}

impl Integrity {
    /// Proposes the next chunk, once the previous one is applied and read.
    pub(crate) fn propose(&mut self, shared: &mut SharedState, now: Time) {
        self.look_for_something_to_compare(shared, now);
        if now < self.next_scrub(shared) {
            return;
        }
        let ScrubConfig {
            piece_keys,
            piece_bytes,
            pace,
            ..
        } = shared.config.scrub;
        let command = CheckedCommand::scrub(&self.scrub.next, piece_keys, piece_bytes);
        self.scrub.next_at = now.after(pace);
        // If the proposal is refused, the leader is busy and tries again later.
        if shared.propose_own(now, &command).is_ok() {
            mark("scrub proposed");
            self.scrub.proposed = Some(shared.raft.term());
        }
    }

    fn look_for_something_to_compare(&mut self, shared: &mut SharedState, now: Time) {
        if self.scrub.is_filled || shared.store.revision() <= Revision(1) {
            return;
        }
        self.scrub.is_filled = true;
        if self.scrub.pass.is_none() && !self.scrub.is_asked {
            self.scrub.next_at = self.scrub.next_at.max(now.after(shared.config.scrub.first));
        }
    }

    /// Time at which the leader proposes the next chunk; never, if it must not.
    pub(super) fn next_scrub(&self, shared: &SharedState) -> Time {
        let is_wanted =
            shared.config.scrub.interval.is_some() || self.scrub.is_asked || self.scrub.is_under_way();
        let may_ask = shared.raft.role() == RoleName::Leader
            && is_wanted
            && self.scrub.proposed != Some(shared.raft.term())
            && self.scrub.reading.is_none()
            && shared.store.revision() > Revision(1)
            && self.takes_part_in_scrubs(shared);
        if may_ask { self.scrub.next_at } else { Time::NEVER }
    }

    /// Returns whether there are other members, and this node's data is worth comparing. On a nearly full
    /// disk no snapshot view is taken, because it keeps files that compactions have replaced.
    fn takes_part_in_scrubs(&self, shared: &SharedState) -> bool {
        shared.raft.configuration().members().len() > 1
            && shared.quarantine.as_ref().is_none()
            && !shared.space.is_low()
    }

    /// Handles an applied scrub entry, which selects a chunk.
    pub(super) fn scrub_applied(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        id: EntryId,
        wanted: ScrubParams,
    ) {
        self.scrub.proposed.take_if(|term| *term <= id.term);
        self.note_piece(shared, now, id.index, &wanted);
        // Kept until the chunk is read, so that the leader of that time proposes it again.
        self.scrub.next = wanted.from.clone();
        self.scrub.next_at = now.after(shared.config.scrub.pace);
        if !self.takes_part_in_scrubs(shared) {
            self.scrub.leave_out();
            return;
        }
        if self.scrub.reading.is_some() {
            self.scrub.leave_out();
            mark("scrub left out, another one is read");
            return;
        }
        let number = self.scrub.number;
        self.scrub.number = ScrubNumber(number.0 + 1);
        self.scrub.reading = Some(Reading {
            scrub: number,
            at: id.index,
            from: wanted.from.clone(),
        });
        self.scrub.held = Some(shared.store.scrub_job(number, wanted));
    }

    /// Updates the progress of the pass, whether or not this node reads the chunk.
    fn note_piece(&mut self, shared: &mut SharedState, now: Time, index: Index, wanted: &ScrubParams) {
        let at = (index, shared.store.log_time_us());
        if wanted.from.is_empty() {
            self.scrub.is_asked = false;
            self.files.want();
            self.scrub.pass = Some(Pass::begin(now, at));
        }
        // If the pass was in progress when this process started, the statistics begin here.
        let pass = self.scrub.pass.get_or_insert_with(|| Pass::begin(now, at));
        (pass.last, pass.has_ended) = (at, false);
    }

    /// Starts reading the pending chunk.
    pub(super) fn submit_scrub(&mut self, shared: &SharedState, out: &mut Outbox) {
        let Some(job) = self.scrub.held.take() else {
            return;
        };
        planted!("scrub_of_a_later_state" => let job = shared.store.scrub_job(job.scrub, job.wanted));
        let store = shared.store_number;
        out.push(Output::Scrub {
            store,
            job: Box::new(job),
        });
    }

    /// Handles a chunk that was read.
    pub(crate) fn scrubbed(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        (scrub, outcome): (ScrubNumber, Result<Scrubbed, Overtaken>),
        out: &mut Outbox,
    ) {
        let Some(reading) = self.scrub.reading.take_if(|reading| reading.scrub == scrub) else {
            return;
        };
        let Ok(scrubbed) = outcome else {
            self.scrub.leave_out();
            mark("scrub overtaken by a flush");
            return;
        };
        let Scrubbed {
            hash,
            keys,
            bytes,
            next,
        } = scrubbed;
        if let Some(pass) = &mut self.scrub.pass {
            pass.pieces += 1;
            pass.keys += keys;
            pass.bytes += bytes;
        }
        self.scrub.next = next.clone().unwrap_or_default();
        if next.is_none() {
            self.pass_ended(shared, now, reading.at, out);
        }
        let piece = Piece {
            at: reading.at,
            hash,
            from: reading.from,
            next,
        };
        self.compare_records(shared, piece, out);
    }

    fn pass_ended(&mut self, shared: &mut SharedState, now: Time, last: Index, out: &mut Outbox) {
        mark("scrub went over all keys");
        let Some(pass) = &mut self.scrub.pass else {
            return;
        };
        pass.has_ended = true;
        let (keys, began_at) = (pass.keys, pass.began_at);
        self.scrub.complete = Some(CompletePass { last, at: now, keys });
        if let Some(interval) = shared.config.scrub.interval {
            self.scrub.next_at = self.scrub.next_at.max(began_at.after(interval));
        }
        out.log_event(LogEvent::RecordsScrubbed { keys, last });
    }
}
