//! Timeouts of pending requests.

use std::collections::VecDeque;

use raftkv_raft::Time;

/// One scan of a list of pending items: those that have timed out, and the time of the next timeout.
///
/// Each list remembers its earliest timeout and is scanned only when that has come, so waiting costs nothing
/// in the usual case. The remembered time may be too early, if the item was answered in the meantime, but
/// never too late.
#[derive(Debug)]
pub(crate) struct Expiry<T> {
    now: Time,
    /// Earliest timeout of the remaining items.
    pub(crate) until: Time,
    /// Items that have timed out.
    pub(crate) expired: Vec<T>,
}

impl<T> Expiry<T> {
    pub(crate) fn at(now: Time) -> Expiry<T> {
        Expiry {
            now,
            until: Time::NEVER,
            expired: Vec::new(),
        }
    }

    /// Returns whether an item that times out at `gives_up` has timed out. Otherwise it counts as remaining.
    pub(crate) fn is_over(&mut self, gives_up: Time) -> bool {
        let is_over = gives_up <= self.now;
        if !is_over {
            self.until = self.until.min(gives_up);
        }
        is_over
    }

    /// Moves the items of `list` that have timed out to `expired`, in their order.
    pub(crate) fn scan(&mut self, list: &mut Vec<T>, gives_up: impl Fn(&T) -> Time) {
        let over: Vec<T> = list.extract_if(.., |item| self.is_over(gives_up(item))).collect();
        self.expired.extend(over);
    }

    /// Like [`Expiry::scan`], for a queue. The queue keeps its allocation.
    pub(crate) fn scan_queue(&mut self, queue: &mut VecDeque<T>, gives_up: impl Fn(&T) -> Time) {
        let mut list = Vec::from(std::mem::take(queue));
        self.scan(&mut list, gives_up);
        *queue = list.into();
    }
}
