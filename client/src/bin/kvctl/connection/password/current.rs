//! The present password, with which a user proves a change of the own one.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::Args;
use raftkv_tls::token::TOKEN_PREFIX;

use super::{LoginOptions, ask, first_line};
use crate::outcome::CommandError;

/// The flag for the present password.
#[derive(Args, Debug)]
pub(crate) struct CurrentPassword {
    /// File whose first line is your current password. Default: the password of --user, or else the terminal
    #[arg(long, value_name = "FILE", conflicts_with = "no_password")]
    current_password_file: Option<PathBuf>,
}

impl CurrentPassword {
    pub(crate) fn is_given(&self) -> bool {
        self.current_password_file.is_some()
    }

    pub(crate) fn read(&self, login: &LoginOptions) -> Result<String, CommandError> {
        let of_login = login.login.get().map(|login| &login.password.0);
        match (&self.current_password_file, of_login) {
            (Some(path), _) => first_line(path),
            (None, Some(password)) if !password.starts_with(TOKEN_PREFIX) => Ok(password.clone()),
            (None, _) if io::stderr().is_terminal() => ask("Current password"),
            (None, _) => Err(CommandError::Usage(
                "a token or certificate is not enough to change the password: add --current-password-file",
            )),
        }
    }
}
