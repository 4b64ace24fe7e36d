//! The recent progress of the log, which explains a slow call.
//!
//! The event loop notes the progress once for each batch, so a call needs no times of its own. For a slow call, the
//! notes show afterwards which step it was waiting for at each moment.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_raft::Time;

use super::Route;

/// A state that lasts less than this may be attributed to the one before it.
const RESOLUTION: Duration = Duration::from_millis(5);

/// Maximum number of notes, enough for 10 s. The oldest one also stands for the time before it.
const MAX_NOTES: usize = 4096;

/// Indexes of the log at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) last: u64,
    pub(crate) persisted: u64,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    /// Reads that have arrived up to this time are confirmed, and their entries applied.
    pub(crate) fresh_as_of: Option<Time>,
    pub(crate) is_leader: bool,
}

#[derive(Clone, Copy, Debug)]
struct Note {
    at: Time,
    progress: Progress,
    /// True if the node thread is within a batch from here on.
    is_busy: bool,
}

/// The parts of the time of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Phases {
    /// Waiting for the node thread, or for admission to the log.
    pub(crate) queue: Duration,
    /// Writing the log, or reading records.
    pub(crate) disk: Duration,
    /// Waiting for the leader, or for a majority.
    pub(crate) quorum: Duration,
    /// Applying the entry, and those before it.
    pub(crate) apply: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Timeline {
    notes: VecDeque<Note>,
    /// The applied index before the last batch.
    applied_before: u64,
}

impl Timeline {
    /// Notes a batch of the event loop, with the progress at its end.
    pub(crate) fn note(&mut self, (began, ended): (Time, Time), progress: Progress) {
        let before = self.notes.back().map_or(progress, |note| note.progress);
        self.applied_before = before.applied;
        if ended.since(began) >= RESOLUTION {
            let committed = progress.committed;
            self.push(began, Progress { committed, ..before }, true);
        }
        self.push(ended, progress, false);
    }

    fn push(&mut self, at: Time, progress: Progress, is_busy: bool) {
        let count = self.notes.len();
        if count >= 2 && at.since(self.notes[count - 2].at) < RESOLUTION {
            self.notes.pop_back();
        } else if count == MAX_NOTES {
            self.notes.pop_front();
        }
        self.notes.push_back(Note {
            at,
            progress,
            is_busy,
        });
    }

    /// Divides the time of a call that the last batch has answered.
    pub(crate) fn phases(&self, route: Route, since: Time, has_succeeded: bool) -> Phases {
        let mut phases = Phases::default();
        let first = self.notes.partition_point(|note| note.at < since);
        let before = first.checked_sub(1).map(|place| self.notes[place].progress);
        // The lowest index that the entry of a write can have.
        let mut entry = before.map_or(0, |before| before.last) + 1;
        if has_succeeded {
            entry = entry.max(self.applied_before + 1);
        }
        // Some reads succeed without a confirmation, for example under a lease.
        let is_fresh = |progress: &Progress| progress.fresh_as_of >= Some(since);
        let is_confirmed = self.notes.back().is_some_and(|note| is_fresh(&note.progress));
        let needs_confirmation = route == Route::ConfirmedRead && (is_confirmed || !has_succeeded);
        let mut from = since;
        for place in first..self.notes.len() {
            let note = &self.notes[place.saturating_sub(1)];
            let now = &note.progress;
            let entry = entry.max(now.applied + 1);
            let phase = match route {
                _ if place == first && before.is_some() => &mut phases.queue,
                Route::Log if now.committed >= entry => &mut phases.apply,
                Route::Log if note.is_busy || (now.last < entry && now.is_leader) => &mut phases.queue,
                Route::Log if now.last >= entry && now.persisted < entry => &mut phases.disk,
                Route::Log => &mut phases.quorum,
                _ if needs_confirmation && !is_fresh(now) && now.applied < now.committed => &mut phases.apply,
                _ if note.is_busy => &mut phases.queue,
                _ if needs_confirmation && !is_fresh(now) => &mut phases.quorum,
                _ => &mut phases.disk,
            };
            *phase += self.notes[place].at.since(from);
            from = self.notes[place].at;
        }
        phases
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Time {
        Time(count * 1000)
    }

    /// Start and end of a batch in ms; last, persisted, committed and applied index; `fresh_as_of` in ms.
    type Batch = (u64, u64, [u64; 4], u64);

    /// Queue, disk, quorum and apply time in ms of a call that arrives at 100 ms, at a node with 5 entries.
    fn phases(route: Route, (is_leader, has_succeeded): (bool, bool), batches: &[Batch]) -> [u128; 4] {
        let mut timeline = Timeline::default();
        for &(began, ended, [last, persisted, committed, applied], fresh) in
            [(0, 0, [5; 4], 0)].iter().chain(batches)
        {
            let progress = Progress {
                last,
                persisted,
                committed,
                applied,
                fresh_as_of: Some(ms(fresh)),
                is_leader,
            };
            timeline.note((ms(began), ms(ended)), progress);
        }
        let phases = timeline.phases(route, ms(100), has_succeeded);
        [phases.queue, phases.disk, phases.quorum, phases.apply].map(|time| time.as_millis())
    }

    #[test]
    fn a_write_waits_for_each_step_in_turn() {
        let batches = [
            (110, 110, [5, 5, 5, 5], 0),
            (130, 130, [6, 5, 5, 5], 0),
            (330, 330, [7, 6, 5, 5], 0),
            (730, 730, [7, 6, 6, 5], 0),
            (1530, 1530, [7, 6, 6, 6], 0),
        ];
        assert_eq!(phases(Route::Log, (true, true), &batches), [30, 200, 400, 800]);
        // A follower waits for the leader until it has the entry.
        assert_eq!(phases(Route::Log, (false, true), &batches), [10, 200, 420, 800]);
    }

    #[test]
    fn entries_of_others_do_not_hide_the_wait_for_admission() {
        let batches = [
            (100, 100, [6, 5, 5, 5], 0),
            (400, 400, [7, 6, 6, 6], 0),
            (420, 420, [7, 7, 7, 7], 0),
        ];
        assert_eq!(phases(Route::Log, (true, true), &batches), [300, 20, 0, 0]);
    }

    #[test]
    fn a_long_batch_is_apply_time_only_for_its_entries() {
        let applying = [(100, 100, [6, 5, 5, 5], 0), (110, 610, [6; 4], 0)];
        assert_eq!(phases(Route::Log, (true, true), &applying), [0, 10, 0, 500]);
        let proposing = [(100, 600, [6, 5, 5, 5], 0), (610, 610, [6; 4], 0)];
        assert_eq!(phases(Route::Log, (true, true), &proposing), [500, 10, 0, 0]);
    }

    #[test]
    fn a_read_waits_for_its_confirmation_then_for_entries_then_for_records() {
        let batches = [
            (110, 110, [5; 4], 0),
            (310, 310, [6, 6, 6, 5], 0),
            (710, 710, [6; 4], 110),
            (900, 900, [9, 8, 8, 7], 110),
            (1510, 1510, [9; 4], 110),
        ];
        assert_eq!(
            phases(Route::ConfirmedRead, (true, true), &batches),
            [10, 800, 200, 400]
        );
        assert_eq!(phases(Route::LocalRead, (true, true), &batches), [10, 1400, 0, 0]);
        let unconfirmed = [(100, 100, [5; 4], 0), (900, 900, [5; 4], 0)];
        assert_eq!(
            phases(Route::ConfirmedRead, (true, false), &unconfirmed),
            [0, 0, 800, 0]
        );
        assert_eq!(
            phases(Route::ConfirmedRead, (true, true), &unconfirmed),
            [0, 800, 0, 0]
        );
    }

    #[test]
    fn the_phases_of_any_call_add_up_to_its_time_and_the_notes_are_bounded() {
        let (mut random, mut timeline) = (fastrand::Rng::with_seed(1), Timeline::default());
        let (mut now, mut progress) = (Time(0), Progress::default());
        for batch in 0..20_000 {
            let began = Time(now.0 + random.u64(0..8000));
            now = Time(began.0 + random.u64(0..6000));
            progress.last += random.u64(0..3);
            progress.persisted = random.u64(progress.persisted..=progress.last);
            progress.committed = random.u64(progress.committed..=progress.last);
            progress.applied = random.u64(progress.applied..=progress.committed);
            timeline.note((began, now), progress);
            if batch % 100 == 0 {
                let since = Time(random.u64(0..=began.0));
                let route = [Route::Log, Route::ConfirmedRead, Route::LocalRead][random.usize(0..3)];
                let parts = timeline.phases(route, since, random.bool());
                assert_eq!(
                    parts.queue + parts.disk + parts.quorum + parts.apply,
                    now.since(since)
                );
            }
        }
        assert_eq!(timeline.notes.len(), MAX_NOTES);
    }
}
