//! `kvctl export`

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use raftkv_client::{Client, Error, KeySpan, KeyValue, Lifetime, Range, Revision};
use raftkv_protocol::{shell_word, whole_prefixes};
use serde_json::json;

use super::archive::confirm_outside_data;
use crate::connection::Options;
use crate::connection::rights::readable_parts;
use crate::outcome::{CommandError, Outcome, counted};
use crate::output::copy::Copy;
use crate::output::{self, progress, spans};

/// Fields of the first and the last line of an export. Each holds an object, in which `import` ignores unknown
/// fields. An input that has the first line must have the last one too.
pub(crate) const START: &str = "start";
pub(crate) const END: &str = "end";

/// Field with the remaining time to live, as in `POST /set`.
pub(crate) const TTL: &str = "ttl_seconds";

/// Write keys and values as lines of JSON, for import
///
/// All keys are read at one revision. Each line is {"key":K,"value":V}; bytes that are not UTF-8 are written
/// as base64, in key_base64 and value_base64. A key with a time to live has ttl_seconds, the remaining time,
/// and a key that is attached to a lease has its id in lease. The first line, {"start":{...}}, and the last one,
/// {"end":{...}}, let import notice that a part of the file is missing.
///
/// An export always has its whole range. If you may read only a part, it is refused, and names the prefixes that you can export.
///
/// Example: kvctl export --prefix config/ config.jsonl
#[derive(Args, Debug)]
pub(crate) struct Export {
    /// File to write; an existing one is replaced once the export is complete.
    /// Default: standard output, also as -
    pub(crate) file: Option<PathBuf>,
    /// Export only keys with this prefix. Default: all keys
    #[arg(short, long, value_name = "PREFIX", default_value = "")]
    pub(crate) prefix: OsString,
    /// Export the state right after this revision, if history still holds it
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) at_revision: Option<u64>,
    /// Also write into a data directory
    #[arg(long)]
    force: bool,
}

impl Export {
    /// Reports whether the keys go to standard output.
    pub(crate) fn is_to_output(&self) -> bool {
        let names = ["-", "/dev/stdout"];
        self.file
            .as_ref()
            .is_none_or(|file| names.iter().any(|name| file.as_os_str() == *name))
    }

    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        if let Some(file) = self.file.as_ref().filter(|_| !self.force && !self.is_to_output()) {
            confirm_outside_data(file)?;
        }
        let client = options.client()?;
        match self.export(&client, options).await {
            Err(CommandError::Client(error)) => Err(self.explained(&client, error).await),
            outcome => outcome,
        }
    }

    /// Adds the prefixes that the client can export, if it lacks the rights for a part of the range. An export of only
    /// that part would pass for a complete copy.
    async fn explained(&self, client: &Client, source: Error) -> CommandError {
        let parts = readable_parts(client, self.span(), &source).await;
        let flag = |prefix: Bytes| format!("--prefix {}", shell_word(output::as_argument(&prefix)));
        match spans::listed(parts.iter().flat_map(whole_prefixes).map(flag)) {
            prefixes if prefixes.is_empty() => source.into(),
            prefixes => CommandError::PartlyReadable { prefixes },
        }
    }

    async fn export(&self, client: &Client, options: &Options) -> Result<Outcome, CommandError> {
        // Counting scans the range in the cluster, so it is done only if a terminal shows the progress.
        let count = match io::stderr().is_terminal() {
            true => {
                let _shown = progress::activity("counting keys");
                Some(self.range(client, options).count().await?)
            }
            false => None,
        };
        let bar = progress::keys(count);
        let mut listing = self.range(client, options).with_lifetimes().stream();
        // The file is created only when the cluster has answered.
        let mut next = listing.next_with_lifetime().await.transpose()?;
        let at = listing.at().unwrap_or_default();
        let mut copy = Copy::open(self.file.as_deref())?;
        copy.push(&first_line(at, self.prefix.as_encoded_bytes()))?;
        let (mut exported, mut expired) = (0_u64, 0_u64);
        while let Some((kv, lifetime)) = next {
            if lifetime == Lifetime::Remaining(Duration::ZERO) {
                expired += 1;
            } else {
                exported += 1;
                copy.push(&line(&kv, lifetime))?;
            }
            bar.inc(1);
            next = listing.next_with_lifetime().await.transpose()?;
        }
        copy.push(&last_line(exported, at))?;
        copy.finish()?;
        bar.finish_and_clear();
        eprintln!("kvctl: exported {} as of revision {at}", counted(exported, "key"));
        if expired > 0 {
            eprintln!(
                "kvctl: left out {} whose time to live is over",
                counted(expired, "key")
            );
        }
        Ok(Outcome::Done)
    }

    fn span(&self) -> KeySpan {
        KeySpan::prefix(self.prefix.as_encoded_bytes())
    }

    fn range<'a>(&self, client: &'a Client, options: &Options) -> Range<'a> {
        let range = client.range(self.span()).consistency(options.consistency.into());
        match self.at_revision {
            Some(revision) => range.at_revision(Revision(revision)),
            None => range,
        }
    }
}

/// Returns whether a command line that could not be parsed is meant as an export.
pub(crate) fn is_first_command(program: &clap::Command, line: &[OsString]) -> bool {
    let first = line.iter().find_map(|word| program.find_subcommand(word));
    first.is_some_and(|command| command.get_name() == "export")
}

/// Ends standard output with a line that `kvctl import` refuses. A pipeline has the exit code of its last command.
pub(crate) fn mark_failure(command: &str) {
    if !io::stdout().is_terminal() {
        // The reader can have ended already.
        let _ = writeln!(io::stdout(), r#"{{"error":"kvctl {command} has failed"}}"#);
    }
}

/// The line that marks the start of an export. Its prefix tells `sync` which keys the export covers.
pub(crate) fn first_line(at: Revision, prefix: &[u8]) -> Vec<u8> {
    let mut start = serde_json::Map::from_iter([("revision".to_owned(), json!(at.0))]);
    output::insert_bytes(&mut start, "prefix", prefix);
    output::document(&json!({ START: start }))
}

/// The line that marks the end of an export.
pub(crate) fn last_line(keys: u64, at: Revision) -> Vec<u8> {
    output::document(&json!({ END: { "keys": keys, "revision": at.0 } }))
}

/// Formats the line of a key.
pub(crate) fn line(kv: &KeyValue, lifetime: Lifetime) -> Vec<u8> {
    let mut object = serde_json::Map::new();
    output::insert_bytes(&mut object, "key", &kv.key);
    output::insert_bytes(&mut object, "value", &kv.record.value);
    if let Lifetime::Remaining(remaining) = lifetime {
        object.insert(TTL.to_owned(), json!(remaining.as_secs_f64()));
    }
    if let Some(lease) = kv.record.lease {
        object.insert("lease".to_owned(), lease.to_string().into());
    }
    output::document(&object.into())
}
