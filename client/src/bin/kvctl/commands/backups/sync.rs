//! `kvctl sync`: reads a source, compares it with one revision of a prefix, and writes the differences.

mod directory;
mod error;
mod plan;
mod printing;
mod source;
mod transactions;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use raftkv_client::{Check, Client, ErrorCode, KeySpan, Relation, Revision, Revisions, Target, Transaction};

use self::error::SyncError;
use self::plan::{Plan, Surplus};
use self::source::{Coverage, Exemption, Source};
use self::transactions::{too_large, transactions};
use super::encryption::KeyFiles;
use super::import::whole;
use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{CommandError, Outcome, counted};
use crate::output::advice;
use crate::output::escape::in_quotes;
use crate::output::{self, file_names};

/// Make a prefix equal to a directory or an export
///
/// Without --apply this is a dry run: it prints the differences, and the command that writes them. With --apply it
/// writes only the keys that differ, all in one revision, and prints the command that takes them back.
///
/// For a directory, the prefix ends in /, and a key is the prefix followed by the path of a file. Hidden files, such as
/// .git, are not copied. Links are followed if they stay inside the directory, and are an error otherwise. The records
/// of an export keep their keys, and those outside the prefix are ignored. An empty source is refused.
///
/// Keys with a lease or a time to live are named and left alone. So are keys that the source cannot have: for a
/// directory those that are hidden or cannot be files, and for an export those outside its own prefix. The exit code
/// is 4 if the source has another value for a key that is left alone.
///
/// Example: kvctl sync config --prefix app/ --delete
#[derive(Args, Debug)]
pub(crate) struct SyncArguments {
    /// Directory, or file of export or archive extract --prefix. Use - for standard input
    source: PathBuf,
    /// The keys to make equal to the source
    #[arg(short, long, value_name = "PREFIX")]
    prefix: OsString,
    /// Also delete the keys that the source lacks
    #[arg(long)]
    delete: bool,
    /// Write the keys. Default: a dry run
    #[arg(long)]
    apply: bool,
    /// Write nothing, and exit with 4 if --apply would change a key
    #[arg(long, conflicts_with = "apply")]
    check: bool,
    /// Refuse if the prefix has changed since this revision
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    until: Option<u64>,
    /// Print one line per key, without its values
    #[arg(long)]
    keys_only: bool,
    /// Write a change that is too large for one transaction in several revisions
    #[arg(long)]
    in_portions: bool,
    /// Confirm a prefix that is empty or only /
    #[arg(long)]
    all: bool,
    /// Confirm --delete with an export that does not record its prefix
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    key_files: KeyFiles,
}

impl SyncArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let source = self.source()?;
        // With a session, the write survives a change of leader.
        let client = match self.apply {
            true => options.lasting_client()?,
            false => options.client()?,
        };
        let plan = self.plan(&client, &source, None).await?;
        if let Some(until) = self.until {
            self.require_unchanged(&client, &source, &plan, Revision(until))
                .await?;
        }
        if self.apply && plan.has_writes() {
            let mut written = Revisions::default();
            let applied = self.write(&client, &source, plan, &mut written).await;
            let printed = applied.and_then(|plan| self.print(&plan, options.output).map(|()| plan.outcome()));
            advice::way_back(&written);
            return printed;
        }
        self.print(&plan, options.output)?;
        if plan.has_writes() {
            if self.check {
                return Ok(Outcome::ConditionFailed);
            }
            self.transactions(&client, &plan).await?;
            eprintln!(
                "kvctl: dry run; to write this, use {}",
                self.command(plan.revision)
            );
        }
        Ok(plan.outcome())
    }

    fn source(&self) -> Result<Source, CommandError> {
        let prefix = output::argument_bytes(&self.prefix);
        let source = if self.source.as_os_str() != "-" && self.source.is_dir() {
            file_names::require_folder(&prefix)?;
            directory::read(&self.source, &prefix)?
        } else {
            self.export()?
        };
        if !source.values.values().any(Result::is_ok) {
            return Err(SyncError::EmptySource.into());
        }
        // These are what remains of "$team" and "$team/" if the variable is unset.
        if self.apply && !self.all && matches!(&prefix[..], b"" | b"/") {
            confirm::wide_write(&format!(
                "this syncs all keys with the prefix {}",
                in_quotes(&prefix)
            ))?;
        }
        Ok(source)
    }

    fn export(&self) -> Result<Source, CommandError> {
        let prefix = output::argument_bytes(&self.prefix);
        let mut records = whole::read(&self.source, self.key_files.keys()?, &prefix)?;
        if records.outside > 0 {
            eprintln!(
                "kvctl: ignored {} outside the prefix",
                counted(records.outside, "record")
            );
        }
        if records.exported.is_empty() {
            if self.delete && !self.force {
                confirm::doubtful_change(
                    "the source does not record its prefix, so --delete may delete keys that it was never meant to have",
                )?;
            }
            records.exported.push(prefix.clone());
        }
        let mut source = Source::new(prefix, Coverage::Prefixes(records.exported));
        let values = records.values.into_iter();
        source
            .values
            .extend(values.map(|(key, value)| (key, value.ok_or(Exemption::Temporary))));
        Ok(source)
    }

    /// Compares the source with the prefix at a revision, or else with its present state.
    async fn plan(
        &self,
        client: &Client,
        source: &Source,
        at: Option<Revision>,
    ) -> Result<Plan, CommandError> {
        let mut range = client.range(KeySpan::prefix(&source.prefix)).with_lifetimes();
        if let Some(revision) = at {
            range = range.at_revision(revision);
        }
        let surplus = if self.delete {
            Surplus::Deleted
        } else {
            Surplus::Kept
        };
        let (mut listing, mut plan) = (range.stream(), Plan::default());
        while let Some(stored) = listing.next_with_lifetime().await.transpose()? {
            plan.compare(source, stored, surplus);
        }
        plan.revision = listing.at().unwrap_or_default();
        plan.complete(source);
        Ok(plan)
    }

    async fn require_unchanged(
        &self,
        client: &Client,
        source: &Source,
        plan: &Plan,
        since: Revision,
    ) -> Result<(), CommandError> {
        match self.plan(client, source, Some(since)).await {
            Ok(earlier) if earlier.basis == plan.basis => Ok(()),
            Ok(_) => Err(SyncError::Changed(since).into()),
            Err(CommandError::Client(error)) if error.code() == Some(ErrorCode::Compacted) => {
                Err(SyncError::Forgotten(since).into())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the transactions of a plan, or the reason why the cluster would refuse it.
    async fn transactions(&self, client: &Client, plan: &Plan) -> Result<Vec<Transaction>, CommandError> {
        let limits = client.node_info().await?.limits();
        match transactions(plan, &limits)? {
            portions if portions.len() > 1 && !self.in_portions => Err(too_large(&limits).into()),
            portions => Ok(portions),
        }
    }

    /// Carries out a plan, and returns it with the revision of its last write.
    ///
    /// Only a condition on the whole prefix notices a key that another client has just created. But the write of an
    /// exempt key fails that condition too. If that was the only cause, the second attempt does without it.
    async fn write(
        &self,
        client: &Client,
        source: &Source,
        mut plan: Plan,
        written: &mut Revisions,
    ) -> Result<Plan, CommandError> {
        let (read_at, prefix) = (plan.revision, Target::prefix(&source.prefix));
        let has_no_later_write = Check::mod_revision(prefix, Relation::Less, Revision(read_at.0 + 1));
        for guard in [Some(has_no_later_write), None] {
            let mut portions = self.transactions(client, &plan).await?.into_iter();
            let Some(first) = portions.next() else {
                return Ok(plan);
            };
            let done = client.transact(first.when(guard)).await?;
            if done.succeeded() {
                written.extend([done.revision]);
                plan.revision = write_rest(client, portions, written)
                    .await?
                    .unwrap_or(done.revision);
                return Ok(plan);
            }
            let present = self.plan(client, source, None).await?;
            if present.basis != plan.basis {
                break;
            }
            plan = present;
        }
        Err(SyncError::Changed(read_at).into())
    }
}

/// Writes the portions after the first, and returns the revision of the last one.
async fn write_rest(
    client: &Client,
    portions: impl Iterator<Item = Transaction>,
    written: &mut Revisions,
) -> Result<Option<Revision>, SyncError> {
    let mut last = None;
    for (portions, portion) in (1..).zip(portions) {
        let stopped = |reason| SyncError::Stopped { portions, reason };
        let done = client
            .transact(portion)
            .await
            .map_err(|error| stopped(error.to_string()))?;
        if !done.succeeded() {
            return Err(stopped(
                "another client has changed a key of the next one".to_owned(),
            ));
        }
        last = Some(done.revision);
        written.extend(last);
    }
    Ok(last)
}
