//! The subcommands of the program `server`, each in a file of its own. Their flags are in `config/flags.rs`.
//!
//! ```text
//! describe.rs          `server config`, `completions` and `man`, defined in `config/invocation.rs`
//! dev.rs, dev_plan.rs  `server dev`: a local cluster
//! etcd.rs              `server etcd`: a node with the settings of etcd, defined in `config/etcd.rs`
//! etcd_directory/      its data directory: import, wipe and `--force-new-cluster`
//! etcd_member.rs       the name and the address of that node
//! ownership.rs         the owner of the files that root recovers or restores
//! recover.rs           `server recover`: a new cluster from the data directory of one node
//! restore.rs           `server restore`: a new cluster from a backup
//! resume.rs            `server resume`: lets a fenced node try again, defined in `config/invocation.rs`
//! ```

mod describe;
mod dev;
mod dev_plan;
mod etcd;
mod etcd_directory;
mod etcd_import;
mod etcd_member;
mod ownership;
pub(crate) mod recover;
mod restore;
mod resume;

pub use describe::{DescribeError, run_describe};
pub use etcd::{EtcdError, run_etcd};
pub use recover::{run_recover_with, run_salvage};
pub use restore::{run_restore, run_restore_with};
pub use resume::run_resume;

use crate::config::{Command, Flags};
use crate::error::ServerError;
use crate::recovery::Succession;

/// Runs `server dev`, `server recover` or `server restore`.
///
/// # Errors
/// When a node can not be started, or fails; when a data directory can not be recovered or restored.
pub fn run_command(command: &Command, flags: &Flags) -> Result<(), ServerError> {
    match command {
        Command::Dev(dev) => dev::run_dev(dev, &flags.log),
        Command::Recover(recover) => run_recover_with(recover, None, Succession::Superseding),
        Command::Restore(restore) => run_restore(restore, &[]),
    }
}
