//! Log time, which the leader stamps on entries: the clock for leases and expiring keys (R74).
//!
//! Keys and leases expire only when an entry is applied. While any of them exists, the leader therefore
//! proposes `Tick` entries, so that log time advances without writes. It also records the wall-clock time
//! next to the log time, for reads at a point in the past.
//!
//! Between entries every node extrapolates log time with its own clock. So ticks can be rare while the next
//! deadline is distant: they only limit the time that is lost when the next leader has restarted.
//!
//! Without writes, a tick comes at each deadline, and after a sixteenth of the time until the next one, within 0.5 to
//! 20 s. Log time pauses while there is no leader. A new leader continues from the last message of the former one. It
//! ticks at once, and again whenever a member has restarted or received an entry late. These ticks also come while nothing
//! can expire, because that member would otherwise misdate reads by age and the pages of an archive.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_protocol::CheckedCommand;
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{Index, RoleName, Term, Time, Write};
use raftkv_store::{BeforeFirstRecord, WallTime};

use super::shared::SharedState;

/// Bounds of the interval between regular ticks.
const SHORTEST_TICK_INTERVAL: Duration = Duration::from_millis(500);
const LONGEST_TICK_INTERVAL: Duration = Duration::from_secs(20);

/// Ratio of the time until the next deadline to the interval between regular ticks.
const TICKS_UNTIL_DEADLINE: u64 = 16;

/// Deviation between wall-clock time and the last record above which the leader records it again.
const WALL_TOLERANCE: Duration = Duration::from_millis(100);

/// Time within which a new leader records its wall-clock time, if that is necessary.
const RECORD_WITHIN: Duration = Duration::from_secs(5);

/// Minimum interval between ticks for deadlines that have passed.
const DUE_TICK_INTERVAL: Duration = Duration::from_millis(20);

/// Minimum interval between ticks for a backlog of expiries. It limits the repetition of refused proposals.
const BACKLOG_TICK_INTERVAL: Duration = Duration::from_millis(1);

/// Minimum interval between two comparisons of the arrival of entries with their log times.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(2);

/// The log time: the highest one in the log, plus the monotonic time that has passed since under a leader.
///
/// Entries that were cut from the log do not count. An isolated leader keeps stamping entries. If it led
/// again and continued from there, log time would jump, and leases would end that were renewed under another
/// leader in the meantime.
#[derive(Debug, Default)]
pub(crate) struct LogClock {
    applied_us: u64,
    /// First entry of each higher log time that is not applied yet.
    unapplied: VecDeque<(Index, u64)>,
    /// Time at which the last entry with the highest log time was seen. The entry was stamped no later, so log
    /// time never runs faster than real time.
    seen_at: Time,
    /// Time since `seen_at` for which there was a leader, as far as this node knows.
    led_us: u64,
    /// The entry of the last comparison: its log time, from its arrival on.
    compared: Option<Running>,
    /// Whether that entry has arrived when the one before it let expect.
    is_in_step: bool,
    /// Term and time of the last message of a leader.
    heard: Option<(Term, Time)>,
    /// Whether some node cannot extrapolate the present log time from the last stamp.
    is_stamp_wanted: bool,
    /// Start of this node's leadership, with the log time at that moment.
    running: Option<Running>,
    /// Time of the last stamp.
    stamped_at: Time,
    /// Wall-clock time at which this node's monotonic clock was 0, in microseconds since 1970; `None`:
    /// unknown.
    wall_origin_us: Option<u64>,
    /// Last wall-clock record that this node has proposed as leader.
    recorded: Option<WallTime>,
    /// Newest record when the present leader was elected, and the time until which it may add its own.
    before_leader: Option<(Option<WallTime>, Time)>,
}

#[derive(Clone, Copy, Debug)]
struct Running {
    from_us: u64,
    since: Time,
}

impl Running {
    fn read_us(self, now: Time) -> u64 {
        self.from_us.saturating_add(now.0.saturating_sub(self.since.0))
    }
}

impl LogClock {
    /// Clock of a node whose log ends with these log times; see [`raftkv_log::Recovered::log_times`].
    /// `applied_us` is the log time of its state. After a compaction or a snapshot, no entry may be left that has it.
    pub(crate) fn restored(applied_us: u64, log_times: Vec<(Index, u64)>, now: Time) -> LogClock {
        LogClock {
            applied_us,
            unapplied: log_times.into(),
            seen_at: now,
            ..LogClock::default()
        }
    }

    /// Follows a write to the log, which may cut entries and append others. The clock never lags an entry in
    /// the log.
    pub(crate) fn follow(&mut self, write: &Write, now: Time) {
        if let Some(from) = write.truncate_from {
            while self.unapplied.pop_back_if(|(index, _)| *index >= from).is_some() {}
        }
        for entry in &write.entries {
            if entry.stamp.log_time_us > self.seen_us() {
                self.unapplied
                    .push_back((entry.id.index, entry.stamp.log_time_us));
            }
            if entry.stamp.log_time_us == self.seen_us() {
                self.saw(now);
                self.compare(now);
            }
        }
        self.catch_up(now);
    }

    /// Notes that the entry at `index` was applied, and the log time of the state.
    pub(crate) fn applied(&mut self, index: Index, log_time_us: u64, now: Time) {
        if log_time_us > self.seen_us() {
            self.saw(now);
        }
        while self
            .unapplied
            .pop_front_if(|(first, _)| *first <= index)
            .is_some()
        {}
        self.applied_us = self.applied_us.max(log_time_us);
        self.catch_up(now);
    }

    /// Forgets the committed entries but the last, while none is applied.
    pub(crate) fn forget_committed(&mut self, commit: Index) {
        while self.unapplied.get(1).is_some_and(|(index, _)| *index <= commit) {
            self.unapplied.pop_front();
        }
    }

    /// Wall-clock time by this node's own clock, in microseconds since 1970.
    pub(crate) fn own_wall_us(&self, now: Time) -> Option<u64> {
        Some(self.wall_origin_us?.saturating_add(now.0))
    }

    /// Forgets the entries, because a snapshot replaces the log.
    pub(crate) fn log_is_dropped(&mut self, now: Time) {
        self.unapplied.clear();
        self.is_in_step = false;
        self.saw(now);
    }

    fn compare(&mut self, now: Time) {
        let is_due = |last: Running| now.since(last.since) >= COMPARISON_INTERVAL;
        if self.compared.is_none_or(is_due) {
            let from_us = self.seen_us();
            let last = self.compared.replace(Running { from_us, since: now });
            let error = last.map(|last| Duration::from_micros(last.read_us(now).abs_diff(from_us)));
            self.is_in_step = error.is_some_and(|error| error < COMPARISON_INTERVAL / 2);
        }
    }

    /// Returns whether a follower knows the present log time. After a restart or a late entry it is too low, until
    /// further entries arrive.
    pub(crate) fn is_in_step(&self) -> bool {
        self.is_in_step
    }

    fn saw(&mut self, now: Time) {
        self.seen_at = now;
        self.led_us = 0;
    }

    /// Notes an append or a heartbeat of the leader of `term`. Its clock has run since the previous one, unless that is more
    /// than an election time-out ago: a message after such a silence may have outlived its sender's leadership.
    pub(crate) fn leader_heard(&mut self, term: Term, now: Time, election_timeout: Duration) {
        if let Some((previous_term, previous)) = self.heard.replace((term, now))
            && previous_term == term
            && now.since(previous) <= election_timeout
        {
            self.led_us += now.0.saturating_sub(previous.max(self.seen_at).0);
        }
    }

    /// Notes that a member has received or recovered its last entry only now, and takes that log time for the
    /// present one. A leader corrects it with a tick, unless the error is small.
    pub(crate) fn member_updated(&mut self, now: Time) {
        self.is_stamp_wanted |= now.since(self.stamped_at) > SHORTEST_TICK_INTERVAL;
    }

    /// Lets a tick follow soon, unless another entry does.
    pub(crate) fn want_stamp(&mut self) {
        self.is_stamp_wanted = true;
    }

    /// Makes a tick due, because the log has refused the last stamps.
    pub(crate) fn tick_now(&mut self) {
        self.stamped_at = Time(0);
        self.want_stamp();
    }

    fn seen_us(&self) -> u64 {
        let last = self.unapplied.back().map_or(0, |(_, log_time_us)| *log_time_us);
        last.max(self.applied_us)
    }

    fn catch_up(&mut self, now: Time) {
        if self
            .running
            .is_some_and(|running| running.read_us(now) < self.seen_us())
        {
            self.start(now);
        }
    }

    /// Present log time, as far as this node knows. A follower continues from the last log time that it has
    /// seen, which is correct if there was a leader all the time.
    pub(crate) fn now_us(&self, now: Time) -> u64 {
        let seen = Running {
            from_us: self.seen_us(),
            since: self.seen_at,
        };
        self.running.unwrap_or(seen).read_us(now)
    }

    /// Starts the clock of a new leader. Time without a leader does not count, so it continues from the log
    /// time at the last message of the former leader.
    pub(crate) fn start(&mut self, now: Time) {
        let from_us = self.seen_us() + self.led_us;
        planted!("leases_end_at_an_election" => let from_us = from_us + 2_000_000);
        self.running = Some(Running { from_us, since: now });
    }

    /// Starts the clock of a new leader again, without the time that has passed since the last entry.
    pub(crate) fn start_at_the_last_entry(&mut self, now: Time) {
        planted!("takeover_keeps_the_time_since_the_last_entry" => return);
        self.saw(now);
        self.start(now);
    }

    /// Notes a wall-clock record that was proposed.
    pub(super) fn record_proposed(&mut self, now: Time, wall_time: WallTime) {
        self.recorded = Some(wall_time);
        self.stamped(now);
        self.running = Some(Running {
            from_us: wall_time.log_time_us,
            since: now,
        });
    }

    /// Returns whether this leader has proposed a wall-clock record with a later log time.
    pub(super) fn has_record_after(&self, log_time_us: u64) -> bool {
        self.recorded
            .is_some_and(|record| record.log_time_us > log_time_us)
    }

    /// Time at which log time reaches this value, if this node leads; otherwise never.
    pub(crate) fn when(&self, log_time_us: u64) -> Time {
        self.running.map_or(Time::NEVER, |running| {
            let ahead_us = log_time_us.saturating_sub(running.from_us);
            Time(running.since.0.saturating_add(ahead_us))
        })
    }

    /// Stops the clock, because this node does not lead any more.
    pub(crate) fn stop(&mut self, now: Time) {
        if let Some(running) = self.running.take() {
            self.led_us = running.read_us(now).saturating_sub(self.seen_us());
        }
        self.recorded = None;
    }

    /// Notes that there is a new leader. `newest` is the newest applied record.
    pub(crate) fn leader_changed(&mut self, now: Time, newest: Option<WallTime>) {
        // Followers have extrapolated across the time without a leader.
        self.is_stamp_wanted = true;
        self.before_leader = Some((newest, now.after(RECORD_WITHIN)));
    }

    /// Present wall-clock time by the newest record, so that all nodes return the same. Right after an
    /// election the record of the new leader may be missing, and the time without a leader with it: then this
    /// node's own clock counts.
    fn wall_us(&self, now: Time, newest: WallTime, log_time_us: u64) -> u64 {
        let recorded_us = newest.wall_at(log_time_us);
        // A restarted leader can apply older records after its election, and its own clock is the one that counts.
        let leads = self.running.is_some() && !mutant("restarted_leader_trusts_an_old_record");
        let may_miss_one = self
            .before_leader
            .is_some_and(|(before, until)| (leads || before == Some(newest)) && now < until);
        let own_us = self
            .wall_origin_us
            .map(|origin_us| origin_us.saturating_add(now.0));
        own_us
            .filter(|own_us| may_miss_one && own_us.saturating_sub(recorded_us) > tolerance_us())
            .unwrap_or(recorded_us)
    }

    /// Sets the wall-clock time at which this node's monotonic clock was 0, in microseconds since 1970.
    pub(crate) fn set_wall_origin(&mut self, wall_us: u64) {
        self.wall_origin_us = Some(wall_us);
    }

    /// The wall-clock record that this leader has to make, given the newest applied one. The record advances
    /// log time by a microsecond, so that everything before it has an earlier log time. This ends no lease
    /// too early, because there was no leader for longer than that.
    fn wall_time_to_record(&self, now: Time, applied: Option<WallTime>) -> Option<WallTime> {
        let log_time_us = self.running?.read_us(now) + 1;
        let wall_us = self.wall_origin_us?.saturating_add(now.0);
        let is_known = self
            .recorded
            .or(applied)
            .is_some_and(|record| record.wall_at(log_time_us).abs_diff(wall_us) <= tolerance_us());
        (!is_known).then_some(WallTime { log_time_us, wall_us })
    }

    /// Starts the clock if the core is the leader already, but its transition was not handled yet.
    fn start_if_stopped(&mut self, now: Time) {
        if self.running.is_none() {
            self.start(now);
        }
    }

    /// Log time for a batch that is proposed now.
    pub(crate) fn stamp_us(&mut self, now: Time) -> u64 {
        self.start_if_stopped(now);
        self.stamped(now);
        self.running
            .map_or(self.seen_us(), |running| running.read_us(now))
    }

    fn stamped(&mut self, now: Time) {
        self.stamped_at = now;
        self.is_stamp_wanted = false;
    }

    fn tick_interval(&self, next_deadline_us: u64) -> Duration {
        if self.is_stamp_wanted {
            return SHORTEST_TICK_INTERVAL;
        }
        let part_us = next_deadline_us.saturating_sub(self.seen_us()) / TICKS_UNTIL_DEADLINE;
        Duration::from_micros(part_us).clamp(SHORTEST_TICK_INTERVAL, LONGEST_TICK_INTERVAL)
    }

    /// Time of the next tick, given the log time of the next deadline.
    pub(crate) fn next_tick(&self, next_deadline_us: u64) -> Time {
        let regular = self.stamped_at.after(self.tick_interval(next_deadline_us));
        if self.running.is_none() {
            return regular;
        }
        if self.seen_us() >= next_deadline_us {
            // The log already contains a sufficient log time. Where commits are slow, a tick every few
            // milliseconds would only slow them further.
            return regular;
        }
        let due = self.when(next_deadline_us);
        regular.min(due.max(self.stamped_at.after(DUE_TICK_INTERVAL)))
    }
}

fn tolerance_us() -> u64 {
    u64::try_from(WALL_TOLERANCE.as_micros()).unwrap_or(u64::MAX)
}

impl SharedState {
    /// Advances log time while something can expire, or a member does not know it.
    pub(crate) fn propose_tick(&mut self, now: Time) {
        if now < self.next_tick() {
            return;
        }
        match self.propose_own(now, &CheckedCommand::tick()) {
            Ok(()) => mark("tick proposed"),
            // The next attempt follows within half a second.
            Err(_) => self.clock.is_stamp_wanted = true,
        }
    }

    /// Records the wall-clock time, if the last record does not predict it. Called before other proposals.
    pub(crate) fn propose_wall_time(&mut self, now: Time) {
        if self.raft.role() != RoleName::Leader {
            return;
        }
        planted!("first_writes_dated_before_the_election" if self.clock.running.is_none() => return);
        // Otherwise the writes that have waited for this leader would be dated by the record of the former one.
        self.clock.start_if_stopped(now);
        let applied = self.store.wall_clock().newest();
        let Some(wall_time) = self.clock.wall_time_to_record(now, applied) else {
            return;
        };
        let proposal = wall_time.proposal();
        // If the proposal is refused, the next poll repeats it.
        if self.propose(now, vec![proposal]).is_ok() {
            mark("time of day recorded");
            self.clock.record_proposed(now, wall_time);
        }
    }

    /// The log time of `ago_us` ago. If the wall-clock time was never recorded, time without a leader does
    /// not count.
    pub(crate) fn log_time_ago(&self, now: Time, ago_us: u64) -> Result<u64, BeforeFirstRecord> {
        let log_time_us = self.log_time_now_us(now);
        let wall_clock = self.store.wall_clock();
        match wall_clock.newest() {
            Some(newest) => {
                let wall_us = self.clock.wall_us(now, newest, log_time_us);
                wall_clock.log_time_at(wall_us.saturating_sub(ago_us))
            }
            None => Ok(log_time_us.saturating_sub(ago_us)),
        }
    }

    /// Wall-clock time of `ago_us` ago, in microseconds since 1970, identical on all replicas soon after an
    /// election; `None` if it was never recorded.
    pub(crate) fn wall_time_ago(&self, now: Time, ago_us: u64) -> Option<u64> {
        let newest = self.store.wall_clock().newest()?;
        let wall_us = self.clock.wall_us(now, newest, self.log_time_now_us(now));
        Some(wall_us.saturating_sub(ago_us))
    }

    /// Present log time.
    pub(crate) fn log_time_now_us(&self, now: Time) -> u64 {
        self.clock.now_us(now).max(self.store.log_time_us())
    }

    /// Time of the next tick; never, unless this node leads and a tick is needed.
    pub(crate) fn next_tick(&self) -> Time {
        let is_wanted = self.clock.is_stamp_wanted
            && self.store.wall_clock().newest().is_some()
            && !mutant("no_tick_for_a_member_of_an_idle_cluster");
        let next_us = self.store.next_deadline_us().or(is_wanted.then_some(u64::MAX));
        let may_propose = |_: &u64| self.raft.role() == RoleName::Leader;
        let Some(deadline_us) = next_us.filter(may_propose) else {
            return Time::NEVER;
        };
        // One entry expires a limited number of items. Each tick for the rest waits until the log is applied,
        // so slow commits do not fill the log with ticks.
        if deadline_us <= self.store.log_time_us() && self.applied() == self.raft.last().index {
            return self.clock.stamped_at.after(BACKLOG_TICK_INTERVAL);
        }
        self.clock.next_tick(deadline_us)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_raft::{Entry, EntryId, EntryKind, HardState, Stamp, WriteNumber};

    use super::*;

    const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

    fn index(index: u64) -> Index {
        Index::new(index).expect("not 0")
    }

    fn write(truncate_from: Option<u64>, at: u64, log_time_us: u64) -> Write {
        let entry = Entry {
            id: EntryId {
                term: Term(1),
                index: index(at),
            },
            kind: EntryKind::Noop,
            stamp: Stamp {
                log_time_us,
                ..Stamp::default()
            },
            payload: bytes::Bytes::new(),
            configuration: None,
        };
        Write {
            number: WriteNumber(1),
            hard_state: HardState {
                term: Term(1),
                vote: None,
                commit: Index::FIRST,
            },
            truncate_from: truncate_from.map(index),
            entries: vec![entry],
        }
    }

    #[test]
    fn a_leader_goes_on_from_the_highest_log_time_in_its_log() {
        let mut clock = LogClock::default();
        clock.follow(&write(None, 1, 100), Time(10));
        clock.follow(&write(None, 2, 300), Time(20));
        clock.applied(index(1), 100, Time(30));
        assert_eq!(clock.now_us(Time(25)), 305);
        clock.start(Time(1_000));
        assert_eq!(clock.stamp_us(Time(1_007)), 307);
    }

    #[test]
    fn a_restarted_leader_goes_on_from_the_later_of_its_state_and_its_log() {
        let logs = [
            (vec![], 507),
            (vec![(index(9), 0)], 507),
            (vec![(index(9), 800)], 807),
        ];
        for (log_times, expected_us) in logs {
            let mut clock = LogClock::restored(500, log_times, Time(0));
            clock.start(Time(1_000));
            assert_eq!(clock.stamp_us(Time(1_007)), expected_us);
        }
    }

    /// Regression test for a bug that the simulator found: when commits took seconds, a tick came every 20
    /// ms, and no snapshot could keep up with a log of 1,400 ticks.
    #[test]
    fn a_deadline_that_the_log_contains_already_brings_no_further_tick() {
        let mut clock = LogClock::default();
        clock.start(Time(0));
        let deadline_us = 5_000;
        assert_eq!(clock.stamp_us(Time(1_000)), 1_000);
        clock.follow(&write(None, 1, 1_000), Time(1_000));
        let spaced = Time(1_000).after(DUE_TICK_INTERVAL);
        assert_eq!(
            clock.next_tick(deadline_us),
            spaced,
            "the deadline is due before that"
        );
        let reported_us = clock.stamp_us(spaced);
        clock.follow(&write(None, 2, reported_us), spaced);
        assert_eq!(clock.next_tick(deadline_us), spaced.after(SHORTEST_TICK_INTERVAL));
        let later_us = reported_us + 1;
        assert_eq!(clock.next_tick(later_us), spaced.after(DUE_TICK_INTERVAL));
        // Another leader has cut that entry.
        clock.follow(&write(Some(2), 2, 1_001), spaced);
        assert_eq!(clock.next_tick(deadline_us), spaced.after(DUE_TICK_INTERVAL));
    }

    #[test]
    fn a_new_leader_counts_only_the_time_under_former_leaders() {
        let mut clock = LogClock::default();
        clock.leader_heard(Term(1), Time(5), ELECTION_TIMEOUT);
        clock.follow(&write(None, 1, 100), Time(10));
        clock.leader_heard(Term(1), Time(50), ELECTION_TIMEOUT);
        clock.leader_heard(Term(2), Time(500), ELECTION_TIMEOUT);
        clock.leader_heard(Term(2), Time(502), ELECTION_TIMEOUT);
        clock.start(Time(1_000));
        assert_eq!(clock.now_us(Time(1_000)), 142);
        clock.stop(Time(1_008));
        clock.start(Time(2_000));
        assert_eq!(clock.now_us(Time(2_000)), 150);
    }

    /// A renewal with the same log time may have been requested much later than the first entry.
    #[test]
    fn time_before_the_last_entry_or_snapshot_does_not_count() {
        let events: [fn(&mut LogClock); 2] = [
            |clock| clock.follow(&write(None, 2, 100), Time(900)),
            |clock| clock.log_is_dropped(Time(900)),
        ];
        for event in events {
            let mut clock = LogClock::default();
            clock.applied(index(1), 100, Time(10));
            clock.leader_heard(Term(1), Time(10), ELECTION_TIMEOUT);
            clock.leader_heard(Term(1), Time(900), ELECTION_TIMEOUT);
            event(&mut clock);
            clock.start(Time(1_000));
            assert_eq!(clock.now_us(Time(1_000)), 100);
        }
    }

    #[test]
    fn what_was_cut_from_the_log_was_never_seen() {
        let mut clock = LogClock::default();
        clock.follow(&write(None, 1, 100), Time(10));
        clock.follow(&write(None, 2, 5_000), Time(20));
        clock.follow(&write(Some(2), 2, 150), Time(30));
        clock.applied(index(2), 150, Time(40));
        clock.start(Time(1_000));
        assert_eq!(clock.stamp_us(Time(1_000)), 150);
    }

    #[test]
    fn a_restarted_leader_prefers_its_clock_to_a_record_that_it_applies_late() {
        let mut clock = LogClock::default();
        clock.set_wall_origin(100_000_000);
        clock.start(Time(0));
        clock.leader_changed(Time(0), None);
        let before_the_outage = WallTime {
            log_time_us: 0,
            wall_us: 40_000_000,
        };
        assert_eq!(clock.wall_us(Time(1_000), before_the_outage, 1_000), 100_001_000);
    }
}
