//! `kvbench completions` and `kvbench man`.

use std::path::PathBuf;

use clap::{CommandFactory, Subcommand};
use clap_complete::Shell;

use crate::arguments::CommandLine;
use crate::error::CommandError;

#[derive(Debug, Subcommand)]
pub(crate) enum Describe {
    /// Print a completion script for a shell
    Completions {
        /// Name of the shell
        shell: Shell,
    },
    /// Write the manual pages into a directory
    #[command(hide = true)]
    Man {
        /// Directory for the pages; created if missing
        directory: PathBuf,
    },
}

impl Describe {
    pub(crate) fn run(&self) -> Result<(), CommandError> {
        match self {
            Describe::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(*shell, &mut CommandLine::command(), "kvbench", &mut script);
                crate::tell(&String::from_utf8_lossy(&script))
            }
            Describe::Man { directory } => std::fs::create_dir_all(directory)
                .and_then(|()| clap_mangen::generate_to(CommandLine::command(), directory))
                .map_err(|source| CommandError::WriteFile {
                    path: directory.clone(),
                    source,
                }),
        }
    }
}
