//! Messages and progress. The crate prints nothing by itself.

use std::fmt::Debug;

use indicatif::ProgressBar;

/// Work that can take long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Work with this description, whose size is unknown.
    Activity(&'static str),
    /// Work with this description, on this many bytes.
    Task(&'static str, u64),
    /// The transfer of an unknown number of bytes.
    Bytes,
    /// The output of an unknown number of keys.
    Keys,
}

/// Shows the operator what happens.
pub trait Observer: Debug {
    /// Passes on a message. It can have several lines, and can contain text from a server.
    fn say(&self, message: &str);

    /// Returns the bar for work that begins now.
    fn progress(&self, work: Work) -> ProgressBar;
}

/// Leaves the messages in the output of a test.
#[cfg(test)]
#[derive(Debug)]
pub(crate) struct TestLog;

#[cfg(test)]
impl Observer for TestLog {
    fn say(&self, message: &str) {
        eprintln!("{message}");
    }

    fn progress(&self, _: Work) -> ProgressBar {
        ProgressBar::hidden()
    }
}
