//! The hub: start and end of watches, their credit and their progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_protocol::{ErrorCode, Failure, PartKind, Revision, WatchPart, WatchRequest, WhenSlow};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, planted};

use super::catching_up::Window;
use super::feeding::Loading;
use super::groups::{Groups, Side, Wish};
use super::large_parts::LargeParts;
use super::phases::{Phase, Reading, Snapshot, Watch};
use super::queues::{Connection, Held};
use super::slots::Slots;
use super::{ConnectionId, WatchId};

/// Limits of the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HubSettings {
    /// Size at which a part ends, with the next revision, in bytes of keys and values.
    pub part_bytes: u64,
    /// Maximum size of a message, in bytes. One revision can exceed it, which ends the watches concerned.
    pub max_message_bytes: u64,
    /// Maximum size of the queued parts of one connection's watches, in bytes. Beyond it the watches wait as
    /// without credit.
    pub max_queued_bytes: u64,
    /// Budget of the node for the parts that connections share, in bytes. Parts beyond `max_queued_bytes` have a
    /// second budget of this size.
    pub max_held_bytes: u64,
    /// Replaces `max_queued_bytes` for these connections while the budget is used up.
    pub small_queue_bytes: u64,
    /// Number of previous records to read from disk before other watches get their turn. At least 1.
    pub max_reads: usize,
    /// Number of revisions to read from history at once.
    pub window_revisions: u64,
    /// Lag in revisions from which a watch with `LatestPerKey` receives only the latest event of each key.
    pub conflate_after: u64,
    /// Maximum time between the pages of a snapshot. After it the snapshot is released and the watch ends.
    pub held_state_idle: Duration,
    /// Maximum number of matches of events and groups in one portion, to limit memory. The portion ends with
    /// the revision.
    pub max_matches: usize,
}

impl Default for HubSettings {
    fn default() -> HubSettings {
        HubSettings {
            part_bytes: 256 << 10,
            // The rest is for the header of the answer.
            max_message_bytes: raftkv_protocol::MAX_ANSWER_BYTES as u64 - (64 << 10),
            max_queued_bytes: 1 << 20,
            max_held_bytes: 64 << 20,
            small_queue_bytes: 64 << 10,
            max_reads: 256,
            window_revisions: 4096,
            conflate_after: 1024,
            held_state_idle: Duration::from_secs(10),
            max_matches: 100_000,
        }
    }
}

/// Start of a watch.
#[derive(Clone, Debug)]
pub struct Begin {
    /// Request of the client.
    pub request: WatchRequest,
    /// First revision, or snapshot.
    pub start: Start,
    /// Last applied revision. All events after it are passed to the hub.
    pub head: Revision,
    /// Connection of the client.
    pub connection: ConnectionId,
}

/// Starting point of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Starts with this revision.
    From(Revision),
    /// Starts with a snapshot of the state at this revision. The caller holds the state.
    Snapshot(Revision),
}

/// Actions that the hub requests from its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Sends the same part to several watches.
    Send {
        /// Receivers.
        to: Vec<WatchId>,
        /// The part.
        part: WatchPart,
        /// Accounted size for each receiver's connection, in bytes. [`Hub::written`] returns exactly this
        /// amount, or the [`shared_charge`](super::shared_charge) of a connection that shares parts.
        charged: u64,
    },
    /// Releases the state from which the watch's snapshot was read.
    Release(WatchId),
    /// Ends a watch.
    End {
        /// The watch.
        watch: WatchId,
        /// Error for the client; `None`: it ended the watch itself or is gone.
        failure: Option<Failure>,
    },
}

/// Effects, in the order in which to execute them.
pub type Output = Vec<Effect>;

/// State of all watches; see the module `watch`.
#[derive(Debug, Default)]
pub struct Hub {
    pub(super) settings: HubSettings,
    /// Last revision whose events were passed to the hub or skipped.
    pub(super) head: Revision,
    pub(super) watches: Slots<Watch>,
    pub(super) groups: Groups,
    pub(super) connections: BTreeMap<ConnectionId, Connection>,
    /// Connections that may have space for their waiting watches.
    pub(super) waking: BTreeSet<ConnectionId>,
    /// Number of parts made so far, which is also the number of the newest one.
    pub(super) parts_made: u64,
    pub(super) held: Held,
    pub(super) large_parts: LargeParts,
    /// Lagging watches that can receive events, by position.
    pub(super) ready: BTreeSet<(Revision, WatchId)>,
    /// Watches that wait for a future revision.
    pub(super) future: BTreeSet<(Revision, WatchId)>,
    /// Watches that can receive a page of their snapshot.
    pub(super) paging: BTreeSet<WatchId>,
    /// Watch that received the last page.
    pub(super) last_paged: WatchId,
    /// End of the last window. The next one begins with the next watch at or after this revision.
    pub(super) chunked: Revision,
    pub(super) reading: Option<Window>,
    pub(super) loading: Option<Loading>,
    /// Time of the next check of each watch; at most one entry for each.
    timers: BTreeSet<(Time, WatchId)>,
}

impl Hub {
    /// Creates a hub without watches.
    #[must_use]
    pub fn new(settings: HubSettings) -> Hub {
        Hub {
            settings,
            ..Hub::default()
        }
    }

    /// Is there no watch?
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.watches.len() == 0
    }

    /// Number of watches.
    #[must_use]
    pub fn len(&self) -> usize {
        self.watches.len()
    }

    /// Last revision that was delivered or skipped.
    #[must_use]
    pub fn head(&self) -> Revision {
        self.head
    }

    /// Starts a watch and returns its id. The first part confirms the start; with a snapshot, its first page
    /// does.
    ///
    /// # Panics
    /// When the head is older than revisions already passed to the hub.
    pub fn begin(&mut self, now: Time, begin: &Begin, out: &mut Output) -> WatchId {
        assert!(
            begin.head >= self.head,
            "a watch begins at {}, but events up to {} were applied before",
            begin.head,
            self.head
        );
        self.jump(begin.head);
        let group = self.groups.join(Wish::of(&begin.request));
        let phase = match begin.start {
            Start::From(next) => Phase::CatchingUp {
                next,
                reading: Reading::Starved,
            },
            Start::Snapshot(at) => Phase::Snapshot(Box::new(Snapshot {
                at,
                after: None,
                held_until: now.after(self.settings.held_state_idle),
                is_read: false,
            })),
        };
        let watch = Watch {
            group,
            connection: begin.connection,
            when_slow: begin.request.when_slow,
            progress: begin
                .request
                .progress_ms
                .map(|ms| Duration::from_millis(ms.max(MIN_PROGRESS_MS).into())),
            last_sent: now,
            last_event: match begin.start {
                Start::From(next) => Revision(next.0.saturating_sub(1)),
                Start::Snapshot(at) => at,
            },
            is_patient: false,
            timer: Time::NEVER,
            credit: begin.request.credit_bytes.into(),
            is_metered: true,
            turn: self.parts_made,
            phase,
        };
        let mut look_at = watch.progress.map_or(Time::NEVER, |progress| now.after(progress));
        let id = WatchId(self.watches.insert(watch));
        let connection = self.connections.entry(begin.connection).or_default();
        connection.watches.insert(id);
        match begin.start {
            Start::From(next) => {
                out.push(start_confirmed(id, next));
                self.move_to(id, next);
            }
            Start::Snapshot(_) => {
                look_at = look_at.min(now.after(self.settings.held_state_idle));
                self.settle(id);
            }
        }
        self.arm(id, look_at);
        id
    }

    /// Adds credit to a watch.
    pub fn credit(&mut self, id: WatchId, bytes: u32) {
        if let Some(watch) = self.watches.get_mut(id.0) {
            // No client can want more, and the sum never overflows.
            watch.credit = watch.credit.saturating_add(bytes.into()).min(i64::from(u32::MAX));
            planted!("watch_not_woken_by_credit" => return);
            self.settle(id);
        }
    }

    /// Exempts a watch from credit, and allows it messages of four times the size limit. The queue of its connection still
    /// limits its memory.
    pub fn limit_by_queue_only(&mut self, id: WatchId) {
        if let Some(watch) = self.watches.get_mut(id.0) {
            watch.is_metered = false;
        }
    }

    /// Revision up to which all watches of a connection have their events; `None`: one of them is not live.
    #[must_use]
    pub fn progress_of(&self, connection: ConnectionId) -> Option<Revision> {
        let is_live = |id: &WatchId| {
            self.watches
                .get(id.0)
                .is_some_and(|watch| matches!(watch.phase, Phase::Live))
        };
        self.connections
            .get(&connection)?
            .watches
            .iter()
            .all(is_live)
            .then_some(self.head)
    }

    /// Ends a watch at the client's request.
    pub fn cancel(&mut self, id: WatchId, out: &mut Output) {
        self.end(id, None, out);
    }

    /// Ends a watch with an error for its client.
    pub fn fail(&mut self, id: WatchId, failure: Failure, out: &mut Output) {
        self.end(id, Some(failure), out);
    }

    /// Ends the watches of a closed connection.
    pub fn closed(&mut self, connection: ConnectionId, out: &mut Output) {
        let Some(gone) = self.connections.get(&connection) else {
            return;
        };
        for id in gone.watches.clone() {
            self.end(id, None, out);
        }
        self.remove_connection(connection);
    }

    /// Ends all watches, because this node stops serving.
    pub fn end_all(&mut self, failure: &Failure, out: &mut Output) {
        let all: Vec<u64> = self.watches.names().collect();
        for id in all {
            self.end(WatchId(id), Some(failure.clone()), out);
        }
    }

    /// Ends the watches that read a snapshot from before `revision`, whose files take disk space (R130).
    pub fn end_snapshots_before(&mut self, revision: Revision, out: &mut Output) {
        let is_old = |id: &u64| {
            let phase = self.watches.get(*id).map(|watch| &watch.phase);
            matches!(phase, Some(Phase::Snapshot(snapshot)) if snapshot.at < revision)
        };
        for id in Vec::from_iter(self.watches.names().filter(is_old)) {
            let message = "the disk is nearly full, so the initial snapshot of this watch was released; restart the watch";
            self.end(
                WatchId(id),
                Some(Failure::new(ErrorCode::WatchTooSlow, message)),
                out,
            );
        }
    }

    /// Sends progress to watches without recent events, and releases snapshots that are not read.
    pub fn tick(&mut self, now: Time, out: &mut Output) {
        let mut notified = Vec::new();
        while let Some((at, id)) = self.timers.first().copied()
            && at <= now
        {
            self.timers.pop_first();
            self.look_at(now, id, &mut notified, out);
        }
        if !notified.is_empty() {
            mark("watch: progress sent");
            let through = self.head;
            planted!("watch_progress_ahead_of_events" => let through = Revision(through.0 + 1));
            out.push(Effect::Send {
                to: notified,
                part: empty_part(PartKind::Progress, through),
                charged: 0,
            });
        }
    }

    /// Time for the next call of [`Hub::tick`].
    #[must_use]
    pub fn next_tick(&self) -> Time {
        self.timers.first().map_or(Time::NEVER, |(at, _)| *at)
    }

    fn look_at(&mut self, now: Time, id: WatchId, notified: &mut Vec<WatchId>, out: &mut Output) {
        let connection = self.watches.get(id.0).map(|watch| watch.connection);
        let has_room = connection.is_some_and(|connection| self.has_space(connection));
        let Some(watch) = self.watches.get_mut(id.0) else {
            return;
        };
        watch.timer = Time::NEVER;
        let progress = watch.progress;
        if let Phase::Snapshot(snapshot) = &watch.phase {
            let until = snapshot.held_until;
            if until <= now {
                mark("watch: a held state was given back unread");
                self.end(id, Some(snapshot_too_slow()), out);
            } else {
                let progress = progress.map_or(Time::NEVER, |progress| now.after(progress));
                self.arm(id, until.min(progress));
            }
            return;
        }
        let Some(progress) = progress else {
            return;
        };
        let mut due = watch.last_sent.after(progress);
        if due <= now {
            match watch.phase {
                Phase::Live if has_room => {
                    watch.last_sent = now;
                    notified.push(id);
                }
                // A client resumes after `through`, so the head would move the start of its watch back.
                Phase::Future { next } if has_room => out.push(start_confirmed(id, next)),
                Phase::Live | Phase::Future { .. } | Phase::CatchingUp { .. } | Phase::Snapshot(_) => {}
            }
            due = now.after(progress);
        }
        self.arm(id, due);
    }

    fn arm(&mut self, id: WatchId, at: Time) {
        let Some(watch) = self.watches.get_mut(id.0) else {
            return;
        };
        self.timers.remove(&(watch.timer, id));
        watch.timer = at;
        if at < Time::NEVER {
            self.timers.insert((at, id));
        }
    }

    /// Can the watch receive parts that cost credit?
    pub(super) fn has_room(&self, watch: &Watch) -> bool {
        watch.credit > 0 && self.has_space(watch.connection)
    }

    /// Resumes or suspends a watch that needs credit or space in its connection's queue.
    pub(super) fn settle(&mut self, id: WatchId) {
        let Some(watch) = self.watches.get(id.0) else {
            return;
        };
        let has_room = self.has_room(watch);
        let (group, connection, has_credit) = (watch.group, watch.connection, watch.credit > 0);
        let turn = (watch.turn, id);
        let is_waiting = match &watch.phase {
            Phase::Live | Phase::Future { .. } => return,
            Phase::Snapshot(snapshot) => {
                match has_room && !snapshot.is_read {
                    true => self.paging.insert(id),
                    false => self.paging.remove(&id),
                };
                !has_room
            }
            Phase::CatchingUp { next, reading } => {
                let (next, reading) = (*next, *reading);
                match (reading, has_room) {
                    (Reading::Starved, true) => {
                        self.ready.insert((next, id));
                        self.groups.add(group, Side::CatchingUp, id);
                        self.set_phase(
                            id,
                            Phase::CatchingUp {
                                next,
                                reading: Reading::Ready,
                            },
                        );
                    }
                    (Reading::Ready, false) => {
                        self.take_off(id);
                        self.set_phase(
                            id,
                            Phase::CatchingUp {
                                next,
                                reading: Reading::Starved,
                            },
                        );
                    }
                    (Reading::Starved, false) | (Reading::Ready, true) => {}
                }
                !has_room
            }
        };
        if let Some(connection) = self.connections.get_mut(&connection) {
            match is_waiting && has_credit {
                true => connection.starved.insert(turn),
                false => connection.starved.remove(&turn),
            };
        }
    }

    /// Suspends a lagging watch that was ready, but has received nothing.
    pub(super) fn pass_over(&mut self, id: WatchId) {
        if let Some(connection) = self.connection_of(id) {
            connection.note_passed_over();
        }
        self.settle(id);
    }

    /// Puts a watch that has advanced after the others of its connection.
    pub(super) fn end_turn(&mut self, id: WatchId) {
        if let Some(watch) = self.watches.get_mut(id.0)
            && let Some(connection) = self.connections.get_mut(&watch.connection)
        {
            connection.starved.remove(&(watch.turn, id));
            watch.turn = self.parts_made;
        }
    }

    pub(super) fn set_phase(&mut self, id: WatchId, phase: Phase) {
        if let Some(watch) = self.watches.get_mut(id.0) {
            watch.phase = phase;
        }
    }

    /// Sets the position of a watch, which has received everything before `next`, and the phase that follows
    /// from it.
    pub(super) fn move_to(&mut self, id: WatchId, next: Revision) {
        self.end_turn(id);
        self.take_off(id);
        let Some(watch) = self.watches.get(id.0) else {
            return;
        };
        let group = watch.group;
        let first_to_come = Revision(self.head.0 + 1);
        if next > first_to_come {
            mark("watch: waits for a revision");
            self.future.insert((next, id));
            self.set_phase(id, Phase::Future { next });
        } else if next == first_to_come {
            self.groups.add(group, Side::Live, id);
            self.set_phase(id, Phase::Live);
        } else {
            let reading = Reading::Starved;
            self.set_phase(id, Phase::CatchingUp { next, reading });
            self.settle(id);
        }
    }

    /// Removes a watch from all lists of its phase.
    pub(super) fn take_off(&mut self, id: WatchId) {
        let Some(watch) = self.watches.get(id.0) else {
            return;
        };
        let group = watch.group;
        match &watch.phase {
            Phase::Snapshot(_) => {
                self.paging.remove(&id);
            }
            Phase::CatchingUp { next, reading } => {
                if *reading == Reading::Ready {
                    self.ready.remove(&(*next, id));
                    self.groups.take_off(group, Side::CatchingUp, id);
                }
            }
            Phase::Future { next } => {
                self.future.remove(&(*next, id));
            }
            Phase::Live => self.groups.take_off(group, Side::Live, id),
        }
    }

    pub(super) fn end(&mut self, id: WatchId, failure: Option<Failure>, out: &mut Output) {
        self.take_off(id);
        let Some(watch) = self.watches.remove(id.0) else {
            return;
        };
        self.timers.remove(&(watch.timer, id));
        self.groups.leave(watch.group);
        if let Some(connection) = self.connections.get_mut(&watch.connection) {
            connection.watches.remove(&id);
            connection.starved.remove(&(watch.turn, id));
            if connection.watches.is_empty() {
                self.remove_connection(watch.connection);
            }
        }
        if matches!(watch.phase, Phase::Snapshot(_)) {
            out.push(Effect::Release(id));
        }
        out.push(Effect::End { watch: id, failure });
    }

    /// Handles a live watch that could not receive an event at revision `first`.
    pub(super) fn begin_to_lag(&mut self, id: WatchId, first: Revision, out: &mut Output) {
        let Some(watch) = self.watches.get(id.0) else {
            return;
        };
        match watch.when_slow {
            WhenSlow::Drop => {
                mark("watch: dropped, it was slow");
                self.end(id, Some(too_slow()), out);
            }
            WhenSlow::EveryEvent | WhenSlow::LatestPerKey => {
                mark("watch: began to lag");
                planted!("watch_event_lost_when_it_begins_to_lag" => let first = Revision(first.0 + 1));
                self.read_from(id, first);
            }
        }
    }

    /// Lets the watch read history, beginning with `next`.
    pub(super) fn read_from(&mut self, id: WatchId, next: Revision) {
        let reading = Reading::Starved;
        self.take_off(id);
        self.set_phase(id, Phase::CatchingUp { next, reading });
        self.settle(id);
    }
}

/// Minimum interval between progress messages.
const MIN_PROGRESS_MS: u32 = 100;

pub(super) fn empty_part(kind: PartKind, through: Revision) -> WatchPart {
    WatchPart {
        kind,
        through,
        events: Vec::new(),
    }
}

/// Tells a watch that it has everything before `next`.
fn start_confirmed(id: WatchId, next: Revision) -> Effect {
    Effect::Send {
        to: vec![id],
        part: empty_part(PartKind::Progress, Revision(next.0 - 1)),
        charged: 0,
    }
}

fn too_slow() -> Failure {
    Failure::new(
        ErrorCode::WatchTooSlow,
        "changes arrived faster than this client received them, and the watch was requested to end in that \
         case",
    )
}

fn snapshot_too_slow() -> Failure {
    Failure::new(
        ErrorCode::WatchTooSlow,
        "the client did not read the initial snapshot of this watch in time, so it was released; restart the \
         watch",
    )
}
