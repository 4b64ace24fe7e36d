//! Names and wrong logic of the planted bugs of watches. A test compares the list with the sources.

use super::{Reader, Window, WindowRead};
use crate::disk::Disk;
use crate::store::base::Base;

/// Planted bugs with their effects.
pub const MUTANTS: &[(&str, &str)] = &[
    (
        "watch_event_delivered_twice",
        "a watch that joins in the middle of a window of history receives events again",
    ),
    (
        "watch_event_lost_at_hand_over",
        "a watch becomes live before it has read all events",
    ),
    (
        "watch_event_lost_when_it_begins_to_lag",
        "a watch without credit skips the event that it could not receive",
    ),
    (
        "watch_not_woken_by_credit",
        "a watch that has used up its credit stays silent when it gets more (I67)",
    ),
    (
        "watch_resumed_past_a_change",
        "a watch from a trimmed revision resumes although its keys have changed",
    ),
    (
        "watch_progress_ahead_of_events",
        "progress contains a revision that is not applied yet",
    ),
    (
        "watch_part_without_a_limit",
        "a revision becomes one part, however large it is with its previous records (R133)",
    ),
    (
        "large_watch_parts_without_a_budget",
        "each distinct watch gets its copy of a large revision at once (R133)",
    ),
];

impl<D: Disk, B: Base> Reader<D, B> {
    /// Answers a read as if the window had no events.
    pub(super) fn skip(&self, window: Window) -> WindowRead {
        let (events, through) = (Vec::new(), window.to);
        self.recent().keep_events((window.from, through), &events);
        WindowRead::Events { events, through }
    }
}
