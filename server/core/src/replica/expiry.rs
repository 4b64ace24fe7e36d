//! Timeouts of pending requests.

use raftkv_raft::Time;

use super::Token;

/// One scan of a list of pending items: those that have timed out, and the time of the next timeout.
///
/// Each list remembers its earliest timeout and is scanned only when that has come, so waiting costs nothing
/// in the usual case. The remembered time may be too early, if the item was answered in the meantime, but
/// never too late.
#[derive(Debug)]
pub(super) struct Expiry<T = Token> {
    now: Time,
    /// Earliest timeout of the remaining items.
    pub(super) until: Time,
    /// Items that have timed out.
    pub(super) expired: Vec<T>,
}

impl<T> Expiry<T> {
    pub(super) fn at(now: Time) -> Expiry<T> {
        Expiry {
            now,
            until: Time::NEVER,
            expired: Vec::new(),
        }
    }

    /// Returns whether the item `who`, which times out at `gives_up`, stays in the list.
    pub(super) fn keeps(&mut self, who: T, gives_up: Time) -> bool {
        let stays = gives_up > self.now;
        if stays {
            self.until = self.until.min(gives_up);
        } else {
            self.expired.push(who);
        }
        stays
    }
}
