//! `kvctl set`

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal, Read};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use raftkv_client::command_line::parse_duration;
use raftkv_client::{LeaseId, Revision};

use crate::connection::Options;
use crate::input::guard::Guard;
use crate::outcome::{CommandError, Outcome};
use crate::output;

/// Set a key and print its new revision
///
/// The key loses its time to live or its lease, unless --keep-lifetime is given.
///
/// Example: kvctl set config/port 8080 --if-absent
#[derive(Args, Debug)]
pub(crate) struct Set {
    /// Key to set; put -- before a key that begins with a dash
    #[arg(allow_negative_numbers = true)]
    pub(crate) key: OsString,
    /// Value to store. Default: all of standard input, unchanged, also as -
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: Option<OsString>,
    /// Read the value from this file, unchanged
    #[arg(long, value_name = "PATH", conflicts_with = "value")]
    pub(crate) file: Option<PathBuf>,
    /// Delete the key automatically after this time, such as 500ms or 2s; 36500d at most
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) ttl: Option<Duration>,
    /// Write only if this revision was the last to change the key; 0: only if the key does not exist
    #[arg(long, value_name = "REVISION", conflicts_with = "if_absent")]
    pub(crate) if_revision: Option<u64>,
    /// Write only if the key does not exist
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Attach the key to this lease, so that it is deleted when the lease ends
    #[arg(long, value_name = "ID", conflicts_with = "ttl")]
    pub(crate) lease: Option<LeaseId>,
    /// Keep the key's time to live or its lease
    #[arg(long, conflicts_with_all = ["ttl", "lease"])]
    pub(crate) keep_lifetime: bool,
    #[command(flatten)]
    pub(crate) guard: Guard,
}

impl Set {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let (key, value) = (output::argument_bytes(&self.key), self.read_value()?);
        let client = options.client()?;
        let revision = self.described(client.set(key.clone(), value))?.await?;
        output::write_change(&output::written(options.output, &key, revision))?;
        Ok(Outcome::Done)
    }

    /// The write with the options that were given.
    fn described<'a>(&self, mut set: raftkv_client::Set<'a>) -> Result<raftkv_client::Set<'a>, CommandError> {
        if self.if_absent {
            set = set.if_absent();
        }
        if let Some(revision) = self.if_revision {
            set = set.if_revision(Revision(revision));
        }
        if let Some(ttl) = self.ttl {
            set = set.ttl(ttl);
        }
        if let Some(lease) = self.lease {
            set = set.lease(lease);
        }
        if self.keep_lifetime {
            set = set.keep_lifetime();
        }
        match self.guard.token()? {
            Some(token) => Ok(set.guarded_by(&token)),
            None => Ok(set),
        }
    }

    fn read_value(&self) -> Result<Bytes, CommandError> {
        if let Some(path) = &self.file {
            let read = std::fs::read(path);
            return read.map(Bytes::from).map_err(|source| CommandError::ReadFile {
                path: path.clone(),
                source,
            });
        }
        let mut input = io::stdin();
        match self.value.as_deref() {
            Some(value) if value != OsStr::new("-") => Ok(output::argument_bytes(value)),
            // Without this error a forgotten value would leave the user with a program
            // that silently waits for input.
            None if input.is_terminal() => Err(CommandError::NoValue),
            typed => {
                let mut value = Vec::new();
                input.read_to_end(&mut value).map_err(CommandError::ReadInput)?;
                // An unset variable in a script (`set key $UNSET`) is a missing value, not an empty one.
                match typed.is_none() && value.is_empty() {
                    true => Err(CommandError::EmptyInput),
                    false => Ok(value.into()),
                }
            }
        }
    }
}
