//! The subcommands of the program `server`, each in a file of its own. Their flags are in `config/subcommands.rs`.
//!
//! ```text
//! describe.rs          `server config`, `completions` and `man`
//! dev.rs, dev_plan.rs  `server dev`: a local cluster
//! etcd.rs              `server etcd`: a node with the settings of etcd, defined in `config/etcd.rs`
//! etcd_directory/      its data directory: import, wipe and `--force-new-cluster`
//! etcd_member.rs       the name and the address of that node
//! ownership.rs         the owner of the files that root recovers or restores
//! program.rs           selects the subcommand, and reports its failure
//! recover.rs           `server recover`: a new cluster from the data directory of one node
//! restore.rs           `server restore`: a new cluster from a backup
//! resume.rs            `server resume`: lets a fenced node try again
//! ```

mod describe;
mod dev;
mod dev_plan;
mod etcd;
mod etcd_directory;
mod etcd_import;
mod etcd_member;
mod ownership;
mod program;
pub(crate) mod recover;
mod restore;
mod resume;

use std::io;
use std::path::PathBuf;

pub use program::run_program;

use crate::config::InvalidEtcdSetting;
use crate::error::ServerError;

/// Failure of the program.
#[derive(Debug, thiserror::Error)]
enum ProgramError {
    /// The server has not started or has failed, or a subcommand cannot use a data directory.
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error(transparent)]
    Clock(io::Error),
    /// A setting of etcd does not suit a node without data.
    #[error(transparent)]
    EtcdSetting(#[from] InvalidEtcdSetting),
    /// A file or directory of etcd cannot be taken over.
    #[error("{} cannot be imported: {source}", file.display())]
    Import { file: PathBuf, source: io::Error },
    #[error("failed to write the output: {0}")]
    Output(io::Error),
}
