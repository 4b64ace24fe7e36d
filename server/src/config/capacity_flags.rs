//! Flags for the share of its machine that a node uses. Their defaults follow the machine.

use std::num::NonZeroUsize;

use clap::Args;
use clap::builder::RangedU64ValueParser;

/// Upper limit of the default of `--threads`. More threads would only wait for the node thread.
const MAX_DEFAULT_THREADS: usize = 16;

/// Numbers of threads and connections.
#[derive(Clone, Copy, Debug, Args)]
#[command(next_help_heading = "Capacity")]
pub(crate) struct CapacityFlags {
    /// Number of threads that serve the connections of clients, up to 1024. Default: one less than the
    /// available cores, at least 1 and at most 16
    #[arg(long, value_name = "COUNT", value_parser = RangedU64ValueParser::<usize>::from(1..=1024))]
    pub(crate) threads: Option<usize>,

    /// Maximum number of clients' connections on the HTTP port, and on the native port. Default: as many as the
    /// limit of open files allows
    #[arg(long, value_name = "COUNT", value_parser = RangedU64ValueParser::<usize>::from(1..=100_000_000))]
    pub(crate) max_connections: Option<usize>,
}

impl CapacityFlags {
    /// Number of threads for work that can run in parallel. The default follows the available cores.
    #[must_use]
    pub(crate) fn threads(&self) -> usize {
        self.threads.unwrap_or_else(|| default_threads(available_cores()))
    }
}

/// Number of cores that the process may use, by its CPU affinity and the quota of its control group.
pub(crate) fn available_cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZeroUsize::get)
}

/// One core is left to the node thread, on which all calls depend.
fn default_threads(cores: usize) -> usize {
    (cores - 1).clamp(1, MAX_DEFAULT_THREADS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_follow_the_cores() {
        assert_eq!([1, 2, 3, 8, 128].map(default_threads), [1, 1, 2, 7, 16]);
    }
}
