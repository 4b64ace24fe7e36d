//! `kvctl import`

mod decoder;
mod input;
mod objects;
mod preview;
mod record;
mod source;
mod writer;

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read};
use std::path::PathBuf;

use clap::Args;
use indicatif::ProgressBar;
use serde_json::json;
use tokio::sync::mpsc;

use self::decoder::Decoder;
use self::input::{Input, READ_AHEAD};
use self::objects::Unreadable;
use self::source::Source;
use self::writer::{Counts, Writer};
use super::encryption::KeyFiles;
use crate::connection::Options;
use crate::outcome::{Outcome, Trouble, counted};
use crate::output::{self, Format, progress};

/// Set keys from JSON: the output of export, consul kv export or etcdctl get -w json
///
/// Keys are set in the order of the input, up to 500 in a transaction. If a transaction fails, the error
/// names its first line; all keys before that line were set, and the import can be run again.
///
/// A time to live (ttl_seconds, remaining_seconds or ttl) starts with the import. A key with a lease is attached
/// to it if this cluster has that lease. Otherwise it gets its time to live, or is left out if it has none.
/// Warnings report such keys, unused fields and an incomplete input.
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
    /// Import the keys of leases without their lease
    #[arg(long)]
    ignore_leases: bool,
    /// Exit with code 2 if records or the end of the input are missing. The other records are still imported
    #[arg(long)]
    require_complete: bool,
    #[command(flatten)]
    key_files: KeyFiles,
}

impl Import {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        let mut writer = Writer::new(self, options.lasting_client()?, options.output);
        let read = self.copy(&mut writer).await?;
        let imported = writer.counts.imported;
        let decoder = read.map_err(|unreadable| match unreadable {
            Unreadable::Io(source) => self.read_trouble(source),
            Unreadable::Invalid { line, reason } => Trouble::NotAKey {
                line,
                reason,
                imported,
            },
        })?;
        for note in decoder.notes() {
            eprintln!("kvctl: {note}");
        }
        report_left_out(&writer.counts);
        match decoder.gap() {
            Some(reason) if self.require_complete => {
                return Err(Trouble::IncompleteInput { reason, imported });
            }
            Some(reason) => eprintln!("kvctl: {reason}"),
            None => {}
        }
        match &writer.preview {
            Some(preview) => output::write(preview.end(&writer.counts).as_bytes())?,
            None => output::write_change(&printed(options.output, &writer.counts))?,
        }
        Ok(Outcome::Done)
    }

    /// Writes all records up to the end of the input, or up to its first fault, which is the inner error.
    async fn copy(&self, writer: &mut Writer<'_>) -> Result<Result<Decoder, Unreadable>, Trouble> {
        let input = self.open()?;
        // The lines of a dry run would break the bar.
        let bar = match self.dry_run && io::stdout().is_terminal() {
            true => ProgressBar::hidden(),
            false => progress::keys(None),
        };
        let (sender, receiver) = mpsc::channel(READ_AHEAD);
        let parse = move || objects::read(input, &|object| sender.blocking_send(object).is_ok());
        let parser = std::thread::Builder::new()
            .spawn(parse)
            .map_err(Trouble::Runtime)?;
        let mut input = Input::new(receiver);
        let mut objects = input.sample().await;
        let listing = match self.format.is_none() && Source::needs_listing(&objects) {
            true => input
                .peek_listing()
                .await
                .map_err(|error| temporary_trouble(&error))?,
            false => None,
        };
        let mut decoder = Decoder::new(self.format, &objects, listing.as_ref());
        while !objects.is_empty() {
            for object in objects.drain(..) {
                let line = object.line;
                match decoder.decode(object) {
                    Ok(Some(record)) => writer.push(line, record).await?,
                    Ok(None) => {}
                    Err(reason) => {
                        writer.send().await?;
                        return Ok(Err(Unreadable::Invalid { line, reason }));
                    }
                }
            }
            bar.set_position(writer.progress());
            input
                .receive(&mut objects)
                .await
                .map_err(|error| temporary_trouble(&error))?;
        }
        writer.send().await?;
        Ok(parser
            .join()
            .expect("the parser does not panic")
            .map(|()| decoder))
    }

    /// Opens the clear content of the input.
    fn open(&self) -> Result<Box<dyn Read + Send>, Trouble> {
        let content = self.key_files.keys()?.unlock(BufReader::new(self.open_file()?));
        Ok(Box::new(content.map_err(|source| self.read_trouble(source))?))
    }

    fn open_file(&self) -> Result<Box<dyn Read + Send>, Trouble> {
        match &self.file {
            Some(path) if path.as_os_str() != "-" => {
                let file = File::open(path).map_err(|source| self.read_trouble(source))?;
                Ok(Box::new(file))
            }
            None if io::stdin().is_terminal() => Err(Trouble::NoLines),
            Some(_) | None => Ok(Box::new(io::stdin())),
        }
    }

    fn read_trouble(&self, source: io::Error) -> Trouble {
        match &self.file {
            Some(path) => Trouble::ReadLines {
                path: path.clone(),
                source,
            },
            None => Trouble::ReadInput(source),
        }
    }
}

fn temporary_trouble(source: &io::Error) -> Trouble {
    let advice = "set TMPDIR, or use --format, which needs no temporary file";
    Trouble::WriteFile {
        path: std::env::temp_dir(),
        source: io::Error::other(format!("{source}; {advice}")),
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
            "kvctl: left out {} whose lease is not available; --ignore-leases makes them permanent keys",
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
