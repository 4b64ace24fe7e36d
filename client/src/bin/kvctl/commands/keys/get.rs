//! `kvctl get`

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{ArgGroup, Args};
use raftkv_client::command_line::parse_duration;
use raftkv_client::{At, KeySpan, Order, Range, Revision, Shape};

use crate::commands::keys::records::Records;
use crate::connection::Options;
use crate::input::span::SpanArguments;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::for_terminal;
use crate::output::{self, Format, Reader, progress};

/// Read keys, or list a range of keys
///
/// Prints the value of the key, byte for byte, and a newline. On a terminal, control characters are escaped.
/// Use --raw to copy a value to a file or another key: it adds no newline and escapes nothing.
///
/// With several keys, --prefix, --from or --to one line per key is printed: the key, a tab and the value. All
/// keys are read at one revision. In these lines a tab, a newline and a backslash are printed as \t, \n and
/// \\, other control characters and bytes that are not UTF-8 as \xNN.
///
/// Example: kvctl get --prefix user/ --limit 10
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("which").args(["keys", "prefix", "from", "to"]).required(true).multiple(true)))]
pub(crate) struct Get {
    /// Keys to read; put -- before a key that begins with a dash
    #[arg(
        value_name = "KEY",
        allow_negative_numbers = true,
        conflicts_with_all = ["prefix", "from", "to", "limit", "keys_only", "count_only", "reverse"]
    )]
    pub(crate) keys: Vec<OsString>,
    /// Print the value without a newline after it
    #[arg(long, conflicts_with_all = ["prefix", "from", "to"])]
    pub(crate) raw: bool,
    /// Print the remaining time to live between key and value: "30s", "lease:30s", or "-" for none
    #[arg(long, alias = "ttl", conflicts_with_all = ["raw", "count_only", "at_revision", "ago"])]
    pub(crate) with_ttl: bool,
    #[command(flatten)]
    pub(crate) span: SpanArguments,
    /// Maximum number of keys to list. Default: no limit
    #[arg(long, value_name = "KEYS", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// List keys without their values
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Print only the number of keys
    #[arg(long, conflicts_with_all = ["keys_only", "reverse"])]
    pub(crate) count_only: bool,
    /// List keys in descending order
    #[arg(long)]
    pub(crate) reverse: bool,
    /// Read the state right after this revision, if history still holds it
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) at_revision: Option<u64>,
    /// Read the state of this long ago, such as 5m, if history still holds it
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "at_revision")]
    pub(crate) ago: Option<Duration>,
}

impl Get {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        match &self.keys[..] {
            [] => self.list(options).await,
            [key] if !self.with_ttl => self.read(key, options).await,
            _ if self.raw => Err(CommandError::Usage("--raw prints one value: give one key")),
            _ => self.read_each(options).await,
        }
    }

    async fn read(&self, typed: &OsString, options: &Options) -> Result<Outcome, CommandError> {
        let key = output::argument_bytes(typed);
        let client = options.client()?;
        let mut get = client.get(key.clone()).consistency(options.consistency.into());
        if let Some(revision) = self.at_revision {
            get = get.at_revision(Revision(revision));
        }
        if let Some(ago) = self.ago {
            get = get.ago(ago);
        }
        let record = get.await?;
        match (&record, self.raw) {
            (Some(record), true) => output::write(&record.value)?,
            (Some(record), false) if options.output == Format::Text && io::stdout().is_terminal() => {
                output::write((for_terminal(&record.value) + "\n").as_bytes())?;
            }
            _ => output::write(&output::record(options.output, &key, record.as_ref()))?,
        }
        if record.is_some() {
            return Ok(Outcome::Done);
        }
        self.report_missing(typed, options);
        Ok(Outcome::NotFound)
    }

    /// Reads the first key, and the others at the same revision.
    async fn read_each(&self, options: &Options) -> Result<Outcome, CommandError> {
        if self.keys.iter().any(|key| key.is_empty()) {
            return Err(CommandError::EmptyKey);
        }
        let client = options.client()?;
        let mut records = Records::new(&client, options.output, self.shape(), self.with_ttl);
        let (mut at, mut outcome) = (None, Outcome::Done);
        for typed in &self.keys {
            let range = client.range(KeySpan::one(typed.as_encoded_bytes()));
            let mut range = self.described(range.consistency(options.consistency.into()));
            if let Some(revision) = at {
                range = range.at(At::Revision(revision));
            }
            let mut found = range.stream();
            if let Some((kv, lifetime)) = found.next_with_lifetime().await.transpose()? {
                if records.push(&kv, lifetime).await? == Reader::Gone {
                    return Ok(outcome);
                }
            } else {
                self.report_missing(typed, options);
                outcome = Outcome::NotFound;
            }
            at = found.at();
        }
        records.finish(at)?;
        Ok(outcome)
    }

    fn report_missing(&self, typed: &OsString, options: &Options) {
        if options.output != Format::Json {
            match (self.at_revision, self.ago) {
                (Some(revision), _) => {
                    eprintln!("kvctl: the key {typed:?} did not exist at revision {revision}");
                }
                (None, Some(ago)) => eprintln!("kvctl: the key {typed:?} did not exist {ago:?} ago"),
                (None, None) => eprintln!("kvctl: the key {typed:?} does not exist"),
            }
        }
    }

    async fn list(&self, options: &Options) -> Result<Outcome, CommandError> {
        let span = self.span.span()?;
        let client = options.client()?;
        let range = client.range(span).consistency(options.consistency.into());
        let range = self.described(range);
        if self.count_only {
            let counting = progress::activity("counting keys");
            let count = range.count().await?;
            counting.finish_and_clear();
            output::write(&output::count(options.output, count))?;
            return Ok(Outcome::Done);
        }
        let mut listing = range.stream();
        let mut records = Records::new(&client, options.output, self.shape(), self.with_ttl);
        while let Some(next) = listing.next_with_lifetime().await {
            let (kv, lifetime) = match next {
                Ok(next) => next,
                Err(error) => return records.abort().and(Err(error.into())),
            };
            if records.push(&kv, lifetime).await? == Reader::Gone {
                return Ok(Outcome::Done);
            }
        }
        records.finish(listing.at())?;
        Ok(Outcome::Done)
    }

    fn described<'a>(&self, range: Range<'a>) -> Range<'a> {
        let mut range = range.shape(self.shape());
        if self.with_ttl {
            range = range.with_lifetimes();
        }
        if self.reverse {
            range = range.order(Order::Descending);
        }
        if let Some(limit) = self.limit {
            range = range.limit(limit);
        }
        match (self.at_revision, self.ago) {
            (Some(revision), _) => range.at_revision(Revision(revision)),
            (None, Some(ago)) => range.ago(ago),
            (None, None) => range,
        }
    }

    fn shape(&self) -> Shape {
        match self.keys_only {
            true => Shape::KeysOnly,
            false => Shape::Records,
        }
    }
}
