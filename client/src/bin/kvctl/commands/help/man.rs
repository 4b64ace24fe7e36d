//! `kvctl man`

use std::path::PathBuf;

use clap::{Args, Command};

use crate::outcome::{CommandError, Outcome};

/// Write a manual page for each command
#[derive(Args, Debug)]
pub(crate) struct Man {
    /// Directory for the pages; it is created if it is missing
    directory: PathBuf,
}

impl Man {
    pub(crate) fn run(&self, program: Command) -> Result<Outcome, CommandError> {
        std::fs::create_dir_all(&self.directory)
            .and_then(|()| clap_mangen::generate_to(program, &self.directory))
            .map_err(|source| CommandError::WriteFile {
                path: self.directory.clone(),
                source,
            })?;
        Ok(Outcome::Done)
    }
}
