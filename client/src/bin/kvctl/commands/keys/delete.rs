//! `kvctl delete`

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::{ArgGroup, Args};
use raftkv_client::command_line::delete_with_progress;
use raftkv_client::{
    Client, DeletedRange, Error, ErrorCode, KeySpan, OpResult, Operation, Revision, Revisions, Transaction,
};

use crate::connection::Options;
use crate::input::confirm;
use crate::input::span::{SpanArguments, keys_up_to};
use crate::outcome::{CommandError, Outcome};
use crate::output::{self, Format, advice, progress};

/// Delete keys, or a range of keys
///
/// Prints the revision of the deletion. Several keys are deleted at one revision; missing ones are reported,
/// and the exit code is 1 only if none existed. With --prefix, --from or --to all keys of the range are deleted
/// at one revision, 4,000,000 keys at most; --in-portions deletes more. The command that
/// takes back the deletion of several keys follows on standard error.
///
/// Example: kvctl delete --prefix session/
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("what").args(["keys", "prefix", "from", "to", "all"]).required(true).multiple(true)))]
pub(crate) struct Delete {
    /// Keys to delete; put -- before a key that begins with a dash
    #[arg(
        value_name = "KEY",
        allow_negative_numbers = true,
        conflicts_with_all = ["prefix", "from", "to", "all", "in_portions"]
    )]
    pub(crate) keys: Vec<OsString>,
    /// Delete only if this revision was the last to change the key
    #[arg(
        long,
        value_name = "REVISION",
        conflicts_with_all = ["prefix", "from", "to", "all"],
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    pub(crate) if_revision: Option<u64>,
    #[command(flatten)]
    pub(crate) span: SpanArguments,
    /// Confirm a range with an empty --prefix or --from. Without a range: delete all keys
    #[arg(long)]
    pub(crate) all: bool,
    /// Delete any number of keys, in steps of up to 5,000, each at its own revision
    #[arg(long)]
    pub(crate) in_portions: bool,
}

impl Delete {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let client = || options.client();
        match &self.keys[..] {
            [key] => self.delete_key(key, &client()?, options.output).await,
            [_, _, ..] => self.delete_keys(&client()?, options.output).await,
            [] => {
                self.check_prefix()?;
                let span = self.span.span()?;
                if span.from.is_empty() && span.to.is_none() && !self.all {
                    return Err(CommandError::DeletesAll);
                }
                if span.from.is_empty() && self.span.from.is_some() && !self.all {
                    confirm::wide_write(&format!("--from is empty, so this deletes {}", keys_up_to(&span)))?;
                }
                let mut written = Revisions::default();
                let deleted = match self.in_portions {
                    true => delete_steps(span, &options.lasting_client()?, &mut written).await,
                    false => delete_at_once(span, &client()?, &mut written).await,
                };
                let outcome = deleted.and_then(|deleted| print_range(&deleted, options.output));
                advice::way_back(&written);
                outcome
            }
        }
    }

    /// Rejects `-pod`, which the parser reads as `-p od`: it may be a key or a misspelt flag.
    fn check_prefix(&self) -> Result<(), CommandError> {
        let mut joined = OsString::from("-p");
        joined.extend(self.span.prefix.as_deref());
        match joined != "-p" && std::env::args_os().any(|typed| typed == joined) {
            true => Err(CommandError::Usage(
                "put a space between -p and the prefix, or -- before a key that begins with a dash",
            )),
            false => Ok(()),
        }
    }

    async fn delete_keys(&self, client: &Client, format: Format) -> Result<Outcome, CommandError> {
        if self.if_revision.is_some() {
            return Err(CommandError::Usage(
                "--if-revision applies to one key: give one, or use kvctl txn",
            ));
        }
        let keys: BTreeSet<&OsString> = self.keys.iter().collect();
        let deletes = keys
            .iter()
            .map(|key| Operation::delete(output::argument_bytes(key)));
        let done = client.transact(Transaction::new().then(deletes)).await?;
        let mut deleted = DeletedRange {
            count: 0,
            revision: done.revision,
            previous: Vec::new(),
        };
        for (key, result) in keys.iter().zip(&done.results) {
            if matches!(result, OpResult::Deleted { count: 1, .. }) {
                deleted.count += 1;
            } else if format != Format::Json {
                eprintln!("kvctl: the key {key:?} does not exist");
            }
        }
        output::write_change(&output::deleted_range(format, &deleted))?;
        if deleted.count == 0 {
            return Ok(Outcome::NotFound);
        }
        advice::way_back(&deleted.revision.into());
        Ok(Outcome::Done)
    }

    async fn delete_key(
        &self,
        typed: &OsString,
        client: &Client,
        format: Format,
    ) -> Result<Outcome, CommandError> {
        let key = output::argument_bytes(typed);
        let mut delete = client.delete(key.clone());
        if let Some(revision) = self.if_revision {
            delete = delete.if_revision(Revision(revision));
        }
        let deleted = delete.await?;
        output::write_change(&output::deleted(format, &key, deleted))?;
        if deleted.existed {
            return Ok(Outcome::Done);
        }
        if format != Format::Json {
            eprintln!("kvctl: the key {typed:?} does not exist; nothing was deleted");
        }
        Ok(Outcome::NotFound)
    }
}

async fn delete_at_once(
    span: KeySpan,
    client: &Client,
    written: &mut Revisions,
) -> Result<DeletedRange, CommandError> {
    client
        .delete_range(span)
        .all()
        .await
        .inspect(|deleted| written.extend((deleted.count > 0).then_some(deleted.revision)))
        .map_err(|source| match source {
            Error::Rejected(ref failure) if failure.code == ErrorCode::TooLarge => {
                CommandError::TooManyKeys { source }
            }
            source => source.into(),
        })
}

async fn delete_steps(
    span: KeySpan,
    client: &Client,
    written: &mut Revisions,
) -> Result<DeletedRange, CommandError> {
    let bar = progress::keys(None);
    let report = |count, revision: Revision| {
        bar.set_position(count);
        written.extend([revision]);
    };
    let done = delete_with_progress(client, span.clone(), report).await;
    let deleted = bar.position();
    bar.finish_and_clear();
    let (count, revision) = done.map_err(|source| match deleted {
        0 => source.into(),
        _ => CommandError::DeletedPart { deleted, source },
    })?;
    match revision {
        Some(revision) => Ok(DeletedRange {
            count,
            revision,
            previous: Vec::new(),
        }),
        // There was no key. An empty deletion returns the current revision.
        None => delete_at_once(span, client, written).await,
    }
}

fn print_range(deleted: &DeletedRange, format: Format) -> Result<Outcome, CommandError> {
    output::write_change(&output::deleted_range(format, deleted))?;
    if deleted.count > 0 {
        return Ok(Outcome::Done);
    }
    if format != Format::Json {
        eprintln!("kvctl: no key is in this range; nothing was deleted");
    }
    Ok(Outcome::NotFound)
}
