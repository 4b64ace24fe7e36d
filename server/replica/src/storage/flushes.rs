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

#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::sync::Arc;

use raftkv_log::{BLOCK_BYTES, Extent};
use raftkv_protocol::{CheckedCommand, Command, HistoryCut, HistoryLimit, Revision, decode_command};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{Entry, EntryId, EntryKind, Index, RoleName, Term, Time};
use raftkv_store::history::{EventBlock, HistoryStatistics};
use raftkv_store::{ImmutableMemtable, MemtableNumber, StoreNumber};

use super::answer_limits::AnswerLimits;
use super::history_age::HistoryAge;
use super::history_count::HistoryCount;
use super::history_cuts::HistoryCuts;
use super::history_limits::{exceeded_limit, oldest_within_bytes, oldest_within_limits};
use super::history_times::HistoryTimes;
use super::last_trim::LastTrim;
use super::log_tail::{LogTail, Need};
use crate::Output;
use crate::settings::RetentionConfig;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::writing::throttle::FlushRate;

/// Maximum size of the events that neither the memtable nor the log counts. An update that keeps a value is a small entry,
/// and replaces a record of the same size, but its event has the whole value.
const MAX_ADDED_EVENT_BYTES: u64 = 8 << 20;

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
    /// Bytes of the entries applied since then.
    log_bytes: u64,
    /// Size of their events.
    event_bytes: u64,
    /// Bytes by which their large events exceed twice their size.
    added_event_bytes: u64,
    /// Number of log writes since then.
    log_writes: u64,
    tail: LogTail,
    /// Last entry that was cut from the log.
    log_base: Index,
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
    pub(crate) times: HistoryTimes,
    pub(crate) cuts: HistoryCuts,
    answers: AnswerLimits,
}

impl FlushCycle {
    pub(crate) fn new(shared: &SharedState, base: Index, now: Time) -> FlushCycle {
        let applied = shared.applied();
        FlushCycle {
            phase: Phase::Idle,
            frozen_at: now,
            frozen_through: applied,
            in_base: applied,
            frozen_oldest: shared.store.oldest_kept(),
            frozen_deleted_bytes: 0,
            last_trim: LastTrim::new(&shared.store),
            log_bytes: 0,
            event_bytes: 0,
            added_event_bytes: 0,
            log_writes: 0,
            tail: LogTail::new((base, applied), Vec::new(), &shared.config.retention),
            log_base: base,
            trimmed: Revision(0),
            trim_proposed: None,
            history: None,
            rate: FlushRate::default(),
            age: HistoryAge::new(shared.config.retention.history.max_age_us, &shared.store),
            count: HistoryCount(now),
            times: HistoryTimes::default(),
            cuts: HistoryCuts::default(),
            answers: AnswerLimits::default(),
        }
    }

    /// Counts the log that earlier processes have written. No entry may be applied yet.
    pub(crate) fn log_found(&mut self, shared: &SharedState, extents: Vec<Extent>) {
        planted!("log_before_a_restart_not_counted" => return);
        self.tail = LogTail::new((self.log_base, self.in_base), extents, &shared.config.retention);
    }

    /// Dates the history that is in the files of the store. No entry may be applied to that store yet.
    pub(crate) fn history_found(&mut self, history: &HistoryStatistics) {
        self.times = HistoryTimes::of_files(history);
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
    pub(crate) fn is_urgent(&self, shared: &SharedState) -> bool {
        !self.is_idle() && shared.store.memtables_bytes().1 >= shared.store.budget().memtable_bytes() / 4 * 3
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
        self.tail.note_written();
    }

    pub(crate) fn note_applied(&mut self, index: Index, size_bytes: usize, retention: &RetentionConfig) {
        self.log_bytes += size_bytes as u64;
        let replayed_writes = self.tail.note_applied(index, size_bytes as u64, retention);
        self.log_writes = self.log_writes.saturating_add(replayed_writes);
    }

    /// Counts and dates the events that go to history.
    pub(crate) fn note_recorded(&mut self, shared: &SharedState, events: &EventBlock) {
        self.times
            .record(events.revisions().1, shared.store.log_time_us());
        self.event_bytes += events.size_bytes();
    }

    /// Counts the events of an applied entry, as far as its own size does not account for them.
    pub(crate) fn note_events(&mut self, event_bytes: usize, entry_bytes: usize) {
        self.added_event_bytes += event_bytes.saturating_sub(2 * entry_bytes) as u64;
    }
}

impl FlushCycle {
    /// Returns whether `entry` must wait for a flush, because the memtables or their events are full, or the
    /// before-images of deleted records would take too much disk space. An entry that trims history never
    /// waits for disk space, since it frees some. An entry that has begun never waits, since no flush can
    /// start before its end.
    pub(crate) fn must_wait(&self, shared: &SharedState, entry: &Entry) -> bool {
        let has_many_events = self.added_event_bytes >= MAX_ADDED_EVENT_BYTES;
        if shared.store.is_within_entry() {
            return false;
        }
        // A full memtable also waits for its own freeze, which the next entry would prevent if it stopped halfway.
        let will_get_free_space = !self.is_idle() || shared.applied() > self.frozen_through;
        let is_full =
            will_get_free_space && shared.store.memtables_bytes().1 >= shared.store.budget().memtable_bytes();
        is_full || has_many_events || (self.takes_too_much_away(shared) && !gives_history_up(entry))
    }

    /// Returns whether the before-images of the records deleted in this memtable would take too much of the
    /// disk reserve.
    fn takes_too_much_away(&self, shared: &SharedState) -> bool {
        let may_take = shared.space.images_bytes();
        may_take.is_some_and(|max| shared.store.deleted_bytes() > max)
    }

    /// Returns whether space is short, and a flush would free some. Only a flush frees the large values that a trim has
    /// dropped. A leader also needs one after its start, to learn how large the history is.
    fn frees_needed_space(&self, shared: &SharedState) -> bool {
        let is_majority_low = shared.space.voters.is_majority_low();
        let is_trimmed = shared.store.oldest_kept() > self.frozen_oldest;
        (is_trimmed && shared.space.is_low()) || (is_majority_low && (is_trimmed || self.history.is_none()))
    }

    /// Freezes the active memtable if one of the triggers applies, or another part needs the entries up to `wanted`.
    pub(crate) fn freeze_if_due(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        wanted: Option<Index>,
        out: &mut Outbox,
    ) {
        self.last_trim.follow(&shared.store, now);
        let is_changed = shared.applied() > self.frozen_through || now >= self.last_trim.flush_at();
        if !self.is_idle() || !is_changed || shared.store.is_within_entry() {
            return;
        }
        let (_, active) = shared.store.memtables_bytes();
        let is_due = active >= self.in_turn(shared, shared.store.budget().freeze_bytes())
            || self.log_bytes >= self.in_turn(shared, shared.config.retention.freeze_log_bytes)
            || self.log_writes >= self.in_turn(shared, shared.config.retention.freeze_log_writes)
            || self.added_event_bytes >= MAX_ADDED_EVENT_BYTES
            || now >= self.next_freeze(shared)
            || wanted > Some(self.frozen_through)
            || self.takes_too_much_away(shared)
            || self.log_bytes + self.log_writes * BLOCK_BYTES >= shared.space.max_memtables_bytes()
            || self.frees_needed_space(shared);
        planted!("low_disk_flushes_after_each_batch" => let is_due = is_due || shared.space.is_low());
        if !is_due {
            return;
        }
        let (configurations, bootstrap) = shared.members.to_store(shared.applied(), self.log_base);
        self.frozen_deleted_bytes = shared.store.deleted_bytes();
        self.last_trim.frozen(now);
        let immutable = shared.store.freeze(configurations, bootstrap);
        mark("memtable frozen");
        self.frozen_at = now;
        self.frozen_through = shared.applied();
        self.frozen_oldest = shared.store.oldest_kept();
        self.log_bytes = 0;
        (self.event_bytes, self.added_event_bytes) = (0, 0);
        self.log_writes = 0;
        self.tail.mark(shared.applied());
        self.seal(shared, immutable, out);
        planted!("log_cut_before_the_flush" => out.push(Output::CutLog { keep_from: shared.applied() }));
    }

    fn seal(&mut self, shared: &SharedState, immutable: Arc<ImmutableMemtable>, out: &mut Outbox) {
        out.push(Output::Seal {
            store: shared.store_number,
            memtable: immutable.number(),
        });
        self.phase = Phase::Sealing(immutable);
    }

    /// Handles a seal or a flush that has found the disk full. It waits for a later measurement.
    pub(crate) fn lacks_space(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        (store, widest_trim): (StoreNumber, Option<Revision>),
        out: &mut Outbox,
    ) {
        if store != shared.store_number {
            return;
        }
        self.phase = match &self.phase {
            Phase::Sealing(immutable) => Phase::Unsealed(immutable.clone()),
            Phase::Flushing { immutable, .. } => Phase::Sealed(immutable.clone()),
            Phase::Idle | Phase::Unsealed(_) | Phase::Sealed(_) => return,
        };
        mark("flush waits for space");
        shared.space.postpone_flush(now);
        // This node alone gives up history, because an entry that trims it would wait for this flush (R130).
        planted!("history_blocks_a_flush" => let widest_trim = widest_trim.and(None));
        if let Some(oldest_kept) = widest_trim {
            self.times.forget_before(oldest_kept);
            out.push(Output::TrimHistory { oldest_kept });
        }
    }

    /// Reduces a limit by up to a quarter, depending on this node's position in the member list. All members
    /// apply the same entries: with equal limits they would all flush at once, and no majority could write
    /// undisturbed.
    fn in_turn(&self, shared: &SharedState, whole: u64) -> u64 {
        let members = &shared.members.current().members;
        let before = members
            .iter()
            .position(|member| member.identity.0 == shared.raft.id().0);
        whole - whole / 4 * before.unwrap_or(0) as u64 / members.len().max(1) as u64
    }

    /// Time at which the active memtable is frozen because of its age, or after the last trim.
    pub(crate) fn next_freeze(&self, shared: &SharedState) -> Time {
        if !self.is_idle() || shared.store.is_within_entry() {
            return Time::NEVER;
        }
        let is_changed = shared.applied() > self.frozen_through;
        let by_age = is_changed.then(|| self.frozen_at.after(shared.config.retention.freeze_age));
        by_age.unwrap_or(Time::NEVER).min(self.last_trim.flush_at())
    }

    /// Handles the end of a sync of history: the memtable may now be flushed.
    pub(crate) fn sealed(
        &mut self,
        shared: &SharedState,
        now: Time,
        (store, memtable): (StoreNumber, MemtableNumber),
        out: &mut Outbox,
    ) {
        // The event may come from a store that a snapshot has replaced.
        let Phase::Sealing(immutable) = &self.phase else {
            return;
        };
        if store != shared.store_number {
            return;
        }
        assert_eq!(
            immutable.number(),
            memtable,
            "the memtable whose events were synced is the one that waits"
        );
        self.phase = Phase::Sealed(immutable.clone());
        self.flush_sealed(shared, now, out);
    }

    /// Flushes the frozen memtable, once the log holds all of its entries durably and the disk has free space.
    pub(crate) fn flush_sealed(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        let immutable = match &self.phase {
            _ if !shared.space.may_flush() => return,
            Phase::Unsealed(immutable) => return self.seal(shared, immutable.clone(), out),
            Phase::Sealed(immutable) => immutable,
            Phase::Idle | Phase::Sealing(_) | Phase::Flushing { .. } => return,
        };
        if immutable.checkpoint().applied.index > shared.raft.persisted_index() {
            mark("flush waits for the log");
            return;
        }
        let immutable = immutable.clone();
        out.push(Output::FlushMemtable {
            store: shared.store_number,
            immutable: immutable.clone(),
            max_image_bytes: shared.space.max_image_bytes(
                (immutable.size_bytes(), self.frozen_deleted_bytes),
                shared.config.limits.value_bytes as u64,
            ),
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
        shared: &mut SharedState,
        now: Time,
        (store, memtable): (StoreNumber, MemtableNumber),
    ) -> Option<Index> {
        let Phase::Flushing { immutable, since } = &self.phase else {
            return None;
        };
        if store != shared.store_number {
            return None;
        }
        assert_eq!(
            immutable.number(),
            memtable,
            "the memtable that was flushed is the one being flushed"
        );
        self.rate.observe(immutable.size_bytes(), now.since(*since));
        shared.space.end_flush();
        let applied = immutable.checkpoint().applied.index;
        self.phase = Phase::Idle;
        self.in_base = applied;
        shared.store.flushed_up_to(memtable);
        shared.members.shrink_before(applied);
        mark("memtable flushed");
        Some(applied)
    }

    /// Cuts the log and trims history, now that the LSM store holds everything up to `flushed`.
    pub(crate) fn trim(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        (flushed, needs): (Index, &[Need]),
        history: &HistoryStatistics,
        out: &mut Outbox,
    ) {
        self.cut_log(shared, flushed, needs, out);
        self.history = Some(history.clone());
        self.times.forget_before(history.oldest_kept);
        match shared.space.voters.is_majority_low() {
            true => self.give_up_history(shared, now, out),
            false => self.propose_trim(shared, now, history),
        }
        // Older history that could not be trimmed before the flush can be trimmed now.
        self.trimmed = Revision(0);
        self.trim_history(shared, out);
    }

    /// Cuts the log that this node has kept for lagging followers, because its disk has become low.
    pub(crate) fn release_spare_log(&mut self, shared: &SharedState, out: &mut Outbox) {
        if shared.mode().applies {
            self.cut_log(shared, self.in_base, &[], out);
        }
    }

    /// Proposes to trim history to its budget while a majority is low (R130). The next trim waits for the flush that frees the
    /// space of this one.
    fn give_up_history(&mut self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        let kept = shared.store.oldest_kept();
        let is_pending = self.trim_proposed > Some((shared.raft.term(), kept)) || kept > self.frozen_oldest;
        let Some(history) = self.history.as_ref().filter(|_| self.is_idle() && !is_pending) else {
            return;
        };
        let unflushed_bytes = self.event_bytes + shared.store.deleted_bytes();
        let (revisions, max_bytes) = ((kept, shared.store.revision()), shared.space.max_history_bytes());
        if let Some(oldest) = oldest_within_bytes((history, unflushed_bytes), revisions, max_bytes)
            && self.propose_keeping_from(shared, now, oldest, Some(HistoryLimit::LowDisk))
        {
            mark("history given up for a low majority");
            out.push(Output::LogWarning(format!(
                "a majority of the voters is low on disk space, so the history before revision {oldest} is given up; free disk \
                 space or delete keys"
            )));
        }
    }

    fn cut_log(&mut self, shared: &SharedState, flushed: Index, needs: &[Need], out: &mut Outbox) {
        let none = RetentionConfig {
            log_tail_bytes: 0,
            log_tail_entries: 0,
            ..shared.config.retention
        };
        let (needs, retention) = if shared.space.is_low() {
            (&[][..], none)
        } else {
            (needs, shared.config.retention)
        };
        let keep_from = self.tail.keep_from(flushed, needs, &retention);
        if keep_from > self.log_base.next() {
            out.push(Output::CutLog { keep_from });
        }
    }

    /// Handles the end of a log cut.
    pub(crate) fn log_cut(&mut self, shared: &mut SharedState, base: EntryId) {
        mark("log cut after the base");
        self.log_base = base.index;
        shared.raft.compacted(base);
        shared.members.forget_before(base.index);
    }

    /// Proposes that all members trim history beyond its limits. History that only this node has given up stays on the others.
    fn propose_trim(&mut self, shared: &mut SharedState, now: Time, history: &HistoryStatistics) {
        let Some(oldest) = oldest_within_limits(shared, history) else {
            return;
        };
        let limit = exceeded_limit(shared, history, oldest);
        // The current state always remains: a higher revision would be proposed again after each flush, forever.
        let oldest = oldest.min(shared.store.revision());
        if oldest > shared.store.oldest_kept() {
            self.propose_keeping_from(shared, now, oldest, limit);
        }
    }

    /// Proposes a trim once: further flushes may follow before it is decided, and superfluous entries would cause further
    /// flushes. `limit` is its cause, unless that is the age. Returns whether it was proposed now.
    fn propose_keeping_from(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        oldest: Revision,
        limit: Option<HistoryLimit>,
    ) -> bool {
        let asked = (shared.raft.term(), oldest);
        if shared.raft.role() != RoleName::Leader || self.trim_proposed >= Some(asked) {
            return false;
        }
        // If the proposal is refused, the next flush repeats it.
        let is_proposed = shared
            .propose_own(now, &CheckedCommand::keep_history_from(oldest))
            .is_ok();
        if is_proposed {
            mark("trim proposed");
            self.trim_proposed = Some(asked);
            if let Some((limit, log_time_us)) = limit.zip(self.times.log_time_us(oldest)) {
                self.cuts.proposed(
                    HistoryCut {
                        oldest,
                        log_time_us,
                        limit,
                    },
                    now,
                );
            }
        }
        is_proposed
    }

    /// Proposes to trim the history that has become too old, and to drop what exceeds its budget, if this node leads.
    pub(crate) fn propose(&mut self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        let (by_age, by_count) = (
            self.age.take_too_old(shared, now),
            self.count.take_excess(shared, now),
        );
        if let Some(oldest) = by_age.max(by_count) {
            let limit = (by_count > by_age).then_some(HistoryLimit::Revisions);
            self.propose_keeping_from(shared, now, oldest, limit);
        }
        planted!("one_disk_erases_all_history" => planted::trim_all_if_low(self, shared, now));
        if shared.space.voters.is_majority_low() {
            self.give_up_history(shared, now, out);
        }
        self.cuts.report(shared, now, out);
        self.answers.propose(shared, now);
    }

    /// Begins anew with another state. A repaired leader keeps its log, and so the trim that it has proposed.
    pub(crate) fn state_replaced(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        history: &HistoryStatistics,
    ) {
        shared.space.end_flush();
        *self = FlushCycle {
            trim_proposed: self.trim_proposed,
            times: HistoryTimes::of_files(history),
            cuts: std::mem::take(&mut self.cuts),
            ..FlushCycle::new(shared, shared.raft.base().index, now)
        };
    }

    /// Time at which there is something to flush or to trim.
    pub(crate) fn next_deadline(&self, shared: &SharedState) -> Time {
        let trim = self
            .age
            .next_deadline(shared)
            .min(self.count.next_deadline(shared));
        self.next_freeze(shared).min(trim)
    }

    /// Follows the state after a batch of entries.
    pub(crate) fn batch_applied(&mut self, shared: &SharedState, out: &mut Outbox) {
        let store = &shared.store;
        self.age
            .applied(store.log_time_us(), store.revision(), store.oldest_kept());
        self.times.forget_before(store.oldest_kept());
        self.trim_history(shared, out);
    }

    /// Deletes history before the oldest kept revision, as every member does.
    pub(crate) fn trim_history(&mut self, shared: &SharedState, out: &mut Outbox) {
        let oldest_kept = shared.store.oldest_kept();
        if oldest_kept > self.trimmed {
            self.trimmed = oldest_kept;
            planted!("history_trimmed_up_to_the_present" => let oldest_kept = shared.store.revision());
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
