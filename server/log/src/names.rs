//! Names of the log's files.

/// Kinds of log files in the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FileKind {
    Segment(u64),
    Spare(u64),
    Unfinished,
}

/// Name of the file that proves that the directory has contained a log (`made.rs`). It is written when the
/// first segment is durable, before the node's first message depends on the log.
pub(super) const MADE: &str = "log.made";

const SEGMENT: &str = ".raftlog";
const SPARE: &str = ".spare";
const UNFINISHED: &str = ".unfinished";

/// The unfinished files of the store, which the log removes with its own ones.
const UNFINISHED_OF_THE_STORE: [&str; 2] = ["store.current.unfinished", "history.unfinished"];

pub(super) fn segment(number: u64) -> String {
    format!("{number:016}{SEGMENT}")
}

pub(super) fn spare(number: u64) -> String {
    format!("{number:016}{SPARE}")
}

pub(super) fn unfinished_segment(number: u64) -> String {
    format!("segment-{number:016}{UNFINISHED}")
}

pub(super) fn unfinished_spare(number: u64) -> String {
    format!("spare-{number:016}{UNFINISHED}")
}

/// Kind of a file; `None` for files of other modules.
pub(super) fn kind(name: &str) -> Option<FileKind> {
    let number = |ending: &str| name.strip_suffix(ending)?.parse().ok();
    if let Some(number) = number(SEGMENT) {
        return Some(FileKind::Segment(number));
    }
    if let Some(number) = number(SPARE) {
        return (name == spare(number)).then_some(FileKind::Spare(number));
    }
    is_unfinished(name).then_some(FileKind::Unfinished)
}

/// Is this the name of an unfinished file of a node? A start removes those, so a similar name must not pass.
pub fn is_unfinished(name: &str) -> bool {
    let number = || name.strip_suffix(UNFINISHED)?.split_once('-')?.1.parse().ok();
    let is_of_the_log = |number| name == unfinished_segment(number) || name == unfinished_spare(number);
    UNFINISHED_OF_THE_STORE.contains(&name) || number().is_some_and(is_of_the_log)
}

/// Is this the name of a segment? If so, its directory contains a log.
#[must_use]
pub fn is_segment(name: &str) -> bool {
    matches!(kind(name), Some(FileKind::Segment(_)))
}

/// Is this the name of a file of the log, finished or not? Other modules also have files that end in `.unfinished`.
pub fn owns(name: &str) -> bool {
    match kind(name) {
        Some(FileKind::Segment(_) | FileKind::Spare(_)) => true,
        Some(FileKind::Unfinished) => name.starts_with("segment-") || name.starts_with("spare-"),
        None => name == MADE,
    }
}
