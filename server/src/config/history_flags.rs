//! The flag for a history that is limited by revisions.

use clap::Args;

/// Limits of history in addition to those of the released storage flags.
#[derive(Clone, Copy, Debug, Default, Args)]
#[command(next_help_heading = "Memory and disk")]
pub(crate) struct HistoryFlags {
    /// Number of revisions to which history is trimmed every five minutes. Default: no such limit
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) history_revisions: Option<u64>,
}
