//! `kvctl completions`

use clap::{Args, Command};
use clap_complete::Shell;

use crate::outcome::{CommandError, Outcome};
use crate::output;

/// Print a completion script for a shell
///
/// Example for bash: source <(kvctl completions bash)
#[derive(Args, Debug)]
pub(crate) struct Completions {
    /// Name of the shell
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(&self, mut program: Command) -> Result<Outcome, CommandError> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut program, "kvctl", &mut script);
        output::write(&script)?;
        Ok(Outcome::Done)
    }
}
