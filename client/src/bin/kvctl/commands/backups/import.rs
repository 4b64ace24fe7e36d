//! `kvctl import`. It reads its input once to check it, and again to write it, because the input may be larger than
//! memory.

mod bounded;
mod decoder;
mod error;
mod input;
mod objects;
mod preview;
mod record;
mod source;
mod survey;
pub(super) mod whole;
mod writer;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::ProgressBar;
use serde_json::json;
use tokio::sync::mpsc;

use self::decoder::Decoder;
use self::error::{ImportError, refused};
use self::input::Input;
use self::objects::Unreadable;
use self::source::Source;
use self::survey::{Survey, decoder_for, read_records};
use self::writer::{Batch, Counts, Writer};
use super::encryption::KeyFiles;
use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{CommandError, Outcome, counted};
use crate::output::{self, Format, advice, progress};

/// Set keys from JSON: the output of export, consul kv export or etcdctl get -w json
///
/// The whole input is checked before the first write. An input that is invalid, empty or incomplete is refused;
/// an export that has its start line must have all its keys and its end line too. The input of a pipe is kept in
/// $TMPDIR meanwhile.
///
/// Keys are set in the order of the input, up to 500 in a transaction. If a transaction fails, the error
/// names its first line; all keys before that line were set, and the import can be run again. The command that takes back
/// its writes follows on standard error.
///
/// A time to live (ttl_seconds, remaining_seconds or ttl) starts with the import. A key with a lease is attached
/// to it if this cluster has that lease, and otherwise gets its time to live. If it has none, the import needs
/// --skip-missing-leases or --ignore-leases.
///
/// A dry run prints a line for each key that would change: new, changed (another value), or lifetime (the same value
/// with another time to live or lease). It compares each record with the cluster, not with earlier records. The
/// import writes unchanged keys too, which gives them a new revision.
///
/// Example: kvctl import --dry-run config.jsonl
#[derive(Args, Debug)]
pub(crate) struct Import {
    /// File to read. Default: standard input, also as -
    pub(crate) file: Option<PathBuf>,
    /// Print the keys that would change, and write nothing. Needs only the right to read them
    #[arg(long)]
    dry_run: bool,
    /// Keep the value of keys that exist already
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Store that wrote the input. Default: detected from the first records
    #[arg(long, value_enum)]
    format: Option<Source>,
    /// Import the keys of all leases without their lease
    #[arg(long)]
    ignore_leases: bool,
    /// Leave out the keys of leases that this cluster does not have
    #[arg(long, conflicts_with = "ignore_leases")]
    skip_missing_leases: bool,
    /// Also refuse lines that have neither a start line nor an end line, such as a truncated export of version 0.8
    #[arg(long)]
    require_complete: bool,
    /// Import an input that is incomplete, or whose times to live or leases cannot be read
    #[arg(long, conflicts_with = "require_complete")]
    force: bool,
    #[command(flatten)]
    key_files: KeyFiles,
}

impl Import {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let mut input = self.open()?;
        let shown = progress::activity("checking the input");
        let decoder = decoder_for(&mut input, self.format).map_err(|error| self.unreadable(error))?;
        let mut at_end = decoder.clone();
        let survey = Survey::take(&mut input, &mut at_end).map_err(|error| self.unreadable(error))?;
        drop(shown);
        self.judge(&at_end)?;
        let mut writer = Writer::new(self, options.lasting_client()?, options.output);
        writer.check(&survey).await?;
        let copied = self.copy((input, decoder), survey.records, &mut writer).await;
        copied.inspect_err(|_| advice::way_back(&writer.written))?;
        for note in at_end.notes() {
            eprintln!("kvctl: {note}");
        }
        report_left_out(&writer.counts);
        match &writer.preview {
            Some(preview) => output::write(preview.end(&writer.counts).as_bytes())?,
            None => output::write_change(&printed(options.output, &writer.counts))?,
        }
        advice::way_back(&writer.written);
        Ok(Outcome::Done)
    }

    /// Refuses an input whose records are valid, but which is probably not what the user thinks.
    fn judge(&self, decoder: &Decoder) -> Result<(), CommandError> {
        let gap = decoder.gap();
        if self.require_complete && (gap.is_some() || !decoder.has_end()) {
            let no_end = || "the input has no end line, which --require-complete demands".to_owned();
            return Err(refused(gap.unwrap_or_else(no_end)));
        }
        if !self.force {
            let mut doubts = gap.into_iter().chain(decoder.lost_lifetime());
            doubts.try_for_each(|doubt| confirm::doubtful_change(&doubt))?;
        }
        decoder.ambiguity().map(refused).map_or(Ok(()), Err)
    }

    /// Writes the records of a checked input, which has this number of them.
    async fn copy(
        &self,
        (mut input, mut decoder): (Input, Decoder),
        records: u64,
        writer: &mut Writer<'_>,
    ) -> Result<(), CommandError> {
        // The lines of a dry run would break the bar.
        let bar = match self.dry_run && io::stdout().is_terminal() {
            true => ProgressBar::hidden(),
            false => progress::keys(Some(records)),
        };
        // The parser prepares the next batch while one is being written.
        let (sender, mut batches) = mpsc::channel(1);
        let parse = move || {
            let mut batch = Batch::default();
            read_records(&mut input, &mut decoder, |line, record| {
                let full = batch.push(line, record);
                full.is_none_or(|full| sender.blocking_send(full).is_ok())
            })?;
            // If the writer has failed, it reports that.
            let _ = sender.blocking_send(batch);
            Ok(())
        };
        let parser = std::thread::Builder::new()
            .spawn(parse)
            .map_err(CommandError::Runtime)?;
        let mut sent = 0;
        while let Some(batch) = batches.recv().await {
            sent += batch.records();
            writer.send(batch).await?;
            bar.set_position(sent);
        }
        let reason = match parser.join().expect("the parser does not panic") {
            Ok(()) if sent == records => return Ok(()),
            Ok(()) | Err(Unreadable::Invalid { .. }) => {
                "the file has changed since it was checked".to_owned()
            }
            Err(error) => self.unreadable(error).to_string(),
        };
        let imported = writer.counts.imported;
        Err(ImportError::Broken { reason, imported }.into())
    }

    fn path(&self) -> Option<&Path> {
        self.file.as_deref().filter(|path| path.as_os_str() != "-")
    }

    fn open(&self) -> Result<Input, CommandError> {
        let keys = self.key_files.keys()?;
        match self.path() {
            Some(path) => Input::open(path, keys).map_err(|error| self.unreadable(error.into())),
            None if self.file.is_none() && io::stdin().is_terminal() => Err(CommandError::NoLines),
            None => Ok(Input::of_pipe(io::stdin(), keys)),
        }
    }

    fn unreadable(&self, error: Unreadable) -> CommandError {
        unreadable(self.path(), error)
    }
}

/// Describes the failure to read a file, or else standard input.
fn unreadable(path: Option<&Path>, error: Unreadable) -> CommandError {
    match error {
        Unreadable::Io(source) => CommandError::ReadLines {
            path: path.unwrap_or(Path::new("standard input")).to_owned(),
            source,
        },
        Unreadable::Invalid { line, reason } => refused(format!(
            r#"line {line} is not a record like {{"key":"a","value":"1"}}: {reason}"#
        )),
    }
}

fn report_left_out(counts: &Counts) {
    if counts.expired > 0 {
        eprintln!(
            "kvctl: left out {} whose time to live is over",
            counted(counts.expired, "key")
        );
    }
    if counts.without_lease > 0 {
        eprintln!(
            "kvctl: left out {} whose lease is missing",
            counted(counts.without_lease, "key")
        );
    }
}

fn printed(format: Format, counts: &Counts) -> Vec<u8> {
    let Counts {
        imported, skipped, ..
    } = *counts;
    match format {
        Format::Text | Format::Table if skipped > 0 => format!(
            "imported {}, skipped {}\n",
            counted(imported, "key"),
            counted(skipped, "existing key")
        )
        .into_bytes(),
        Format::Text | Format::Table => format!("imported {}\n", counted(imported, "key")).into_bytes(),
        Format::Json => {
            let left_out = counts.expired + counts.without_lease;
            output::document(&json!({ "imported": imported, "skipped": skipped, "left_out": left_out }))
        }
    }
}

#[cfg(test)]
mod tests;
