//! A bound for the log lines that clients can cause.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_secs(10);
/// Maximum number of lines in one period.
const MAX_LINES: usize = 20;
/// Maximum number of lines about one client in one period, so that a single client cannot hide the others.
const MAX_LINES_OF_CLIENT: usize = 10;

/// One kind of log lines with a bounded rate. At the end of a period, a line tells how many were left out.
#[derive(Debug)]
pub(crate) struct BoundedLines {
    /// What the lines are about, such as "failed logins".
    subject: &'static str,
    period: Mutex<Period>,
}

#[derive(Debug)]
struct Period {
    end: Option<Instant>,
    /// For each line, the hash of its client.
    clients: Vec<u64>,
    /// Number of lines that were left out and are not reported yet.
    left_out: u64,
}

impl BoundedLines {
    pub(crate) const fn new(subject: &'static str) -> BoundedLines {
        BoundedLines {
            subject,
            period: Mutex::new(Period::NONE),
        }
    }

    /// Returns whether a line about this client may be written now. Otherwise it is counted.
    pub(crate) fn admits(&'static self, client: impl Hash) -> bool {
        let mut hasher = DefaultHasher::new();
        client.hash(&mut hasher);
        let (now, mut period) = (Instant::now(), self.period());
        if period.admits(now, hasher.finish()) {
            return true;
        }
        if period.left_out == 1 {
            let rest = period.end.map_or(PERIOD, |end| end - now);
            let report = move || {
                std::thread::sleep(rest);
                self.report();
            };
            let thread = std::thread::Builder::new().name("left out".into());
            if thread.spawn(report).is_err() {
                // The next line that is left out tries again.
                period.left_out = 0;
            }
        }
        false
    }

    fn report(&self) {
        let lines = std::mem::take(&mut self.period().left_out);
        tracing::warn!(lines, "further lines about {} were left out", self.subject);
    }

    fn period(&self) -> MutexGuard<'_, Period> {
        self.period.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Period {
    const NONE: Period = Period {
        end: None,
        clients: Vec::new(),
        left_out: 0,
    };

    fn admits(&mut self, now: Instant, client: u64) -> bool {
        if self.end.is_none_or(|end| now >= end) {
            self.end = Some(now + PERIOD);
            self.clients.clear();
        }
        let own = || self.clients.iter().filter(|other| **other == client).count();
        let has_room = self.clients.len() < MAX_LINES && own() < MAX_LINES_OF_CLIENT;
        match has_room {
            true => self.clients.push(client),
            false => self.left_out += 1,
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_has_twenty_lines_and_ten_of_one_client() {
        let (start, mut period) = (Instant::now(), Period::NONE);
        let mut admitted = |at, client| (0..100).filter(|_| period.admits(at, client)).count();
        let last = start + PERIOD - Duration::from_nanos(1);
        assert_eq!(
            [admitted(start, 1), admitted(last, 2), admitted(last, 3)],
            [10, 10, 0]
        );
        assert_eq!(admitted(start + PERIOD, 1), 10);
        assert_eq!(period.left_out, 370);
    }
}
