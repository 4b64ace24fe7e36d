//! What a client has noticed of the sick node, and whether that is too much.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use super::column::Line;

/// Longest delay of an event, once the node knows its state.
pub(super) const LONGEST_DELAY: Duration = Duration::from_secs(2);

/// Time after which a call without an answer counts as failed. The clients have a time-out of 5 s.
const UNANSWERED_AFTER: Duration = Duration::from_secs(6);

/// The result of one cell. Unless noted otherwise, it covers the time after the node knows its state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Number of successful calls.
    pub succeeded: usize,
    /// The messages of the failed calls.
    pub failures: Vec<String>,
    /// Number of the failed calls that began earlier.
    pub early_failures: usize,
    /// Longest delay of an event that has arrived.
    pub delay: Duration,
    /// Number of events that never arrived, also earlier ones.
    pub missing_events: usize,
    /// The message about the loss of the lock, at any time.
    pub lost_lock: Option<String>,
}

impl Figures {
    /// Evaluates the lines of a client up to `end`. `ticks` has the times at which the writes 1, 2, 3 and so on were acknowledged.
    pub(super) fn of(lines: &[(Instant, Line)], ticks: &[Instant], known: Instant, end: Instant) -> Figures {
        let (mut figures, mut call, mut events) = (Figures::default(), None, BTreeMap::new());
        for (at, line) in lines {
            match line {
                Line::Call => call = Some(*at),
                Line::Ok => figures.succeeded += usize::from(call.take() >= Some(known)),
                Line::Failed(message) if call.take() >= Some(known) => figures.failures.push(message.clone()),
                Line::Failed(_) => figures.early_failures += 1,
                Line::Event(tick) => drop(events.entry(*tick).or_insert(*at)),
                Line::Lost(message) => figures.lost_lock = Some(message.clone()),
                Line::Unknown(line) => figures.failures.push(format!("an unknown line: {line}")),
            }
        }
        if call.is_some_and(|began| end - began > UNANSWERED_AFTER) {
            figures.failures.push("a call has no answer".to_owned());
        }
        // The watch began with its first event.
        let first = events.keys().next().copied().unwrap_or(1);
        for (tick, written) in (1..).zip(ticks).filter(|(tick, _)| *tick >= first) {
            match events.get(&tick) {
                Some(arrived) => {
                    let delay = arrived.saturating_duration_since(known.max(*written));
                    figures.delay = figures.delay.max(delay);
                }
                None => figures.missing_events += 1,
            }
        }
        figures
    }

    /// Returns whether calls went on, none has failed, and each event was in time.
    #[must_use]
    pub fn has_served_on(&self) -> bool {
        self.succeeded > 0 && self.failures.is_empty() && self.watch() <= LONGEST_DELAY
    }

    /// Returns whether the client has got as many answers as `other`, its watch was as good or in time, and its lock as safe.
    #[must_use]
    pub fn is_no_worse_than(&self, other: &Figures) -> bool {
        self.succeeded >= other.succeeded
            && self.watch() <= other.watch().max(LONGEST_DELAY)
            && (self.lost_lock.is_none() || other.lost_lock.is_some())
    }

    fn watch(&self) -> Duration {
        match self.missing_events {
            0 => self.delay,
            _ => Duration::MAX,
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed = self.failures.len();
        write!(f, "{failed} of {}", failed + self.succeeded)?;
        if self.early_failures > 0 {
            write!(f, " (+{})", self.early_failures)?;
        }
        match self.missing_events {
            0 => write!(f, ", {:.1} s", self.delay.as_secs_f64())?,
            _ => write!(f, ", silent")?,
        }
        self.lost_lock.iter().try_for_each(|_| write!(f, ", lock lost"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The figures of lines that each begin with their second. The node knows its state from second 10, and the ticks are
    /// written at the seconds 1, 5 and 11.
    fn figures(lines: &str) -> Figures {
        let start = Instant::now();
        let at = |second: u64| start + Duration::from_secs(second);
        let timed = |line: &str| {
            let (second, line) = line.split_once(' ').unwrap();
            (at(second.parse().unwrap()), Line::parse(line))
        };
        let lines = Vec::from_iter(lines.split("; ").map(timed));
        Figures::of(&lines, &[1, 5, 11].map(at), at(10), at(20))
    }

    #[test]
    fn only_the_time_after_the_node_knows_its_state_counts() {
        let good = "1 event 1; 9 call; 11 failed early; 11 event 2; 11 event 3; 12 call; 12 ok";
        assert!(figures(good).has_served_on());
        assert_eq!(figures(good).to_string(), "0 of 1 (+1), 1.0 s");
        for (bad, shown) in [
            (good.replace("9 call", "10 call"), "1 of 2, 1.0 s"),
            (good.replace("11 event 2", "13 event 2"), "0 of 1 (+1), 3.0 s"),
            (good.replace("11 event 2; ", ""), "0 of 1 (+1), silent"),
            (good.replace("; 12 call; 12 ok", ""), "0 of 0 (+1), 1.0 s"),
            (format!("{good}; 13 call"), "1 of 2 (+1), 1.0 s"),
        ] {
            assert_eq!(figures(&bad).to_string(), shown);
            assert!(!figures(&bad).has_served_on(), "{bad}");
        }
        assert!(!figures(&format!("{good}; 15 lost it")).is_no_worse_than(&figures(good)));
    }
}
