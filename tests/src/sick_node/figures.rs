//! What a client has noticed from the beginning of a fault, in terms that are the same for both stores.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::process::Line;

/// Time after which a call without an answer counts as failed. The clients of etcd's API have a time-out of 10 s.
const UNANSWERED_AFTER: Duration = Duration::from_secs(11);

/// The name of the watch of the busy key.
const BUSY: &str = "busy";

/// The name of the watch of the quiet key.
const QUIET: &str = "quiet";

/// The result of one client with one store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The messages of the failed calls.
    pub failures: Vec<String>,
    /// The streams that have ended for good or stay silent, by their names, with their messages.
    pub ended: BTreeMap<String, String>,
    /// The message about the loss of the lease.
    pub lost_lease: Option<String>,
    /// Longest time without a successful write, or without a successful read.
    pub outage: Duration,
    /// Longest delay of an event of the busy key; `None`: that watch has ended, or there is none.
    pub delay: Option<Duration>,
    /// Number of calls and streams that the client has sent again.
    pub retries: usize,
}

impl Figures {
    /// Evaluates the lines of a client for a period. `ticks` has the times at which the writes 1, 2, 3 and so on of the busy
    /// key were acknowledged, and is empty if the client does not watch the keys of the driver.
    pub(super) fn of(lines: &[(Instant, Line)], ticks: &[Instant], period: &Range<Instant>) -> Figures {
        let (mut figures, mut calls) = (Figures::default(), BTreeMap::new());
        for (at, line) in lines {
            match line {
                Line::Call(label) => drop(calls.insert(label, *at)),
                Line::Ok(label) => drop(calls.remove(label)),
                Line::Failed(label, message) => {
                    calls.remove(label);
                    figures
                        .failures
                        .extend(period.contains(at).then(|| message.clone()));
                }
                Line::Retry => figures.retries += usize::from(period.contains(at)),
                Line::Ended(name, message) => drop(figures.ended.insert(name.clone(), message.clone())),
                Line::Lost(message) => figures.lost_lease = Some(message.clone()),
                Line::Unknown(line) => figures.failures.push(format!("an unknown line: {line}")),
                Line::Event(_) | Line::Quiet => {}
            }
        }
        let unanswered = calls
            .values()
            .filter(|began| period.end - **began > UNANSWERED_AFTER);
        figures
            .failures
            .extend(unanswered.map(|_| "a call has no answer".to_owned()));
        figures.outage = outage(lines, "#write", period).max(outage(lines, "#read", period));
        if !ticks.is_empty() {
            figures.delay = delay(lines, ticks, period).filter(|_| !figures.ended.contains_key(BUSY));
            let has_quiet_event = lines.iter().any(|(_, line)| *line == Line::Quiet);
            for (name, works) in [(BUSY, figures.delay.is_some()), (QUIET, has_quiet_event)] {
                if !works {
                    figures
                        .ended
                        .entry(name.to_owned())
                        .or_insert_with(|| "silent".to_owned());
                }
            }
        }
        figures
    }
}

/// Returns whether a call has succeeded since that time, and the busy watch has reached the tick or has ended.
pub(super) fn is_back(lines: &[(Instant, Line)], since: Instant, tick: Option<usize>) -> bool {
    let is_answer = |(at, line): &(Instant, Line)| *at >= since && matches!(line, Line::Ok(_));
    let settles_watch = |(_, line): &(Instant, Line)| match line {
        Line::Event(value) => Some(*value) >= tick,
        Line::Ended(name, _) => name == BUSY,
        _ => false,
    };
    lines.iter().any(is_answer) && (tick.is_none() || lines.iter().any(settles_watch))
}

/// The longest part of the period in which no call of this kind has succeeded; zero if the client makes no such calls.
fn outage(lines: &[(Instant, Line)], kind: &str, period: &Range<Instant>) -> Duration {
    if !lines
        .iter()
        .any(|(_, line)| matches!(line, Line::Call(label) if label.starts_with(kind)))
    {
        return Duration::ZERO;
    }
    let is_success = |line: &Line| matches!(line, Line::Ok(label) if label.starts_with(kind));
    let successes = lines
        .iter()
        .filter(|(at, line)| period.contains(at) && is_success(line));
    let (mut previous, mut longest) = (period.start, Duration::ZERO);
    for at in successes.map(|(at, _)| *at).chain([period.end]) {
        longest = longest.max(at - std::mem::replace(&mut previous, at));
    }
    longest
}

/// The longest time until the client knew of a tick or of a later one; `None`: it never did. It counts from the tick before.
/// Otherwise a store that elects a new leader sooner would seem to be later at a node that is still cut off.
fn delay(lines: &[(Instant, Line)], ticks: &[Instant], period: &Range<Instant>) -> Option<Duration> {
    let (mut previous, mut longest) = (period.start, Duration::ZERO);
    for (tick, written) in (1..).zip(ticks).filter(|(_, written)| period.contains(*written)) {
        let (arrived, _) = lines
            .iter()
            .find(|(_, line)| matches!(line, Line::Event(value) if *value >= tick))?;
        longest = longest.max(arrived.saturating_duration_since(std::mem::replace(&mut previous, *written)));
    }
    Some(longest)
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (failed, outage) = (self.failures.len(), self.outage.as_secs_f64());
        write!(f, "{failed} failed, {} retries, out {outage:.1} s", self.retries)?;
        if let Some(delay) = self.delay {
            write!(f, ", late {:.1} s", delay.as_secs_f64())?;
        }
        self.ended
            .keys()
            .try_for_each(|name| write!(f, ", {name} ended"))?;
        self.lost_lease.iter().try_for_each(|_| write!(f, ", lease lost"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The figures of lines that each begin with their second. The period lasts from second 10 to 30, and the ticks are written at
    /// the seconds 1, 12 and 25.
    fn figures(lines: &str) -> String {
        let start = Instant::now();
        let at = |second: u64| start + Duration::from_secs(second);
        let timed = |line: &str| {
            let (second, line) = line.split_once(' ').unwrap();
            (at(second.parse().unwrap()), Line::parse(line))
        };
        let lines = Vec::from_iter(lines.split("; ").map(timed));
        Figures::of(&lines, &[1, 12, 25].map(at), &(at(10)..at(30))).to_string()
    }

    const CALLS: &str =
        "2 retry; 9 call #write-1; 10 call #write-2; 11 failed #write-1 no leader; 12 retry; 22 ok #write-2";

    #[test]
    fn everything_from_the_beginning_of_the_fault_counts() {
        let watches = "15 event 2; 25 event 3; 26 quiet";
        assert_eq!(
            figures(&format!("{CALLS}; {watches}")),
            "1 failed, 1 retries, out 12.0 s, late 13.0 s"
        );
        assert_eq!(
            figures(&format!("{CALLS}; 13 call #read-1; {watches}; 27 lost it")),
            "2 failed, 1 retries, out 20.0 s, late 13.0 s, lease lost"
        );
    }

    #[test]
    fn a_silent_watch_counts_as_ended() {
        assert_eq!(
            figures(&format!("{CALLS}; 15 event 2")),
            "1 failed, 1 retries, out 12.0 s, busy ended, quiet ended"
        );
    }

    #[test]
    fn a_client_that_lists_again_is_late_for_the_ticks_that_it_skips() {
        assert_eq!(
            figures("26 event 3; 26 quiet"),
            "0 failed, 0 retries, out 0.0 s, late 16.0 s"
        );
    }
}
