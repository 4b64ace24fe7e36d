//! `kvctl txn`

mod etcdctl;
mod grammar;
mod tokens;

use std::io::{self, IsTerminal, Read};
use std::path::PathBuf;

use clap::Args;
use raftkv_client::{KeyValue, OpResult, Revision, Shape, TxnResult};
use raftkv_protocol::written_revision;
use raftkv_tls::text::follow_mark;
use serde_json::{Map, Value, json};

use self::grammar::Doubt;
use self::tokens::SyntaxError;
use crate::connection::Options;
use crate::input::confirm;
use crate::input::guard::Guard;
use crate::input::span::keys_up_to;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::{self, Format, advice};

/// Description of the grammar, shown after the help. Each paragraph is one line, which the terminal wraps;
/// lines of lists are short enough for every terminal.
const GRAMMAR: &str = "\
The text has one condition or operation per line, under these headers, each on its own line:
  if          conditions, all of which must hold; optional
  then        operations to run if they hold; this header can be left out at
              the beginning of the text
  else        operations to run if they do not hold; optional

Conditions:
  exists TARGET
  absent TARGET
  value TARGET RELATION VALUE
  version TARGET RELATION NUMBER
  create_revision TARGET RELATION REVISION
  mod_revision TARGET RELATION REVISION
  lease TARGET RELATION ID                        hexadecimal, or none
Operations:
  put KEY VALUE [ttl DURATION | lease ID | keep-lifetime] [previous]
  increment KEY [BY]
  delete TARGET [previous]
  get TARGET [keys-only | count-only] [limit NUMBER]
TARGET is KEY, prefix PREFIX, or range FROM TO (without TO). RELATION is one of = != < > with spaces around it. \
Values are compared as bytes, not as numbers: 10 is less than 9. previous also prints the old record.

Keys and values are words, or in double quotes: \"two words\", with \\n \\t \\r \\0 \\\\ \\\" and \\xNN for a byte. A quoted word \
is never a keyword such as prefix or range. A word that begins with ' or -- needs the quotes. # begins a comment. \
The syntax of etcdctl txn is different, and is refused.

  if
    absent seat/12
    value sale = open
  then
    put seat/12 \"Alice B.\" ttl 10m
    increment sold
  else
    get seat/12

Output: a first line that says whether the conditions hold, with the revision, then one line per operation; a \
get prints one line per key. If keys were changed, the command that takes that back follows on standard error. \
Exit code 4: the conditions do not hold.";

/// Run a transaction: check conditions and run operations, all at one revision
#[derive(Args, Debug)]
#[command(after_help = GRAMMAR)]
pub(crate) struct Txn {
    /// File with the text of the transaction. Default: standard input, also as -
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) guard: Guard,
    /// Confirm deletions of ranges with an empty PREFIX or FROM
    #[arg(long)]
    all: bool,
}

impl Txn {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let text = self.read_text()?;
        let text = &follow_mark(&text).map_err(CommandError::Encoding)?;
        etcdctl::refuse(text)?;
        let parsed = grammar::parse(text)?;
        let transaction = self.guard.put_on(parsed.transaction)?;
        parsed.doubts.iter().try_for_each(|doubt| self.refuse(doubt))?;
        let done = options.client()?.transact(transaction).await?;
        let shapes = match done.succeeded() {
            true => &parsed.then,
            false => &parsed.otherwise,
        };
        output::write_change(&printed(options.output, &done, shapes))?;
        if let Some(revision) = written_revision(&done) {
            advice::way_back(&revision.into());
        }
        match done.succeeded() {
            true => Ok(Outcome::Done),
            false => Ok(Outcome::ConditionFailed),
        }
    }

    fn refuse(&self, doubt: &Doubt) -> Result<(), CommandError> {
        match doubt {
            Doubt::SingleQuotes { line } => Err(CommandError::from(SyntaxError {
                line: *line,
                column: 1,
                message: "single quotes would be part of the word; use double quotes".to_owned(),
            })),
            Doubt::WideDelete { .. } if self.all => Ok(()),
            Doubt::WideDelete { line, span } => {
                confirm::wide_write(&format!("line {line} deletes {}", keys_up_to(span)))
            }
        }
    }

    fn read_text(&self) -> Result<Vec<u8>, CommandError> {
        match &self.file {
            Some(path) if path.as_os_str() != "-" => {
                let read = std::fs::read(path);
                read.map_err(|source| CommandError::ReadLines {
                    path: path.clone(),
                    source,
                })
            }
            None if io::stdin().is_terminal() => Err(CommandError::NoTransaction),
            Some(_) | None => {
                let mut text = Vec::new();
                io::stdin()
                    .read_to_end(&mut text)
                    .map_err(CommandError::ReadInput)?;
                Ok(text)
            }
        }
    }
}

/// Formats the results; `shapes` has the shape of each operation that ran.
fn printed(format: Format, done: &TxnResult, shapes: &[Shape]) -> Vec<u8> {
    let output = done.results.iter().zip(shapes.iter().copied());
    match format {
        Format::Text | Format::Table => {
            let mut text = headline(done.succeeded(), done.revision);
            output.for_each(|(result, shape)| push_lines(&mut text, result, shape));
            text.into_bytes()
        }
        Format::Json => {
            let results: Vec<Value> = output.map(|(result, shape)| document(result, shape)).collect();
            output::document(&json!({
                "succeeded": done.succeeded(),
                "revision": done.revision.0,
                "results": results,
            }))
        }
    }
}

fn headline(succeeded: bool, revision: Revision) -> String {
    match succeeded {
        true => format!("the conditions hold, revision {revision}\n"),
        false => format!("the conditions do not hold, revision {revision}\n"),
    }
}

fn push_lines(text: &mut String, result: &OpResult, shape: Shape) {
    let line = |name: &str, kv: &KeyValue| {
        let (key, value) = (escaped(&kv.key), escaped(&kv.record.value));
        match shape {
            Shape::Records => format!("{name}\t{key}\t{value}\n"),
            Shape::KeysOnly | Shape::CountOnly => format!("{name}\t{key}\n"),
        }
    };
    let lines = |name, kvs: &[KeyValue]| kvs.iter().map(|kv| line(name, kv)).collect::<String>();
    text.push_str(&match result {
        OpResult::Put { previous } => format!("put\n{}", lines("previous", previous.as_slice())),
        OpResult::Incremented { value } => format!("increment\t{value}\n"),
        OpResult::Deleted { count, previous } => format!("delete\t{count}\n{}", lines("previous", previous)),
        OpResult::Got { count, .. } if shape == Shape::CountOnly => format!("get\t{count}\n"),
        OpResult::Got { kvs, .. } => lines("get", kvs),
        OpResult::Txn { .. } => "txn\n".to_owned(),
    });
}

/// Formats a result like the answer to `POST /v1/txn`.
fn document(result: &OpResult, shape: Shape) -> Value {
    let record = |kv: &KeyValue| output::kv_json(kv, Shape::Records);
    let mut output = Map::new();
    let name = match result {
        OpResult::Put { previous } => {
            if let Some(previous) = previous {
                output.insert("previous".to_owned(), record(previous));
            }
            "put"
        }
        OpResult::Incremented { value } => {
            output::insert_sum(&mut output, *value);
            "increment"
        }
        OpResult::Deleted { count, previous } => {
            output.insert("deleted".to_owned(), (*count).into());
            if !previous.is_empty() {
                let previous: Vec<Value> = previous.iter().map(record).collect();
                output.insert("previous".to_owned(), previous.into());
            }
            "delete"
        }
        OpResult::Got { kvs, count } => {
            let kvs: Vec<Value> = kvs.iter().map(|kv| output::kv_json(kv, shape)).collect();
            output.insert("kvs".to_owned(), kvs.into());
            output.insert("count".to_owned(), (*count).into());
            "get"
        }
        OpResult::Txn { .. } => "txn",
    };
    json!({ name: output })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_client::{Branch, Record};

    #[test]
    fn results_are_a_line_each_or_one_document() {
        let kv = KeyValue {
            key: "k".into(),
            record: Record {
                value: "a\tb".into(),
                create_revision: Revision(2),
                mod_revision: Revision(3),
                version: 2,
                lease: None,
            },
        };
        let got = |kvs| OpResult::Got { kvs, count: 5 };
        let results = [
            (
                OpResult::Put {
                    previous: Some(kv.clone()),
                },
                Shape::Records,
            ),
            (OpResult::Incremented { value: -4 }, Shape::Records),
            (
                OpResult::Deleted {
                    count: 1,
                    previous: vec![],
                },
                Shape::Records,
            ),
            (got(vec![kv.clone()]), Shape::Records),
            (got(vec![kv]), Shape::KeysOnly),
            (got(vec![]), Shape::CountOnly),
        ];
        let (results, shapes): (Vec<_>, Vec<_>) = results.into_iter().unzip();
        let done = TxnResult {
            revision: Revision(7),
            branch: Branch::Then,
            results,
        };
        let text = String::from_utf8(printed(Format::Text, &done, &shapes)).expect("text");
        assert_eq!(
            text,
            "the conditions hold, revision 7\nput\nprevious\tk\ta\\tb\nincrement\t-4\ndelete\t1\nget\tk\ta\\tb\nget\tk\nget\t5\n"
        );
        let document: Value =
            serde_json::from_slice(&printed(Format::Json, &done, &shapes)).expect("a document");
        assert_eq!(document["results"][1], json!({"increment": {"value": -4}}));
        assert_eq!(document["results"][3]["get"]["kvs"][0]["value"], "a\tb");
        assert_eq!(document["results"][4]["get"]["kvs"][0].get("value"), None);
    }
}
