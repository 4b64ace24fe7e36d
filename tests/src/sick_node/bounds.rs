//! The fixed bounds for a client that can move to a healthy node. They hold from the time at which the patient knows its state.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use super::process::Line;

/// Longest delay of an event, once the node knows its state.
pub(super) const LONGEST_DELAY: Duration = Duration::from_secs(2);

/// Time after which a call without an answer counts as failed. It exceeds the time-out of our own clients.
const UNANSWERED_AFTER: Duration = Duration::from_secs(6);

/// The result of one cell. Unless noted otherwise, it covers the time after the node knows its state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Aftermath {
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

impl Aftermath {
    /// Evaluates the lines of a client up to `end`. `ticks` has the times at which the writes 1, 2, 3 and so on were acknowledged.
    pub(super) fn of(
        lines: &[(Instant, Line)],
        ticks: &[Instant],
        known: Instant,
        end: Instant,
    ) -> Aftermath {
        let (mut figures, mut calls, mut events) = (Aftermath::default(), BTreeMap::new(), BTreeMap::new());
        for (at, line) in lines {
            match line {
                Line::Call(label) => drop(calls.insert(label, *at)),
                Line::Ok(label) => figures.succeeded += usize::from(calls.remove(label) >= Some(known)),
                Line::Failed(label, message) => match calls.remove(label) >= Some(known) {
                    true => figures.failures.push(message.clone()),
                    false => figures.early_failures += 1,
                },
                Line::Retry | Line::Quiet | Line::Ended(..) => {}
                Line::Event(tick) => drop(events.entry(*tick).or_insert(*at)),
                Line::Lost(message) => figures.lost_lock = Some(message.clone()),
                Line::Unknown(line) => figures.failures.push(format!("an unknown line: {line}")),
            }
        }
        // A call without a label holds up all later ones, so it counts even if it began earlier.
        let counts = |label: &str, began| label.is_empty() || began >= known;
        if calls
            .iter()
            .any(|(label, &began)| counts(label, began) && end - began > UNANSWERED_AFTER)
        {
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
        self.succeeded > 0
            && self.failures.is_empty()
            && self.missing_events == 0
            && self.delay <= LONGEST_DELAY
    }
}

impl fmt::Display for Aftermath {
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
    fn figures(lines: &str) -> Aftermath {
        let start = Instant::now();
        let at = |second: u64| start + Duration::from_secs(second);
        let timed = |line: &str| {
            let (second, line) = line.split_once(' ').unwrap();
            (at(second.parse().unwrap()), Line::parse(line))
        };
        let lines = Vec::from_iter(lines.split("; ").map(timed));
        Aftermath::of(&lines, &[1, 5, 11].map(at), at(10), at(20))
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
        assert_eq!(
            figures(&format!("{good}; 15 lost it")).lost_lock.as_deref(),
            Some("it")
        );
    }
}
