//! The progress of connections that hold memory, and the decision that one is too slow.

use std::time::Duration;

use super::Transfer;

/// Shortest interval between two searches for slow clients. Time is counted in these checks, so that a pause of
/// the node makes no client slow.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A connection is slow if it transfers less than these bytes in so many checks.
const PROGRESS_BYTES: u64 = 1 << 20;
const PROGRESS_CHECKS: u32 = 15;

/// A connection has stalled if it transfers less than these bytes in each of so many checks.
const STALLED_BYTES: u64 = 4 << 10;
const STALLED_CHECKS: u32 = 3;

/// Checks after which a message is overdue, whatever else its connection transfers.
const MESSAGE_CHECKS: u32 = 150;

/// A client that has to send or read.
#[derive(Debug)]
pub(super) struct Awaited {
    pub(super) client: Transfer,
    slow: Pace,
    stalled: Pace,
    checks: u32,
}

/// The transferred bytes at the last progress, and the checks since then.
#[derive(Clone, Copy, Debug)]
struct Pace {
    transferred: u64,
    checks: u32,
}

impl Pace {
    /// Counts a check. Returns the checks since the last progress of `step` bytes, including this one.
    fn check(&mut self, transferred: u64, step: u64) -> u32 {
        if transferred >= self.transferred + step {
            (self.transferred, self.checks) = (transferred, 0);
        }
        self.checks += 1;
        self.checks
    }
}

impl Awaited {
    pub(super) fn new(client: &Transfer) -> Awaited {
        let pace = Pace {
            transferred: client.bytes(),
            checks: 0,
        };
        Awaited {
            client: client.clone(),
            slow: pace,
            stalled: pace,
            checks: 0,
        }
    }

    pub(super) fn begin_message(&mut self) {
        self.checks = 0;
    }

    /// Counts a check, and returns whether the connection has to be closed. `is_urgent`: another client waits that
    /// holds no memory at all.
    pub(super) fn is_too_slow(&mut self, is_urgent: bool) -> bool {
        let transferred = self.client.bytes();
        let is_slow = self.slow.check(transferred, PROGRESS_BYTES) > PROGRESS_CHECKS;
        let has_stalled = self.stalled.check(transferred, STALLED_BYTES) > STALLED_CHECKS;
        self.checks += 1;
        is_slow || (has_stalled && is_urgent) || self.checks > MESSAGE_CHECKS
    }
}
