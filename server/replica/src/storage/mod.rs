//! When does a node flush, cut its log and trim its history?
//!
//! ```text
//! flushes.rs         the flush cycle: freeze, sync, flush, cut the log, trim history
//! log_tail.rs        how much of the log stays after a flush
//! appends.rs         the leader's entries on a nearly full disk
//! commit_writes.rs   the commit index, stored without entries
//! history_limits.rs  how much history the leader keeps
//! history_age.rs     history trimmed because of its age
//! history_count.rs   history trimmed to a number of revisions
//! history_times.rs   how far back the history reaches
//! history_cuts.rs    the warning that a limit has shortened it
//! answer_limits.rs   stored answers that give way on a small disk
//! last_trim.rs       the flush after a trim up to the current revision
//! former_files.rs    the directories `damaged.N` on a nearly full disk
//! idle.rs            the memory that an idle node returns
//! ```

mod answer_limits;
pub(super) mod appends;
pub(super) mod commit_writes;
pub(super) mod flushes;
pub(super) mod former_files;
pub(super) mod history_age;
mod history_count;
pub(super) mod history_cuts;
pub(super) mod history_limits;
mod history_times;
pub(super) mod idle;
pub(super) mod last_trim;
pub(super) mod log_tail;
