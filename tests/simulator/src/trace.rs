//! Trace of a run: a hash for comparing two runs and, on request, readable lines.

use std::io::Write;

use super::queue::Micros;
use super::random::mix;

/// Kind of a traced event. Its number is part of the hash, its name is part of the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Traced {
    Step = 1,
    Send,
    Receive,
    Lose,
    Write,
    Persisted,
    Fetch,
    Fetched,
    CreateLog,
    Answer,
    Forward,
    Forwarded,
    LogEvent,
    Start,
    Refuse,
    Stop,
    Crash,
    Reset,
    Invoke,
    Complete,
    Settle,
    Rot,
    Store,
    Watch,
    Operator,
    Recover,
}

/// Hash of all events, and optionally a line for each. It does not depend on the machine or the wall clock.
pub(crate) struct Trace {
    hash: u64,
    out: Option<Box<dyn Write>>,
}

/// Slot of the node that an event concerns, if any.
pub(crate) type Subject = Option<usize>;

impl Trace {
    pub(crate) fn new(out: Option<Box<dyn Write>>) -> Trace {
        Trace { hash: 0, out }
    }

    /// Records an event: `words` for the hash, and `line` for people, which is built only when a reader
    /// exists.
    pub(crate) fn note(
        &mut self,
        now: Micros,
        subject: Subject,
        what: Traced,
        words: [u64; 2],
        line: impl FnOnce() -> String,
    ) {
        let who = subject.map_or(0xff, |slot| slot as u64);
        self.hash = mix(
            mix(self.hash, now ^ (who << 56) ^ ((what as u64) << 48)),
            mix(words[0], words[1]),
        );
        if let Some(out) = &mut self.out {
            let who = subject.map_or_else(|| "world".to_owned(), |slot| format!("node{}", slot + 1));
            // A closed reader (`| head`) must not fail a run.
            let _ = writeln!(
                out,
                "{:>10}.{:03}ms {who:<6} {:<10} {}",
                now / 1000,
                now % 1000,
                format!("{what:?}").to_lowercase(),
                line()
            );
        }
    }

    /// Returns the hash of all events so far.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }
}
