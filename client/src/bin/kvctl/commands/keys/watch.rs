//! `kvctl watch`

mod changes;
#[cfg(unix)]
mod directory;
mod handler;
#[cfg(unix)]
mod into;
mod items;
#[cfg(unix)]
mod layout;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use raftkv_client::{KeySpan, Revision, WatchItem};

use self::items::Items;
use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output::{self, Printed, Reader};
use crate::running::signals;

/// Print changes of a key or a prefix as they happen
///
/// Runs until it is interrupted, and continues across failures of nodes without gaps or duplicates. Text
/// output has one line per change: put or delete, the revision, the key and the value, separated by tabs.
/// With --output json each line is a document.
///
/// With a command after --, nothing is printed. The command runs once for each change, in order, with the value
/// on standard input and the variables RAFTKV_WATCH_EVENT (put or delete), RAFTKV_WATCH_KEY (escaped if it
/// contains a zero byte) and RAFTKV_WATCH_REVISION. The watch continues if the command fails.
///
/// If history no longer has the changes that the watch has missed, it fails, or with --snapshot starts again
/// with the current state. A command then runs for each key that was changed or deleted meanwhile.
///
/// With --into, a directory is kept equal to the prefix, which must end in /. Each key is a file, and all files switch
/// from one revision to the next in one step. The command runs after each switch, with RAFTKV_WATCH_REVISION. A slow
/// command skips states, and a failed one is repeated until a newer state comes. Other files in the directory stay.
/// A key that cannot be a file is reported and left out.
///
/// Example: kvctl watch --prefix config/ --snapshot
#[derive(Args, Debug)]
#[command(override_usage = "kvctl watch [OPTIONS] <KEY|--prefix <PREFIX>> [-- <COMMAND>...]")]
#[command(group(ArgGroup::new("which").args(["key", "prefix", "command"]).required(true).multiple(true)))]
pub(crate) struct Watch {
    /// Key to watch; put -- before a key that begins with a dash
    #[arg(allow_negative_numbers = true, conflicts_with = "prefix")]
    pub(crate) key: Option<OsString>,
    /// Watch all keys with this prefix; "" selects all keys
    #[arg(short, long, value_name = "PREFIX")]
    pub(crate) prefix: Option<OsString>,
    /// Begin with the changes of this revision, if history still holds it. Default: only new changes
    #[arg(long, value_name = "REVISION", conflicts_with = "snapshot", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) from_revision: Option<u64>,
    /// Print the current state first, as puts between snapshot_begin and snapshot_end. If snapshot_begin
    /// appears again, discard everything printed before it
    #[arg(long)]
    pub(crate) snapshot: bool,
    /// Keep this directory equal to the prefix, and run the command once for each new state
    #[arg(long, value_name = "DIRECTORY", requires = "prefix", conflicts_with_all = ["key", "from_revision", "snapshot"])]
    pub(crate) into: Option<PathBuf>,
    /// Write the directory once, and exit. Fails if the prefix is empty (code 1) or a key was left out (code 4)
    #[arg(long, requires = "into", conflicts_with_all = ["key", "from_revision", "snapshot"])]
    pub(crate) once: bool,
    /// Permissions of the files in the directory, such as 640. Default: 400
    #[arg(long, requires = "into", conflicts_with_all = ["key", "from_revision", "snapshot"], value_parser = parse_mode)]
    pub(crate) mode: Option<u32>,
    /// Command to run for each change, with its arguments
    #[arg(last = true)]
    pub(crate) command: Vec<OsString>,
}

impl Watch {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        if let (Some(prefix), Some(directory)) = (&self.prefix, &self.into) {
            #[cfg(unix)]
            return into::run(self, prefix.as_encoded_bytes(), directory, options).await;
            #[cfg(not(unix))]
            return Err(CommandError::Usage("--into needs the symbolic links of Unix"));
        }
        let (span, command) = self.span_and_command()?;
        let mut watch = options.client()?.watch(span);
        if let Some(revision) = self.from_revision {
            watch = watch.from_revision(Revision(revision));
        }
        let mut watch = match self.snapshot {
            true => Items::from_snapshot(watch),
            false => Items::of_changes(watch),
        };
        if !command.is_empty() {
            return handler::run(watch, command, options).await;
        }
        let interrupted = signals::interrupt();
        tokio::pin!(interrupted);
        let mut printed = Printed::default();
        loop {
            let reader = tokio::select! {
                biased;
                heard = &mut interrupted => {
                    printed.write()?;
                    return heard.map(|()| Outcome::Done).map_err(CommandError::Runtime);
                }
                item = watch.next() => match item {
                    Some(Ok(item)) => {
                        printed.push(&formatted(options, item));
                        printed.write_full()?
                    }
                    Some(Err(error)) => {
                        printed.write()?;
                        return Err(error.into());
                    }
                    None => return Ok(Outcome::Done),
                },
                // No more events are waiting at the moment, so the buffer is written now.
                () = std::future::ready(()), if !printed.is_empty() => printed.write()?,
            };
            if reader == Reader::Gone {
                return Ok(Outcome::Done);
            }
        }
    }

    fn span_and_command(&self) -> Result<(KeySpan, &[OsString]), CommandError> {
        let (key, command) = match (&self.prefix, &self.key, &self.command[..]) {
            (Some(prefix), _, command) => return Ok((KeySpan::prefix(prefix.as_encoded_bytes()), command)),
            (None, Some(key), command) => (key, command),
            // A key that begins with a dash follows the first `--`, and its command a second one.
            (None, None, [key]) => (key, &[][..]),
            (None, None, [key, dashes, command @ ..]) if dashes == "--" => (key, command),
            (None, None, _) => return Err(CommandError::Usage("no key: use kvctl watch KEY -- COMMAND")),
        };
        match key.is_empty() {
            true => Err(CommandError::EmptyKey),
            false => Ok((KeySpan::one(key.as_encoded_bytes()), command)),
        }
    }
}

fn parse_mode(text: &str) -> Result<u32, &'static str> {
    let mode = u32::from_str_radix(text, 8).ok();
    mode.filter(|mode| (0o400..=0o777).contains(mode))
        .ok_or("expected three octal digits that let the owner read, such as 640")
}

fn formatted(options: &Options, item: WatchItem) -> Vec<u8> {
    match item {
        WatchItem::SnapshotBegin => output::watch_mark(options.output, "snapshot_begin", None),
        WatchItem::SnapshotEnd(revision) => {
            output::watch_mark(options.output, "snapshot_end", Some(revision))
        }
        WatchItem::Current(kv) => output::watch_put(options.output, &kv),
        WatchItem::Change(event) => output::watch_event(options.output, &event),
        WatchItem::Gap | WatchItem::Progress(_) => unreachable!("neither was asked for"),
    }
}
