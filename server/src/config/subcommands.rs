//! The subcommands and their flags, as typed. `commands/` runs them.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use clap_complete::Shell;

use super::{ConfigError, peers};

/// The place in the help of the subcommands that only describe: after `etcd`, and before `help`.
const LAST: usize = 900;

const RESUME_ABOUT: &str = "\
Let a fenced node try again, whether or not it runs. It needs no login, and changes no data. If the cause is still there, \
the node is fenced again.";

/// Subcommands of the program. `server etcd` has the grammar of etcd instead (`etcd.rs`).
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a whole cluster on this machine, for trials and development. Ctrl-C stops it.
    Dev(DevFlags),
    /// Create a cluster of one node from the data directory of a stopped node. Use it after the majority of its
    /// cluster is lost for ever. It keeps all data of this node; data that only the lost nodes had is lost.
    /// With --salvage it also accepts a damaged directory.
    Recover(RecoverFlags),
    /// Fill a data directory from a backup, an archive's extract or a snapshot of etcd. Nodes that restore the
    /// same file and start with the same --peers form one new cluster.
    Restore(RestoreFlags),
    #[command(about = RESUME_ABOUT)]
    Resume {
        /// Data directory of the fenced node.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Print the settings that a node would use, and the source of each: flag, variable, file or default.
    /// Without --config and --id, the file is /etc/raftkv/raftkv.toml if it exists.
    #[command(display_order = LAST)]
    Config {
        /// Also validate the settings, and the files that they name.
        #[arg(long)]
        check: bool,
    },
    /// Print a completion script for a shell.
    #[command(display_order = LAST + 1)]
    Completions {
        /// Name of the shell.
        shell: Shell,
    },
    /// Write the manual pages into a directory.
    #[command(hide = true)]
    Man {
        /// Directory for the pages; created if missing.
        directory: PathBuf,
    },
}

/// Flags of `server restore`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RestoreFlags {
    /// Backup file to read, or - for standard input.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,

    /// Name of the new node.
    #[arg(long, value_name = "NAME")]
    pub(crate) id: String,

    /// Data directory to create; it must be empty or missing. Default: ./data/NAME
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Declare the cluster of the backup dead: the new cluster fences the old nodes that reach it. Give it on each node
    /// that you restore. Without this flag the new cluster is independent, as a test restore must be.
    #[arg(long)]
    pub(crate) supersede: bool,

    /// File of age-keygen with the secret key of an encrypted FILE; can be repeated.
    #[arg(long, value_name = "KEY_FILE")]
    pub(crate) key_file: Vec<PathBuf>,
}

impl RestoreFlags {
    /// Checks what clap can not: a restored node needs a name that `server --id` accepts.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        peers::name(&self.id).map(drop)
    }
}

/// Flags of `server recover`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RecoverFlags {
    /// Data directory of the surviving node. Copy it first: this can not be undone.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,

    /// Required confirmation. The result is a new cluster with a new identity and a new history epoch, which
    /// nodes of the old cluster can never join. Restart those with empty data directories.
    #[arg(long, required = true)]
    pub(crate) new_cluster: bool,

    /// Make an independent cluster, to test a recovery or to read the keys of a directory. Without this flag the new
    /// cluster supersedes the old one, and fences the old nodes that reach it.
    #[arg(long)]
    pub(crate) drill: bool,

    /// Accept damaged or missing files: save all readable keys, and give up the others and the history. The old files and
    /// the list of lost keys are kept in DIR/damaged-ID. It needs disk space for a second copy of the data.
    #[arg(long)]
    pub(crate) salvage: bool,

    /// Data directory of another stopped node of the cluster, or a copy of it; can be repeated. A salvage then loses only
    /// what is intact in none of them.
    #[arg(long, value_name = "DIR", requires = "salvage")]
    pub(crate) with: Vec<PathBuf>,
}

/// Flags of `server dev`.
#[derive(Clone, Debug, Args)]
pub(crate) struct DevFlags {
    /// Number of nodes. Default: the number found in --data-dir, or 3
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) nodes: Option<u16>,

    /// HTTP port of node1; the others use the next ones. Default: the first free ports from 8080
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) http_port: Option<u16>,

    /// Port of node1 for kvctl, client libraries and other nodes; the others use the next ones. Default: the
    /// first free ports from 7001
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) port: Option<u16>,

    /// Directory of the nodes' data, which is kept for the next run.
    #[arg(long, value_name = "DIR", default_value = "data/dev")]
    pub(crate) data_dir: PathBuf,

    /// Show the log of each node. Default: only warnings and errors.
    #[arg(long)]
    pub(crate) verbose: bool,
}
