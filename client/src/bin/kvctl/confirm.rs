//! The guard of writes to a range with an empty prefix or start, which is often an unset shell variable.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal};

use crate::outcome::Trouble;

/// Asks on a terminal whether a write with this effect is intended. Without a terminal it prints a warning.
/// Commands skip this call if they have the flag `--all`.
pub(crate) fn wide_write(effect: &str) -> Result<(), Trouble> {
    match ask(effect) {
        Some(true) => {}
        Some(false) => return Err(Trouble::Usage("nothing was changed; --all skips this question")),
        None => eprintln!("kvctl: warning: {effect}; add --all if that is intended"),
    }
    Ok(())
}

/// Asks whether to continue despite this effect; `None`: there is no terminal.
pub(crate) fn ask(effect: &str) -> Option<bool> {
    // Standard input may carry the text of a transaction.
    let terminal = io::stderr().is_terminal().then(|| File::open("/dev/tty"))?.ok()?;
    eprint!("kvctl: {effect}. Continue? [y/N] ");
    let answer = BufReader::new(terminal).lines().next().and_then(Result::ok);
    Some(matches!(
        answer.unwrap_or_default().trim().to_lowercase().as_str(),
        "y" | "yes"
    ))
}
