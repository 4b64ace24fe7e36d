//! `kvctl ls`

use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};

use bytes::Bytes;
use clap::Args;
use raftkv_client::{At, Client, KeySpan, Shape};
use serde_json::Map;

use crate::connection::Options;
use crate::connection::rights::readable_parts;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::{self, Format, Printed, Reader, spans};

/// Number of keys of a folder that are read before a new request skips the rest. Small folders then share a
/// request, and a large folder costs no more than a few pages.
const MAX_PASSED: usize = 256;

/// Size of a page in bytes. It is small, because the rest of a page is dropped when a folder is skipped.
const PAGE_BYTES: u32 = 64 << 10;

/// List keys and folders
///
/// Prints the keys that begin with the prefix, all at one revision. Keys with another / after the prefix are
/// printed once, as a folder that ends with this /. If you may read only some of the keys, it lists those, and says so.
///
/// Example: kvctl ls config/
#[derive(Args, Debug)]
pub(crate) struct Ls {
    /// Beginning of the keys; end it with / to list a folder. Default: all keys
    prefix: Option<OsString>,
    /// List the keys inside the folders
    #[arg(short, long, short_alias = 'R')]
    recursive: bool,
}

impl Ls {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let client = options.client()?;
        let whole = KeySpan::prefix(self.prefix().as_encoded_bytes());
        let mut last = Bytes::new();
        match self
            .list(&client, options, [whole.clone()].into(), &mut last)
            .await
        {
            Err(CommandError::Client(error)) if last.is_empty() => {
                let parts = readable_parts(&client, whole, &error).await;
                if parts.is_empty() {
                    return Err(error.into());
                }
                spans::report_limit(&parts, "read");
                self.list(&client, options, parts.into(), &mut last).await?;
            }
            listed => listed?,
        }
        Ok(Outcome::Done)
    }

    fn prefix(&self) -> &OsStr {
        self.prefix.as_deref().unwrap_or_default()
    }

    /// Prints the keys and folders of ascending ranges. `last` is the last name that it has printed.
    async fn list(
        &self,
        client: &Client,
        options: &Options,
        mut spans: VecDeque<KeySpan>,
        last: &mut Bytes,
    ) -> Result<(), CommandError> {
        let mut printed = Printed::default();
        if options.output == Format::Table {
            printed.push(b"TYPE    KEY\n");
        }
        let (mut at, mut passed) = (None, 0);
        while let Some(span) = spans.pop_front() {
            let range = client
                .range(span.clone())
                .shape(Shape::KeysOnly)
                .page_bytes(PAGE_BYTES);
            let range = range.at(at.map_or(At::Latest, At::Revision));
            let mut keys = range.consistency(options.consistency.into()).stream();
            while let Some(kv) = keys.next().await {
                let key = kv?.key;
                let folder = folder_of(&key, self.prefix().len()).filter(|_| !self.recursive);
                let is_folder = folder.is_some();
                let name = folder.unwrap_or(key);
                if name != *last {
                    printed.push(&entry(options.output, &name, is_folder, last.is_empty()));
                    (*last, passed) = (name, 0);
                    if printed.write_full()? == Reader::Gone {
                        return Ok(());
                    }
                }
                passed += 1;
                if passed >= MAX_PASSED {
                    let from = KeySpan::prefix(last).to.expect("a folder ends with a slash");
                    let rest = KeySpan { from, to: span.to };
                    if !rest.is_empty() {
                        spans.push_front(rest);
                    }
                    break;
                }
            }
            at = keys.at();
        }
        if options.output == Format::Json {
            printed.push(&output::list_end(at, last.is_empty()));
        }
        printed.write().map(drop)
    }
}

/// Returns the key up to its first slash after the prefix, if it has one.
fn folder_of(key: &Bytes, prefix_bytes: usize) -> Option<Bytes> {
    let slash = key.iter().skip(prefix_bytes).position(|byte| *byte == b'/')?;
    Some(key.slice(..=prefix_bytes + slash))
}

fn entry(format: Format, name: &[u8], is_folder: bool, is_first: bool) -> Vec<u8> {
    match format {
        Format::Text => format!("{}\n", escaped(name)).into_bytes(),
        Format::Table => {
            let kind = if is_folder { "folder" } else { "key" };
            format!("{kind:8}{}\n", escaped(name)).into_bytes()
        }
        Format::Json => {
            let mut object = Map::new();
            output::insert_bytes(&mut object, "key", name);
            object.insert("folder".to_owned(), is_folder.into());
            output::list_item(&object.into(), is_first)
        }
    }
}
