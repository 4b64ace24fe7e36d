//! Command line of `kvbench compare`, and the plan that it results in.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use raftkv_client::command_line::parse_duration;

use super::cell::Cell;
use super::disk;
use super::store::{Binary, StoreName};
use crate::error::CommandError;

/// Default cells of the comparison.
const MATRIX: &str = "put:1,put:16,put:64,put:256,put:1024,get:1,get:64,get:256,mixed:256,open:6500,open:100000,\
                      http-put:256,http-get:256,failover:10";

/// Text shown after the help. Each paragraph is one line, which the terminal wraps; lines of the list are
/// short enough for every terminal.
const AFTER_HELP: &str = "\
Cells:
  put:CLIENTS, get:CLIENTS, cas:CLIENTS, mixed:CLIENTS (90 % reads)
                         closed loop; the clients share --connections
  open:RATE              open loop with this number of puts per second
  http-put:CONNECTIONS, http-get:CONNECTIONS
                         raftkv's HTTP API, with a keep-alive connection per
                         client
  failover:TRIALS        raftkv: time from kill -9 of the leader to the first
                         acknowledged write

The programs etcd and redis-server are looked up on PATH. Redis is compared only if kvbench was built with the feature redis.

Exit codes: 0 success, 2 the command line is wrong, 3 a store or a cell failed, 130 interrupted.";

/// Flags of `kvbench compare`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct CompareArguments {
    /// Cells to measure, in this order; the end of --help lists them
    #[arg(long, value_name = "CELL,...", value_delimiter = ',', default_value = MATRIX)]
    matrix: Vec<Cell>,
    /// Number of rounds over all cells; results are medians
    #[arg(long, default_value = "3")]
    rounds: NonZeroU32,
    /// Measured time of each cell
    #[arg(long, value_parser = parse_duration, default_value = "10s")]
    duration: Duration,
    /// Duration of the load before each measurement
    #[arg(long, value_parser = parse_duration, default_value = "2s")]
    warmup: Duration,
    /// Number of connections that the clients share, the same for every store
    #[arg(long, default_value = "16")]
    connections: NonZeroU32,
    /// Number of keys; all are written before the first measurement
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Length of each value, in bytes
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u64).range(8..))]
    value_bytes: u64,
    /// Stores to compare, separated by commas. Default: all that are found
    #[arg(long, value_enum, value_delimiter = ',')]
    stores: Vec<StoreName>,
    /// Path of raftkv's server program. Default: the program server in the directory of kvbench
    #[arg(long, value_name = "PATH")]
    server: Option<PathBuf>,
    /// Directory for the stores' data during the comparison; must be on a disk.
    /// Default: the directory of kvbench
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
    /// Also write the tables to this file, and a plot to an .svg file of the same name
    #[arg(long, value_name = "FILE.md")]
    pub(crate) out: Option<PathBuf>,
}

/// Checked plan of a comparison.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) cells: Vec<Cell>,
    pub(super) rounds: u32,
    pub(super) duration: Duration,
    pub(super) warmup: Duration,
    pub(super) connections: usize,
    pub(super) keys: u64,
    pub(super) value_bytes: usize,
    pub(super) stores: Vec<Binary>,
    pub(super) directory: PathBuf,
}

impl CompareArguments {
    /// Checks the flags and finds the stores. `own_directory` is the directory of this program.
    fn plan_in(&self, own_directory: &Path) -> Result<Plan, CommandError> {
        let directory = self.dir.clone().unwrap_or_else(|| own_directory.to_owned());
        disk::check(&directory)?;
        let server = self
            .server
            .clone()
            .unwrap_or_else(|| own_directory.join("server"));
        Ok(Plan {
            cells: self.matrix.clone(),
            rounds: self.rounds.get(),
            duration: self.duration,
            warmup: self.warmup,
            connections: self.connections.get() as usize,
            keys: self.keys,
            value_bytes: self.value_bytes as usize,
            stores: self.binaries(&server)?,
            directory,
        })
    }

    /// Checks the flags and finds the stores; the default paths are beside this program.
    pub(super) fn plan(&self) -> Result<Plan, CommandError> {
        let own = std::env::current_exe().map_err(|source| CommandError::Prepare {
            what: "the search for raftkv's server".to_owned(),
            source,
        })?;
        self.plan_in(own.parent().unwrap_or(Path::new(".")))
    }

    fn binaries(&self, server: &Path) -> Result<Vec<Binary>, CommandError> {
        let is_wanted = |store: &StoreName| self.stores.is_empty() || self.stores.contains(store);
        let mut binaries = Vec::new();
        for store in StoreName::ALL.into_iter().filter(is_wanted) {
            match Binary::find(store, server) {
                Some(binary) => binaries.push(binary),
                // A missing store is reported, so that nobody takes the table for the complete comparison.
                None if self.stores.is_empty() && store != StoreName::Raftkv => {
                    eprintln!("{store} is not compared: {}", store.absence());
                }
                None => {
                    return Err(CommandError::Usage(format!(
                        "{store} can not be compared: {}",
                        store.absence()
                    )));
                }
            }
        }
        Ok(binaries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::CommandLine;
    use clap::Parser;

    fn arguments(line: &[&str]) -> CompareArguments {
        let line = ["kvbench", "compare"].iter().chain(line);
        match CommandLine::try_parse_from(line).expect("it parses") {
            CommandLine::Compare(arguments) => arguments,
            other => panic!("{other:?} is no comparison"),
        }
    }

    #[test]
    fn the_whole_table_is_measured_by_default() {
        assert_eq!(arguments(&[]).matrix.len(), 14);
        let cells = arguments(&["--matrix", "put:2,failover:1"]).matrix;
        assert_eq!(
            cells.iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["put, 2 clients", "fail-over"]
        );
    }

    #[test]
    fn without_a_server_there_is_nothing_to_compare() {
        let empty = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a directory");
        let plan = arguments(&["--stores", "raftkv"]).plan_in(empty.path());
        assert!(matches!(plan, Err(CommandError::Usage(_))), "{plan:?}");
    }
}
