//! The flag for the repairs that a node makes of itself.

use clap::Args;

use super::Switch;

/// Handling of damaged and lost files.
#[derive(Clone, Copy, Debug, Args)]
#[command(next_help_heading = "Memory and disk")]
#[non_exhaustive]
pub struct RepairFlags {
    /// Repair damaged and lost files without an operator: give up damaged history, fetch damaged data from another
    /// member, and join the cluster again after the loss of the disk or the log. With off, such a node stops or
    /// waits for `kvctl member replace`.
    #[arg(long, value_enum, default_value_t = Switch::On)]
    pub repair: Switch,
}

impl Default for RepairFlags {
    fn default() -> RepairFlags {
        RepairFlags { repair: Switch::On }
    }
}

impl RepairFlags {
    /// Returns whether the node repairs itself.
    #[must_use]
    pub fn is_on(self) -> bool {
        self.repair == Switch::On
    }
}
