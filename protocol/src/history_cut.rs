//! A trim of the history that a limit has forced before its time.

use serde::{Deserialize, Serialize};

use crate::Revision;

/// A trim that a leader has proposed because of a limit other than the age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryCut {
    /// The oldest revision that remains.
    pub oldest: Revision,
    /// The log time of that revision, in microseconds.
    pub log_time_us: u64,
    /// The limit that was reached.
    pub limit: HistoryLimit,
}

/// A limit that can make the history shorter than `--history-seconds`. A new variant needs a new feature bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryLimit {
    /// `--history-mib`.
    Size,
    /// `--history-events`.
    Events,
    /// `--history-revisions`.
    Revisions,
    /// The share of the leader's volume that history may take.
    Volume,
    /// The budget that applies while a majority of the voters is low on disk space.
    LowDisk,
}

impl HistoryLimit {
    /// Its name in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            HistoryLimit::Size => "history-mib",
            HistoryLimit::Events => "history-events",
            HistoryLimit::Revisions => "history-revisions",
            HistoryLimit::Volume => "volume",
            HistoryLimit::LowDisk => "low-disk",
        }
    }
}
