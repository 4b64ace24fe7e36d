//! `kvctl du`

use std::ffi::OsString;

use clap::Args;
use raftkv_client::{At, Client, Consistency, KeySpan, Revision, Usage, UsageEntry};
use serde_json::{Map, Value, json};

use crate::connection::Options;
use crate::connection::rights::readable_parts;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::{self, Format, progress, spans};

/// Size from which the stored answers are named, in bytes.
const NAMED_ANSWER_BYTES: u64 = 1 << 20;

/// Show the keys and bytes of each folder, largest first
///
/// Prints a line for each folder and key directly below the prefix: its size, its number of keys, and its name.
/// The total follows on standard error. A size is the sum of the lengths of keys and values, at one revision; it
/// includes neither history nor compression. The values are not transferred. For all keys, an administrator also gets
/// the size of the answers that are stored for retries. If you may read only some of the keys, it counts those, and says so.
///
/// Example: kvctl du /registry/
#[derive(Args, Debug)]
pub(crate) struct Du {
    /// Beginning of the keys; end it with / to see inside a folder. Default: all keys
    prefix: Option<OsString>,
    /// Maximum number of folders and keys to print
    #[arg(short = 'n', long, value_name = "ENTRIES", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Print sizes as exact numbers of bytes
    #[arg(short, long)]
    bytes: bool,
    /// Count the state right after this revision, if history still holds it
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    at_revision: Option<u64>,
}

impl Du {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let client = options.client()?;
        let at = self.at_revision.map(Revision).map_or(At::Latest, At::Revision);
        let prefix = self.prefix.as_deref().unwrap_or_default().as_encoded_bytes();
        let read = client.usage(prefix).limit(self.limit as usize).at(at);
        let read = read.consistency(options.consistency.into());
        let bar = progress::keys(None);
        let progress = |keys| bar.set_position(keys);
        let usage = match read.clone().read_with_progress(progress).await {
            Ok(usage) => usage,
            Err(error) => {
                let parts = readable_parts(&client, KeySpan::prefix(prefix), &error).await;
                if parts.is_empty() {
                    return Err(error.into());
                }
                bar.suspend(|| spans::report_limit(&parts, "read"));
                read.within(parts).read_with_progress(progress).await?
            }
        };
        bar.finish_and_clear();
        if options.output == Format::Json {
            output::write(&output::document(&document(&usage)))?;
            return Ok(Outcome::Done);
        }
        output::write(self.lines(&usage, options.output).as_bytes())?;
        let cut = match usage.entry_count > u64::from(self.limit) {
            true => format!(
                "; the largest {} of {} entries are shown (--limit)",
                self.limit, usage.entry_count
            ),
            false => String::new(),
        };
        let (size, keys, at) = (
            self.size(usage.bytes),
            output::number_of_keys(usage.keys),
            usage.at,
        );
        eprintln!("kvctl: {size} in {keys} at revision {at}{cut}");
        if self.prefix.is_none()
            && self.at_revision.is_none()
            && !Consistency::from(options.consistency).is_local()
        {
            self.report_answers(&client).await;
        }
        Ok(Outcome::Done)
    }

    /// Names the space of the stored answers, unless it is small or the client may not know it.
    async fn report_answers(&self, client: &Client) {
        let holdings = client.holdings().await.unwrap_or_default();
        let bytes: u64 = holdings.iter().map(|(_, space)| space.answer_bytes).sum();
        if bytes >= NAMED_ANSWER_BYTES {
            let size = self.size(bytes);
            eprintln!(
                "kvctl: answers for retries take {size} more; `kvctl quota list --output table` names their users"
            );
        }
    }

    fn lines(&self, usage: &Usage, format: Format) -> String {
        let row = |entry: &UsageEntry| {
            [
                self.size(entry.bytes),
                entry.keys.to_string(),
                escaped(&entry.key).to_string(),
            ]
        };
        let header = (format == Format::Table).then(|| ["SIZE", "KEYS", "NAME"].map(str::to_owned));
        let rows: Vec<[String; 3]> = header.into_iter().chain(usage.entries.iter().map(row)).collect();
        let [first, second] =
            [0, 1].map(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
        let line = |[size, keys, name]: &[String; 3]| format!("{size:>first$}  {keys:>second$}  {name}\n");
        rows.iter().map(line).collect()
    }

    fn size(&self, bytes: u64) -> String {
        match self.bytes {
            true => bytes.to_string(),
            false => output::size(bytes),
        }
    }
}

/// Returns the fields of `GET /v1/usage`.
fn document(usage: &Usage) -> Value {
    let entry = |entry: &UsageEntry| {
        let mut object = Map::new();
        output::insert_bytes(&mut object, "key", &entry.key);
        object.insert("folder".to_owned(), entry.is_folder.into());
        object.insert("keys".to_owned(), entry.keys.into());
        object.insert("bytes".to_owned(), entry.bytes.into());
        Value::Object(object)
    };
    json!({
        "entries": usage.entries.iter().map(entry).collect::<Vec<_>>(),
        "entry_count": usage.entry_count,
        "keys": usage.keys,
        "bytes": usage.bytes,
        "revision": usage.at.0,
    })
}
