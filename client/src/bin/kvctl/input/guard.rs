//! Proof that a command runs under `kvctl lock`: the fencing token in its environment.

use std::ffi::OsString;

use clap::Args;
use raftkv_client::{FencingToken, Revision, Transaction};

use crate::outcome::CommandError;
use crate::output;

/// Environment variables in which `kvctl lock` passes the lock's key and fencing token to its command.
pub(crate) const KEY_VARIABLE: &str = "RAFTKV_LOCK_KEY";
pub(crate) const TOKEN_VARIABLE: &str = "RAFTKV_LOCK_TOKEN";

/// Flag of the commands that write.
#[derive(Args, Debug)]
pub(crate) struct Guard {
    /// Write only while the lock of the surrounding kvctl lock is still held
    #[arg(long)]
    pub(crate) guarded: bool,
}

impl Guard {
    /// Returns the transaction, guarded by the lock if `--guarded` is set.
    pub(crate) fn put_on(&self, transaction: Transaction) -> Result<Transaction, CommandError> {
        match self.token()? {
            Some(token) => Ok(transaction.guarded_by(&token)),
            None => Ok(transaction),
        }
    }

    /// The token of the lock if a guard was asked for.
    pub(crate) fn token(&self) -> Result<Option<FencingToken>, CommandError> {
        self.guarded.then(of_environment).transpose()
    }
}

fn of_environment() -> Result<FencingToken, CommandError> {
    token(std::env::var_os(KEY_VARIABLE), std::env::var_os(TOKEN_VARIABLE)).ok_or(CommandError::NoGuard)
}

fn token(key: Option<OsString>, revision: Option<OsString>) -> Option<FencingToken> {
    let revision = revision?.to_str()?.parse().ok()?;
    Some(FencingToken::new(
        output::argument_bytes(&key?),
        Revision(revision),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_needs_both_variables() {
        let read =
            |key: Option<&str>, revision: Option<&str>| token(key.map(Into::into), revision.map(Into::into));
        let both = read(Some("lock/0a"), Some("17"));
        assert_eq!(both, Some(FencingToken::new("lock/0a", Revision(17))));
        for (key, revision) in [(None, Some("17")), (Some("k"), None), (Some("k"), Some("x"))] {
            assert_eq!(read(key, revision), None);
        }
    }
}
