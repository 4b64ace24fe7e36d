//! The guard of changes that are probably mistakes, such as a write to an empty prefix, which is often an unset
//! shell variable. On a terminal it asks. Otherwise it refuses, because nobody reads the warnings of a script.
//!
//! A command does not call the guard if it was given the flag that confirms the change.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal};

use crate::outcome::CommandError;

/// Guards a write to a range that begins with the first key. Its flag is `--all`.
pub(crate) fn wide_write(effect: &str) -> Result<(), CommandError> {
    guard(effect, "--all")
}

/// Guards any other change that is probably a mistake. Its flag is `--force`.
pub(crate) fn doubtful_change(effect: &str) -> Result<(), CommandError> {
    guard(effect, "--force")
}

/// Like [`doubtful_change`], with a remark that says how to correct the argument.
pub(crate) fn doubtful_argument(doubt: &str, remark: &str) -> Result<(), CommandError> {
    doubtful_change(&format!("{doubt}: {remark}"))
}

fn guard(effect: &str, flag: &'static str) -> Result<(), CommandError> {
    match ask(effect) {
        Some(true) => Ok(()),
        Some(false) => Err(CommandError::Declined { flag }),
        None => Err(CommandError::Unconfirmed {
            effect: effect.to_owned(),
            flag,
        }),
    }
}

/// Asks whether to continue despite this effect; `None`: there is no terminal.
fn ask(effect: &str) -> Option<bool> {
    // Standard input may carry the text of a transaction.
    let terminal = io::stderr().is_terminal().then(|| File::open("/dev/tty"))?.ok()?;
    eprint!("kvctl: {effect}. Continue? [y/N] ");
    let answer = BufReader::new(terminal).lines().next().and_then(Result::ok);
    let answer = answer.unwrap_or_default().trim().to_lowercase();
    Some(answer == "y" || answer == "yes")
}
