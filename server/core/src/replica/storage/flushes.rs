//! The flush cycle, which makes the content of memory durable: freeze the memtable, sync its events to
//! history, flush it to the LSM store, cut the log, trim history.
//!
//! ```text
//! Idle ──(large or old: freeze, Seal)──► Sealing ──(Sealed, log is durable: FlushMemtable)──► Flushing
//!   ▲                                                                                             │
//!   └──────────────────────────────────(MemtableFlushed: CutLog)──────────────────────────────────┘
//! ```
//! Nothing here blocks: effects start a step, and the event that reports its end starts the next one. Each
//! step begins only after the previous one is durable, so every state that a crash leaves can be recovered.
//! A step that finds the disk full is repeated after a later measurement of the free space.
//!
//! # Invariants
//! * History explains at least everything that the LSM store holds.
//! * The log holds at least everything that the LSM store does not hold.
//! * The LSM store holds nothing that is beyond the end of the log.

use std::collections::VecDeque;
use std::sync::Arc;

use raftkv_protocol::{CheckedCommand, Command, Revision, decode_command};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{Entry, EntryId, EntryKind, Index, RoleName, Term, Time};

use super::answer_limits::AnswerLimits;
use super::history_age::HistoryAge;
use super::history_count::HistoryCount;
use super::history_limits::{oldest_beside_a_put, oldest_within_limits};
use super::last_trim::LastTrim;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::types::config::RetentionConfig;
use crate::replica::writing::throttle::FlushRate;
use crate::replica::{LogEvent, Output};
use crate::store::history::HistoryStatistics;
use crate::store::{ImmutableMemtable, MemtableNumber, StoreNumber};

/// Maximum size of the events that neither the memtable nor the log counts. An update that keeps a value is a small entry,
/// and replaces a record of the same size, but its event has the whole value.
const MOST_ADDED_EVENT_BYTES: u64 = 8 << 20;

/// Approximate number of points at which the retained part of the log can be cut.
const MARKS_A_TAIL: u64 = 16;

/// Amount of log retained for a follower that is catching up, as a multiple of the usual amount. Sending a
/// snapshot of a large state can take longer than a busy log needs to grow by the usual amount. If the
/// entries after the snapshot were gone when it arrives, the follower would need another snapshot, forever.
const CATCH_UP_TAILS: u64 = 16;

/// Bytes that each write counts besides its entries. A write takes at least a block of 4096 bytes in the log
/// files, and a quarter of that is counted. With small writes the files take up to four times the configured
/// size, and still reach back for about a minute.
const TAIL_BYTES_A_WRITE: u64 = 1024;

/// Part of the log that a follower needs to catch up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    /// First entry that the follower needs.
    pub(crate) from: Index,
    /// Size of the snapshot that was sent to the follower, in bytes. The same amount of log is retained for
    /// it, if that is more than `CATCH_UP_TAILS` allow. Then one snapshot suffices wherever it is sent faster
    /// than the log grows, and the log takes no more space than the state.
    pub(crate) snapshot_bytes: u64,
}

#[derive(Debug)]
enum Phase {
    Idle,
    /// The seal has found the disk full.
    Unsealed(Arc<ImmutableMemtable>),
    Sealing(Arc<ImmutableMemtable>),
    /// The events are durable. Some entries may be applied but not yet durable in this node's log.
    Sealed(Arc<ImmutableMemtable>),
    Flushing {
        immutable: Arc<ImmutableMemtable>,
        since: Time,
    },
}

/// State of the flush cycle.
#[derive(Debug)]
pub(crate) struct FlushCycle {
    phase: Phase,
    /// Time of the last freeze (or of the process start), and the last applied entry at that time.
    frozen_at: Time,
    frozen_through: Index,
    /// Last entry that the LSM store holds.
    in_base: Index,
    /// Oldest revision of history at that time.
    frozen_oldest: Revision,
    /// Size of the values that the frozen memtable deletes.
    frozen_deleted_bytes: u64,
    last_trim: LastTrim,
    /// Bytes of the entries applied since then, and since the process started.
    log_bytes: u64,
    total_log_bytes: u64,
    /// Bytes by which their large events exceed twice their size.
    added_event_bytes: u64,
    /// Number of log writes since then.
    log_writes: u64,
    /// Points at which the log can be cut: an index, and the total bytes of entries up to it. Ascending.
    marks: VecDeque<(Index, u64)>,
    /// Last entry that was cut from the log, and the first entry that the log was last asked to keep.
    log_base: Index,
    cut: Index,
    /// Oldest revision that history was last asked to keep.
    trimmed: Revision,
    /// Oldest revision to keep, as last proposed by this leader, and the term of the proposal. It is
    /// committed in that term, or lost with the leadership.
    trim_proposed: Option<(Term, Revision)>,
    /// Statistics of history after the last flush.
    history: Option<HistoryStatistics>,
    rate: FlushRate,
    age: HistoryAge,
    count: HistoryCount,
    answers: AnswerLimits,
}

impl FlushCycle {
    pub(crate) fn new(core: &Core, base: Index, now: Time) -> FlushCycle {
        let applied = core.applied();
        FlushCycle {
            phase: Phase::Idle,
            frozen_at: now,
            frozen_through: applied,
            in_base: applied,
            frozen_oldest: core.store.oldest_kept(),
            frozen_deleted_bytes: 0,
            last_trim: LastTrim::new(&core.store),
            log_bytes: 0,
            total_log_bytes: 0,
            added_event_bytes: 0,
            log_writes: 0,
            marks: VecDeque::from([(applied, 0)]),
            log_base: base,
            cut: base.next(),
            trimmed: Revision(0),
            trim_proposed: None,
            history: None,
            rate: FlushRate::default(),
            age: HistoryAge::new(core.config.retention.history.max_age_us, &core.store),
            count: HistoryCount(now),
            answers: AnswerLimits::default(),
        }
    }

    /// Measured flush rate, while a flush is in progress.
    pub(crate) fn rate_in_progress(&self) -> Option<FlushRate> {
        (!self.is_idle()).then_some(self.rate)
    }

    /// The memtable that is being flushed.
    pub(crate) fn in_progress(&self) -> Option<MemtableNumber> {
        match &self.phase {
            Phase::Idle => None,
            Phase::Unsealed(immutable)
            | Phase::Sealing(immutable)
            | Phase::Sealed(immutable)
            | Phase::Flushing { immutable, .. } => Some(immutable.number()),
        }
    }

    /// Returns whether a flush is in progress, and the active memtable is three quarters full.
    pub(crate) fn is_urgent(&self, core: &Core) -> bool {
        !self.is_idle() && core.store.memtables_bytes().1 >= core.store.budget().memtable_bytes() / 4 * 3
    }

    /// Last entry that was cut from the log.
    pub(crate) fn log_base(&self) -> Index {
        self.log_base
    }

    /// Last entry that the LSM store holds, also during a flush.
    pub(crate) fn in_base(&self) -> Index {
        self.in_base
    }

    fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    /// Last entry that the LSM store holds; `None` while a flush is in progress.
    pub(crate) fn flushed_through(&self) -> Option<Index> {
        self.is_idle().then_some(self.frozen_through)
    }

    /// Counts a write to the log.
    pub(crate) fn note_written(&mut self) {
        self.log_writes += 1;
        self.total_log_bytes += TAIL_BYTES_A_WRITE;
    }

    pub(crate) fn note_applied(&mut self, index: Index, size_bytes: usize, retention: &RetentionConfig) {
        self.log_bytes += size_bytes as u64;
        self.total_log_bytes += size_bytes as u64;
        let is_far = self.marks.back().is_none_or(|(marked, bytes)| {
            self.total_log_bytes - bytes > retention.log_tail_bytes / MARKS_A_TAIL
                || index.distance_from(*marked) > retention.log_tail_entries / MARKS_A_TAIL
        });
        if is_far {
            self.mark(index);
        }
    }

    /// Counts the events of an applied entry, as far as its own size does not account for them.
    pub(crate) fn note_events(&mut self, event_bytes: usize, entry_bytes: usize) {
        self.added_event_bytes += event_bytes.saturating_sub(2 * entry_bytes) as u64;
    }

    fn mark(&mut self, index: Index) {
        if self.marks.back().is_none_or(|(marked, _)| *marked < index) {
            self.marks.push_back((index, self.total_log_bytes));
        }
    }

    /// Returns the first entry to keep in the log when the LSM store holds everything up to `flushed`. Kept
    /// are a limited number of entries and bytes for lagging followers, and up to a multiple of that for
    /// `needs`.
    fn keep_from(&mut self, flushed: Index, needs: &[Need], retention: &RetentionConfig) -> Index {
        let of_flushed = self.marks.iter().rev().find(|(index, _)| *index <= flushed);
        let flushed_bytes = of_flushed.map_or(0, |(_, bytes)| *bytes);
        let mut is_cut = false;
        while let Some(&(index, bytes)) = self.marks.front() {
            let lag_bytes = flushed_bytes.saturating_sub(bytes);
            let is_within = |tails: u64| {
                lag_bytes <= retention.log_tail_bytes.saturating_mul(tails)
                    && flushed.distance_from(index) <= retention.log_tail_entries.saturating_mul(tails)
            };
            let next = self.marks.get(1).map_or(flushed, |(index, _)| *index);
            let is_granted = |need: &Need| is_within(CATCH_UP_TAILS) || lag_bytes <= need.snapshot_bytes;
            let is_needed = needs.iter().any(|need| need.from <= next && is_granted(need));
            if is_within(1) || is_needed || index >= flushed {
                break;
            }
            self.marks.pop_front();
            is_cut = true;
        }
        if let (true, Some((index, _))) = (is_cut, self.marks.front()) {
            self.cut = self.cut.max((*index).min(flushed).next());
        }
        self.cut
    }
}

impl FlushCycle {
    /// Returns whether `entry` must wait for a flush, because the memtables or their events are full, or the
    /// before-images of deleted records would take too much disk space. An entry that trims history never
    /// waits for disk space, since it frees some. An entry that has begun never waits, since no flush can
    /// start before its end. A leader whose flush waits for space applies what fits in memory, so that reads work.
    pub(crate) fn must_wait(&self, core: &Core, entry: &Entry) -> bool {
        let has_many_events = self.added_event_bytes >= MOST_ADDED_EVENT_BYTES;
        let serves_reads = core.raft.role() == RoleName::Leader && core.space.flush_waits();
        if core.store.is_within_entry() || (serves_reads && core.store.fits_in_memory() && !has_many_events) {
            return false;
        }
        // A full memtable also waits for its own freeze, which the next entry would prevent if it stopped halfway.
        let will_get_room = !self.is_idle() || core.applied() > self.frozen_through;
        let is_full = will_get_room && core.store.memtables_bytes().1 >= core.store.budget().memtable_bytes();
        is_full || has_many_events || (self.takes_too_much_away(core) && !gives_history_up(entry))
    }

    /// Returns whether no before-images are needed any more. If they are, the entry that trims history is on
    /// its way, provided that the leader's disk is full too.
    fn is_history_given_up(&self, core: &Core) -> bool {
        core.store.deleted_bytes() == 0 || core.store.oldest_kept() == core.store.revision()
    }

    /// Returns whether the before-images of the records deleted in this memtable would take too much of the
    /// disk reserve.
    fn takes_too_much_away(&self, core: &Core) -> bool {
        let may_take = core.space.images_bytes();
        may_take.is_some_and(|most| core.store.deleted_bytes() > most)
    }

    /// Freezes the active memtable if one of the triggers applies, or another part needs the entries up to `wanted`.
    pub(crate) fn freeze_if_due(
        &mut self,
        core: &mut Core,
        now: Time,
        wanted: Option<Index>,
        out: &mut Outbox,
    ) {
        self.last_trim.follow(&core.store, now);
        let is_changed = core.applied() > self.frozen_through || now >= self.last_trim.flush_at();
        if !self.is_idle() || !is_changed || core.store.is_within_entry() {
            return;
        }
        let (_, active) = core.store.memtables_bytes();
        let is_due = active >= self.in_turn(core, core.store.budget().freeze_bytes())
            || self.log_bytes >= self.in_turn(core, core.config.retention.freeze_log_bytes)
            || self.log_writes >= self.in_turn(core, core.config.retention.freeze_log_writes)
            || self.added_event_bytes >= MOST_ADDED_EVENT_BYTES
            || now >= self.next_freeze(core)
            || wanted > Some(self.frozen_through)
            || self.takes_too_much_away(core)
            || (core.space.is_low() && self.log_bytes > 0 && self.is_history_given_up(core))
            // A flush can take less space than is kept for it.
            || core.could_fill_the_disk()
            // Only a flush frees the large values that a trim has dropped.
            || ((core.space.is_recovering() || core.space.missing_bytes().is_some())
                && core.store.oldest_kept() > self.frozen_oldest);
        if !is_due {
            return;
        }
        let (configurations, bootstrap) = core.members.to_store(core.applied(), self.log_base);
        self.frozen_deleted_bytes = core.store.deleted_bytes();
        self.last_trim.frozen(now);
        let immutable = core.store.freeze(configurations, bootstrap);
        mark("memtable frozen");
        self.frozen_at = now;
        self.frozen_through = core.applied();
        self.frozen_oldest = core.store.oldest_kept();
        self.log_bytes = 0;
        self.added_event_bytes = 0;
        self.log_writes = 0;
        self.mark(core.applied());
        self.seal(core, immutable, out);
        planted!("log_cut_before_the_flush" => out.push(Output::CutLog { keep_from: core.applied() }));
    }

    fn seal(&mut self, core: &Core, immutable: Arc<ImmutableMemtable>, out: &mut Outbox) {
        out.push(Output::Seal {
            store: core.store_number,
            memtable: immutable.number(),
        });
        self.phase = Phase::Sealing(immutable);
    }

    /// Handles a seal or a flush that has found the disk full. It waits for a later measurement.
    pub(crate) fn lacks_space(
        &mut self,
        core: &mut Core,
        now: Time,
        (store, widest_trim): (StoreNumber, Option<Revision>),
        out: &mut Outbox,
    ) {
        if store != core.store_number {
            return;
        }
        self.phase = match &self.phase {
            Phase::Sealing(immutable) => Phase::Unsealed(immutable.clone()),
            Phase::Flushing { immutable, .. } => Phase::Sealed(immutable.clone()),
            Phase::Idle | Phase::Unsealed(_) | Phase::Sealed(_) => return,
        };
        mark("flush waits for space");
        core.space.postpone_flush(now);
        // This node alone gives up history, because an entry that trims it would wait for this flush (R130).
        planted!("history_blocks_a_flush" => let widest_trim = widest_trim.and(None));
        if let Some(oldest_kept) = widest_trim {
            out.push(Output::TrimHistory { oldest_kept });
        }
    }

    /// Reduces a limit by up to a quarter, depending on this node's position in the member list. All members
    /// apply the same entries: with equal limits they would all flush at once, and no majority could write
    /// undisturbed.
    fn in_turn(&self, core: &Core, whole: u64) -> u64 {
        let members = &core.members.current().members;
        let before = members
            .iter()
            .position(|member| member.identity.0 == core.raft.id().0);
        whole - whole / 4 * before.unwrap_or(0) as u64 / members.len().max(1) as u64
    }

    /// Time at which the active memtable is frozen because of its age, or after the last trim.
    pub(crate) fn next_freeze(&self, core: &Core) -> Time {
        if !self.is_idle() || core.store.is_within_entry() {
            return Time::NEVER;
        }
        let is_changed = core.applied() > self.frozen_through;
        let by_age = is_changed.then(|| self.frozen_at.after(core.config.retention.freeze_age));
        by_age.unwrap_or(Time::NEVER).min(self.last_trim.flush_at())
    }

    /// Handles the end of a sync of history: the memtable may now be flushed.
    pub(crate) fn sealed(
        &mut self,
        core: &Core,
        now: Time,
        (store, memtable): (StoreNumber, MemtableNumber),
        out: &mut Outbox,
    ) {
        // The event may come from a store that a snapshot has replaced.
        let Phase::Sealing(immutable) = &self.phase else {
            return;
        };
        if store != core.store_number {
            return;
        }
        assert_eq!(
            immutable.number(),
            memtable,
            "the memtable whose events were synced is the one that waits"
        );
        self.phase = Phase::Sealed(immutable.clone());
        self.flush_sealed(core, now, out);
    }

    /// Flushes the frozen memtable, once the log holds all of its entries durably and the disk has room.
    pub(crate) fn flush_sealed(&mut self, core: &Core, now: Time, out: &mut Outbox) {
        let immutable = match &self.phase {
            _ if !core.space.may_flush() => return,
            Phase::Unsealed(immutable) => return self.seal(core, immutable.clone(), out),
            Phase::Sealed(immutable) => immutable,
            Phase::Idle | Phase::Sealing(_) | Phase::Flushing { .. } => return,
        };
        if immutable.flush_metadata().applied.index > core.raft.persisted_index() {
            mark("flush waits for the log");
            return;
        }
        let immutable = immutable.clone();
        out.push(Output::FlushMemtable {
            store: core.store_number,
            immutable: immutable.clone(),
            most_image_bytes: core
                .space
                .after_memtable(immutable.size_bytes())
                .most_image_bytes_after(self.frozen_deleted_bytes, core.config.limits.value_bytes as u64),
        });
        self.phase = Phase::Flushing {
            immutable,
            since: now,
        };
    }

    /// Handles the end of a flush: the memtable can be freed, and its entries cut from the log. Returns the last
    /// of them.
    pub(crate) fn flushed(
        &mut self,
        core: &mut Core,
        now: Time,
        (store, memtable): (StoreNumber, MemtableNumber),
    ) -> Option<Index> {
        let Phase::Flushing { immutable, since } = &self.phase else {
            return None;
        };
        if store != core.store_number {
            return None;
        }
        assert_eq!(
            immutable.number(),
            memtable,
            "the memtable that was flushed is the one being flushed"
        );
        self.rate.observe(immutable.size_bytes(), now.since(*since));
        core.space.end_flush();
        if core.space.lacks_room_for_merges() {
            core.space.note_unmeasured(immutable.size_bytes());
        }
        let applied = immutable.flush_metadata().applied.index;
        self.phase = Phase::Idle;
        self.in_base = applied;
        core.store.flushed_up_to(memtable);
        mark("memtable flushed");
        Some(applied)
    }

    /// Cuts the log and trims history, now that the LSM store holds everything up to `flushed`.
    pub(crate) fn trim(
        &mut self,
        core: &mut Core,
        now: Time,
        (flushed, needs): (Index, &[Need]),
        history: &HistoryStatistics,
        out: &mut Outbox,
    ) {
        self.cut_log(core, flushed, needs, out);
        self.propose_trim(core, now, history);
        self.history = Some(history.clone());
        // Older history that could not be trimmed before the flush can be trimmed now.
        self.trimmed = Revision(0);
        self.trim_history(core, out);
    }

    /// Handles a measurement of the free disk space. While it is too low, there may be no writes that cause a
    /// flush, so history is trimmed without one.
    pub(crate) fn space_measured(&mut self, core: &mut Core, now: Time, free_bytes: u64, out: &mut Outbox) {
        let (was_measured, was_low) = (core.space.is_measured(), core.space.is_low());
        core.space.measured(free_bytes);
        core.space.review_shortage(now);
        core.space.admit_flush_if_due(now);
        core.store.set_disk_budget(core.space.most_memtables_bytes());
        let reserve_bytes = core.space.statistics().reserve_bytes;
        match (was_low, core.space.is_low()) {
            (false, true) => {
                mark("disk nearly full");
                out.log_event(LogEvent::SpaceLow {
                    free_bytes,
                    reserve_bytes,
                });
            }
            (true, false) => {
                mark("room on the disk again");
                out.log_event(LogEvent::SpaceReturned { free_bytes });
            }
            (true, true) | (false, false) => {}
        }
        if !was_measured || was_low != core.space.is_low() {
            // Members need the new state soon, for example to choose the next leader.
            core.presences.tell_now();
        }
        if core.space.is_short() {
            out.push(Output::HurryWatches(core.store.revision()));
        }
        if self.is_idle()
            && let Some(oldest) = oldest_beside_a_put(core, self.history.as_ref())
        {
            self.propose_keeping_from(core, now, oldest);
        }
        if !core.space.is_recovering() {
            return;
        }
        if !self.is_history_given_up(core) {
            self.propose_keeping_from(core, now, core.store.revision());
        }
        if self.is_idle()
            && let Some(history) = self.history.take()
        {
            self.propose_trim(core, now, &history);
            self.history = Some(history);
        }
    }

    fn cut_log(&mut self, core: &Core, flushed: Index, needs: &[Need], out: &mut Outbox) {
        let none = RetentionConfig {
            log_tail_bytes: 0,
            log_tail_entries: 0,
            ..core.config.retention
        };
        let (needs, retention) = if core.space.is_short() {
            (&[][..], none)
        } else {
            (needs, core.config.retention)
        };
        let keep_from = self.keep_from(flushed, needs, &retention);
        if keep_from > self.log_base.next() {
            out.push(Output::CutLog { keep_from });
        }
    }

    /// Handles the end of a log cut.
    pub(crate) fn log_cut(&mut self, core: &mut Core, base: EntryId) {
        mark("log cut after the base");
        self.log_base = base.index;
        core.raft.compacted(base);
        core.members.forget_before(base.index);
    }

    /// Proposes that all members trim history beyond its limits. Proposed once: further flushes may follow
    /// before it is decided, and superfluous entries would cause further flushes.
    fn propose_trim(&mut self, core: &mut Core, now: Time, history: &HistoryStatistics) {
        if let Some(oldest) = self.oldest_to_keep(core, now, history) {
            self.propose_keeping_from(core, now, oldest);
        }
    }

    pub(crate) fn propose_keeping_from(&mut self, core: &mut Core, now: Time, oldest: Revision) {
        if core.raft.role() != RoleName::Leader {
            return;
        }
        let asked = (core.raft.term(), oldest);
        if self.trim_proposed >= Some(asked) {
            return;
        }
        // On a full disk the entry also gives up the changes of the entries that wait before it, such as many expiries.
        let is_all = oldest == core.store.revision() && core.space.gives_up_history();
        let oldest = Revision(oldest.0 + u64::from(is_all) * u64::from(u32::MAX));
        // If the proposal is refused, the next flush repeats it.
        if core
            .propose_own(now, &CheckedCommand::keep_history_from(oldest))
            .is_ok()
        {
            mark("trim proposed");
            self.trim_proposed = Some(asked);
        }
    }

    fn oldest_to_keep(&self, core: &Core, now: Time, history: &HistoryStatistics) -> Option<Revision> {
        // A node without disk space for before-images has less history than agreed. The agreed limit is used,
        // so that all nodes answer alike.
        let kept = history.oldest_kept;
        let within = oldest_within_limits(core, now, history);
        let oldest = within.map_or(kept, |within| within.max(kept));
        // The current state always remains: a higher revision would be proposed again after each flush,
        // forever.
        let oldest = oldest.min(core.store.revision());
        (oldest > core.store.oldest_kept()).then_some(oldest)
    }

    /// Proposes to trim the history that has become too old, and to drop the answers without room, if this node leads.
    pub(crate) fn propose(&mut self, core: &mut Core, now: Time) {
        if let Some(oldest) = self
            .age
            .take_too_old(core, now)
            .max(self.count.take_excess(core, now))
        {
            self.propose_keeping_from(core, now, oldest);
        }
        let history_bytes = self.history.as_ref().map_or(0, |history| history.bytes);
        self.answers.propose(core, now, history_bytes);
    }

    /// Begins anew with another state. A repaired leader keeps its log, and so the trim that it has proposed.
    pub(crate) fn state_replaced(&mut self, core: &mut Core, now: Time) {
        core.space.end_flush();
        *self = FlushCycle {
            trim_proposed: self.trim_proposed,
            ..FlushCycle::new(core, core.raft.base().index, now)
        };
    }

    /// Time at which there is something to flush or to trim.
    pub(crate) fn next_deadline(&self, core: &Core) -> Time {
        let trim = self.age.next_deadline(core).min(self.count.next_deadline(core));
        self.next_freeze(core).min(trim)
    }

    /// Follows the state after a batch of entries.
    pub(crate) fn batch_applied(&mut self, core: &Core, out: &mut Outbox) {
        let store = &core.store;
        self.age
            .applied(store.log_time_us(), store.revision(), store.oldest_kept());
        self.trim_history(core, out);
    }

    /// Deletes history before the oldest kept revision, as every member does.
    pub(crate) fn trim_history(&mut self, core: &Core, out: &mut Outbox) {
        let oldest_kept = core.store.oldest_kept();
        if oldest_kept > self.trimmed {
            self.trimmed = oldest_kept;
            out.push(Output::TrimHistory { oldest_kept });
        }
    }
}

fn gives_history_up(entry: &Entry) -> bool {
    entry.kind == EntryKind::Command
        && matches!(
            decode_command(&entry.payload),
            Ok(Command::KeepHistoryFrom { .. } | Command::Compact { .. })
        )
}
