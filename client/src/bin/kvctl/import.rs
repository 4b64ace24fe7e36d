//! `kvctl import`

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Args;
use raftkv_client::{Branch, Check, Client, Error, OpResult, Operation, Transaction};
use raftkv_protocol::MAX_TTL_MS;
use serde_json::{Map, Value, json};

use crate::arguments::{Format, Options};
use crate::export::{END, TTL};
use crate::outcome::{Outcome, Trouble};
use crate::text_input::without_mark;
use crate::{output, progress};

/// Limits of one transaction, in keys and bytes: large enough that the fixed cost of
/// a transaction does not matter.
const BATCH_KEYS: usize = 500;
const BATCH_BYTES: usize = 1 << 20;

/// Set keys from lines of JSON, as written by export
///
/// Keys are set in the order of the lines, up to 500 in a transaction. If a transaction fails, the error
/// names its first line; all keys before that line were set, and the import can be run again. A time to live
/// (ttl_seconds) starts with the import. A warning is printed if the last line of an export is missing.
///
/// Example: kvctl import config.jsonl
#[derive(Args, Debug)]
pub(crate) struct Import {
    /// File to read. Default: standard input, also as -
    pub(crate) file: Option<PathBuf>,
    /// Keep the value of keys that exist already
    #[arg(long)]
    pub(crate) if_absent: bool,
}

/// Puts that are sent together in one transaction.
#[derive(Default)]
struct Batch {
    /// Number of the first line of the batch.
    line: u64,
    keys: BTreeSet<Bytes>,
    puts: Vec<Operation>,
    bytes: usize,
}

/// Completeness of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The input has no end line: it was written by hand, or it is an incomplete export.
    Missing,
    /// The input has an end line, which counts this many more records than the input holds.
    Found { missing: u64 },
}

impl End {
    fn warn(self) {
        match self {
            End::Missing => eprintln!(
                "kvctl: the input has no end line: if it is an export, its last part may be missing"
            ),
            End::Found { missing: 0 } => {}
            End::Found { missing } => {
                eprintln!("kvctl: {missing} records of the export are missing from the input");
            }
        }
    }
}

/// Parsed line of the input.
#[derive(Debug, PartialEq, Eq)]
enum Line {
    Record {
        key: Bytes,
        value: Bytes,
        ttl: Option<Duration>,
    },
    /// Last line of an export, with the number of its records.
    End { keys: u64 },
}

impl Import {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        let client = options.lasting_client()?;
        let bar = progress::keys(None);
        let mut batch = Batch::default();
        let (mut imported, mut skipped) = (0, 0);
        let mut number = 0;
        let (mut records, mut end) = (0, End::Missing);
        for line in self.open()?.split(b'\n') {
            number += 1;
            let line = line.map_err(|source| self.read_trouble(source))?;
            if line.trim_ascii().is_empty() {
                continue;
            }
            let text = match number {
                1 => without_mark(&line).map_err(str::to_owned),
                _ => Ok(&line[..]),
            };
            if text.as_ref().is_ok_and(|text| text.trim_ascii().is_empty()) {
                continue;
            }
            let (key, value, ttl) = match text.and_then(parse) {
                Ok(Line::Record { key, value, ttl }) => (key, value, ttl),
                Ok(Line::End { keys }) => {
                    end = End::Found {
                        missing: keys.saturating_sub(std::mem::take(&mut records)),
                    };
                    continue;
                }
                Err(reason) => {
                    self.send(&client, &mut batch, &mut imported, &mut skipped)
                        .await?;
                    return Err(Trouble::NotAKey {
                        line: number,
                        reason,
                        imported,
                    });
                }
            };
            records += 1;
            end = End::Missing;
            if !batch.takes(&key) {
                self.send(&client, &mut batch, &mut imported, &mut skipped)
                    .await?;
                bar.set_position(imported + skipped);
            }
            let bytes = value.len();
            batch.push(number, self.operation(&key, value, ttl), key, bytes);
        }
        self.send(&client, &mut batch, &mut imported, &mut skipped)
            .await?;
        bar.finish_and_clear();
        end.warn();
        output::write_change(&printed(options.output, imported, skipped))?;
        Ok(Outcome::Done)
    }

    fn operation(&self, key: &Bytes, value: Bytes, ttl: Option<Duration>) -> Operation {
        let mut put = Operation::put(key.clone(), value);
        if let Some(ttl) = ttl {
            put = put.ttl(ttl);
        }
        match self.if_absent {
            false => put,
            true => {
                let absent = Transaction::new().when([Check::absent(key.clone())]);
                Operation::nested(&absent.then([put]))
            }
        }
    }

    async fn send(
        &self,
        client: &Client,
        batch: &mut Batch,
        imported: &mut u64,
        skipped: &mut u64,
    ) -> Result<(), Trouble> {
        let batch = std::mem::take(batch);
        if batch.puts.is_empty() {
            return Ok(());
        }
        let failed = |source: Error| Trouble::Import {
            line: batch.line,
            imported: *imported,
            source,
        };
        let done = client
            .transact(Transaction::new().then(batch.puts))
            .await
            .map_err(failed)?;
        for result in &done.results {
            match result {
                OpResult::Txn {
                    branch: Branch::Otherwise,
                    ..
                } => *skipped += 1,
                _ => *imported += 1,
            }
        }
        Ok(())
    }

    fn open(&self) -> Result<Box<dyn BufRead>, Trouble> {
        match &self.file {
            Some(path) if path.as_os_str() != "-" => {
                let file = File::open(path).map_err(|source| self.read_trouble(source))?;
                Ok(Box::new(BufReader::new(file)))
            }
            None if io::stdin().is_terminal() => Err(Trouble::NoLines),
            Some(_) | None => Ok(Box::new(io::stdin().lock())),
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

impl Batch {
    /// Reports whether the batch has room for this key. A transaction can put each key only once.
    fn takes(&self, key: &Bytes) -> bool {
        self.puts.len() < BATCH_KEYS && self.bytes < BATCH_BYTES && !self.keys.contains(key)
    }

    fn push(&mut self, line: u64, put: Operation, key: Bytes, value_bytes: usize) {
        if self.puts.is_empty() {
            self.line = line;
        }
        self.bytes += key.len() + value_bytes;
        self.keys.insert(key);
        self.puts.push(put);
    }
}

fn parse(line: &[u8]) -> Result<Line, String> {
    if line.trim_ascii_start().starts_with(b"[") {
        return Err(
            "it begins a JSON array; write each record on its own line, for example with `jq -c '.[]'`"
                .to_owned(),
        );
    }
    if std::str::from_utf8(line).is_err() || line.contains(&0) {
        return Err(
            "it is not text; to read a file written by `kvctl backup`, use `server restore`".to_owned(),
        );
    }
    let object: Map<String, Value> = serde_json::from_slice(line).map_err(|error| reason(&error))?;
    let end = object.get(END).filter(|_| object.len() == 1);
    if let Some(keys) = end.and_then(|end| end["keys"].as_u64()) {
        return Ok(Line::End { keys });
    }
    let key = bytes(&object, "key")?;
    match key.is_empty() {
        true => Err("the key is empty".to_owned()),
        false => Ok(Line::Record {
            key,
            value: bytes(&object, "value")?,
            ttl: ttl(&object)?,
        }),
    }
}

/// Returns the time to live of a record, at least a millisecond.
fn ttl(object: &Map<String, Value>) -> Result<Option<Duration>, String> {
    let seconds = match object.get(TTL) {
        None | Some(Value::Null) => return Ok(None),
        Some(seconds) => seconds.as_f64(),
    };
    let ttl = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let longest = Duration::from_millis(MAX_TTL_MS);
    ttl.filter(|ttl| (Duration::from_millis(1)..=longest).contains(ttl))
        .map(Some)
        .ok_or_else(|| format!("its {TTL} is not a number of seconds from 0.001 to 100 years"))
}

/// Returns the parser's message with the column, but without its line number: the parser sees one line at a
/// time, so it always reports line 1.
fn reason(error: &serde_json::Error) -> String {
    let (text, column) = (error.to_string(), error.column());
    match text.strip_suffix(&format!(" at line {} column {column}", error.line())) {
        Some(what) => format!("{what} at column {column}"),
        None => text,
    }
}

/// Returns a field as bytes: plain text, or base64 under the name with the suffix `_base64`.
fn bytes(object: &Map<String, Value>, name: &str) -> Result<Bytes, String> {
    let base64_name = format!("{name}_base64");
    match (object.get(name), object.get(&base64_name)) {
        (Some(Value::String(text)), None) => Ok(text.clone().into()),
        (None, Some(Value::String(text))) => {
            let decoded = STANDARD.decode(text).map(Bytes::from);
            decoded.map_err(|error| format!("{base64_name} is not base64: {error}"))
        }
        (None, None) => Err(format!("it has neither {name} nor {base64_name}")),
        (Some(_), Some(_)) => Err(format!("it has both {name} and {base64_name}")),
        (Some(_), None) | (None, Some(_)) => Err(format!("its {name} is not a string")),
    }
}

fn printed(format: Format, imported: u64, skipped: u64) -> Vec<u8> {
    match format {
        Format::Text | Format::Table if skipped > 0 => {
            format!("imported {imported} keys, skipped {skipped} existing keys\n").into_bytes()
        }
        Format::Text | Format::Table => format!("imported {imported} keys\n").into_bytes(),
        Format::Json => output::document(&json!({ "imported": imported, "skipped": skipped })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_keys_with_values_as_text_or_base64() {
        let read = |line: &str| parse(line.as_bytes());
        assert_eq!(
            read(r#"{"key":"k","value":"a\nb"}"#),
            Ok(Line::Record {
                key: "k".into(),
                value: "a\nb".into(),
                ttl: None,
            })
        );
        assert_eq!(
            read(r#"{"key":"k","value":"v","ttl_seconds":1.5}"#),
            Ok(Line::Record {
                key: "k".into(),
                value: "v".into(),
                ttl: Some(Duration::from_millis(1500)),
            })
        );
        assert_eq!(
            read(r#"{"key_base64":"/w==","value_base64":"AA==","version":3}"#),
            Ok(Line::Record {
                key: Bytes::from_static(b"\xff"),
                value: Bytes::from_static(b"\0"),
                ttl: None,
            })
        );
        assert_eq!(
            read(r#"{"end":{"keys":4,"revision":9}}"#),
            Ok(Line::End { keys: 4 })
        );
        for (line, expected) in [
            ("not JSON", "expected ident at column 2"),
            ("[]", "array"),
            ("\u{1}\0\0\0", "server restore"),
            (r#"{"value":"v"}"#, "neither key"),
            (r#"{"key":"k"}"#, "neither value"),
            (r#"{"key":"","value":"v"}"#, "empty"),
            (r#"{"key":1,"value":"v"}"#, "not a string"),
            (r#"{"key":"k","key_base64":"aw==","value":"v"}"#, "both"),
            (r#"{"key":"k","value_base64":"?"}"#, "base64"),
            (r#"{"key":"k","value":"v","ttl_seconds":0}"#, "ttl_seconds"),
            (r#"{"key":"k","value":"v","ttl_seconds":"5s"}"#, "ttl_seconds"),
        ] {
            let reason = read(line).expect_err(line);
            assert!(reason.contains(expected), "{line}: {reason}");
        }
    }

    #[test]
    fn a_batch_holds_a_key_once() {
        let mut batch = Batch::default();
        let key = Bytes::from("k");
        assert!(batch.takes(&key));
        batch.push(7, Operation::put("k", "v"), key.clone(), 1);
        assert!(!batch.takes(&key) && batch.takes(&Bytes::from("l")));
        assert_eq!(batch.line, 7);
        batch.bytes = BATCH_BYTES;
        assert!(!batch.takes(&Bytes::from("l")));
    }
}
