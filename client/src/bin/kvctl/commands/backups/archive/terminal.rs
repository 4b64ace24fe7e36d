//! The messages and the progress of an archive, on standard error.

use std::io::{self, Write};

use indicatif::ProgressBar;
use raftkv_archive::{Observer, Work};

use crate::output::escape::for_terminal;
use crate::output::progress;

#[derive(Debug)]
pub(super) struct Terminal;

impl Observer for Terminal {
    fn say(&self, message: &str) {
        let line = format!("kvctl: {}\n", for_terminal(message.as_bytes()));
        // A closed log must not stop the archive.
        drop(io::stderr().write_all(line.as_bytes()));
    }

    fn progress(&self, work: Work) -> ProgressBar {
        match work {
            Work::Activity(name) => progress::activity(name),
            Work::Task(name, total_bytes) => progress::task(name, total_bytes),
            Work::Bytes => progress::bytes(),
            Work::Keys => progress::keys(None),
        }
    }
}
