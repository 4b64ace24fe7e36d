//! Formats of the answers on standard output.

pub(crate) mod advice;
pub(crate) mod copy;
pub(crate) mod escape;
pub(crate) mod file_names;
pub(crate) mod limits;
pub(crate) mod progress;
pub(crate) mod report;
pub(crate) mod spans;
pub(crate) mod table;
pub(crate) mod values;

use std::ffi::OsStr;
use std::io::{self, ErrorKind, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::ValueEnum;
use raftkv_client::{Deleted, DeletedRange, KeyValue, Record, Revision, Shape, WatchEvent};
use serde_json::{Map, Value, json};

use crate::outcome::CommandError;
use crate::output::escape::{escaped, json_text};
use crate::output::table::Table;

/// Moves the cursor of a terminal to the top, and clears the screen.
pub(crate) const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[J";

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Plain text, for people and simple scripts
    #[value(alias = "simple")]
    Text,
    /// A JSON document
    Json,
    /// Columns with a header, for commands that print a list
    Table,
}

/// Formats a number of bytes with a unit.
pub(crate) fn size(bytes: u64) -> String {
    match (bytes.max(1).ilog(1024) as usize).min(4) {
        0 => format!("{bytes} B"),
        power => {
            let unit = ["KiB", "MiB", "GiB", "TiB"][power - 1];
            format!("{:.1} {unit}", bytes as f64 / (1_u64 << (10 * power)) as f64)
        }
    }
}

/// Returns the bytes of a command-line argument.
pub(crate) fn argument_bytes(argument: &OsStr) -> Bytes {
    Bytes::copy_from_slice(argument.as_encoded_bytes())
}

/// Returns bytes as an argument for another program.
#[cfg(unix)]
pub(crate) fn as_argument(bytes: &[u8]) -> &OsStr {
    std::os::unix::ffi::OsStrExt::from_bytes(bytes)
}

/// Returns bytes as an argument for another program. This system can not represent bytes that are not UTF-8.
#[cfg(not(unix))]
pub(crate) fn as_argument(bytes: &[u8]) -> std::ffi::OsString {
    String::from_utf8_lossy(bytes).into_owned().into()
}

/// Writes an answer. A closed pipe is not an error: the reader has seen enough.
pub(crate) fn write(bytes: &[u8]) -> Result<(), CommandError> {
    write_to(&mut io::stdout().lock(), bytes)
        .map(drop)
        .map_err(CommandError::Write)
}

/// Writes the answer to a change. A failure is reported as [`CommandError::WriteAfterChange`],
/// because the change was applied.
pub(crate) fn write_change(bytes: &[u8]) -> Result<(), CommandError> {
    write_to(&mut io::stdout().lock(), bytes)
        .map(drop)
        .map_err(CommandError::WriteAfterChange)
}

fn write_to(out: &mut impl Write, bytes: &[u8]) -> io::Result<Reader> {
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(Reader::Gone),
        outcome => outcome.map(|()| Reader::Reads),
    }
}

/// State of the program that reads standard output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Reads,
    /// The reader has closed the pipe.
    Gone,
}

/// Number of buffered bytes that are written at once.
const WRITTEN_BYTES: usize = 64 << 10;

/// Buffer of lines that are not written yet.
#[derive(Debug, Default)]
pub(crate) struct Printed(Vec<u8>);

impl Printed {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Writes the buffer if it is full.
    pub(crate) fn write_full(&mut self) -> Result<Reader, CommandError> {
        match self.0.len() < WRITTEN_BYTES {
            true => Ok(Reader::Reads),
            false => self.write(),
        }
    }

    pub(crate) fn write(&mut self) -> Result<Reader, CommandError> {
        let written = write_to(&mut io::stdout().lock(), &self.0).map_err(CommandError::Write);
        self.0.clear();
        written
    }
}

/// Formats a JSON document as one line.
pub(crate) fn document(value: &Value) -> Vec<u8> {
    (json_text(value) + "\n").into_bytes()
}

/// Formats the answer to `get`: as text only the value's bytes and a newline.
pub(crate) fn record(format: Format, key: &[u8], record: Option<&Record>) -> Vec<u8> {
    match (format, record) {
        (Format::Text | Format::Table, None) => Vec::new(),
        (Format::Text, Some(record)) => [&record.value[..], b"\n"].concat(),
        (Format::Table, Some(record)) => {
            let mut table = Table::new(&record_header(Shape::Records));
            table.push(record_row(key, record, Shape::Records));
            table.take()
        }
        (Format::Json, record) => {
            let kvs: Vec<Value> = record
                .map(|record| record_json(key, record))
                .into_iter()
                .collect();
            document(&json!({ "kvs": kvs }))
        }
    }
}

fn record_json(key: &[u8], record: &Record) -> Value {
    let mut object = Map::new();
    insert_record(&mut object, key, record, Shape::Records);
    Value::Object(object)
}

/// Returns a listed record as a JSON object.
pub(crate) fn kv_json(kv: &KeyValue, shape: Shape) -> Value {
    let mut object = Map::new();
    insert_record(&mut object, &kv.key, &kv.record, shape);
    Value::Object(object)
}

fn insert_record(object: &mut Map<String, Value>, key: &[u8], record: &Record, shape: Shape) {
    insert_bytes(object, "key", key);
    if shape == Shape::Records {
        insert_bytes(object, "value", &record.value);
    }
    object.insert("create_revision".to_owned(), record.create_revision.0.into());
    object.insert("mod_revision".to_owned(), record.mod_revision.0.into());
    object.insert("version".to_owned(), record.version.into());
    if let Some(lease) = record.lease {
        object.insert("lease".to_owned(), lease.to_string().into());
    }
}

/// Formats a listed key as a line of text.
pub(crate) fn line(kv: &KeyValue, shape: Shape) -> Vec<u8> {
    let line = match shape {
        Shape::Records => format!("{}\t{}\n", escaped(&kv.key), escaped(&kv.record.value)),
        Shape::KeysOnly | Shape::CountOnly => format!("{}\n", escaped(&kv.key)),
    };
    line.into_bytes()
}

/// Returns the column names of a table of records. The value is the last column, because it may be long.
pub(crate) fn record_header(shape: Shape) -> Vec<&'static str> {
    let mut header = vec!["KEY", "CREATED", "MODIFIED", "VERSION", "LEASE"];
    header.extend((shape == Shape::Records).then_some("VALUE"));
    header
}

/// Returns a record as a row of that table.
pub(crate) fn record_row(key: &[u8], record: &Record, shape: Shape) -> Vec<String> {
    let lease = record.lease.map_or("-".to_owned(), |lease| lease.to_string());
    let mut row = vec![
        escaped(key).to_string(),
        record.create_revision.to_string(),
        record.mod_revision.to_string(),
        record.version.to_string(),
        lease,
    ];
    row.extend((shape == Shape::Records).then(|| escaped(&record.value).to_string()));
    row
}

/// Formats a record as a part of the listing's JSON document. The document is written in parts, because it
/// may be larger than memory.
pub(crate) fn list_item(item: &Value, is_first: bool) -> Vec<u8> {
    let before = if is_first { LIST_BEGIN } else { "," };
    format!("{before}{}", json_text(item)).into_bytes()
}

const LIST_BEGIN: &str = "{\"kvs\":[";

/// Formats the end of the listing's JSON document; `at` is the revision that was read.
pub(crate) fn list_end(at: Option<Revision>, is_empty: bool) -> Vec<u8> {
    let before = if is_empty { LIST_BEGIN } else { "" };
    let revision = at.map_or(Value::Null, |at| at.0.into());
    format!("{before}],\"revision\":{revision}}}\n").into_bytes()
}

/// Formats a number of keys.
pub(crate) fn number_of_keys(count: u64) -> String {
    crate::outcome::counted(count, "key")
}

/// Formats the number of keys in a listing.
pub(crate) fn count(format: Format, keys: u64) -> Vec<u8> {
    match format {
        Format::Text | Format::Table => format!("{keys}\n").into_bytes(),
        Format::Json => document(&json!({ "count": keys })),
    }
}

/// Formats a put event of a watch.
pub(crate) fn watch_put(format: Format, kv: &KeyValue) -> Vec<u8> {
    match format {
        Format::Text | Format::Table => {
            let (key, value) = (escaped(&kv.key), escaped(&kv.record.value));
            format!("put\t{}\t{key}\t{value}\n", kv.record.mod_revision).into_bytes()
        }
        Format::Json => {
            let mut object = Map::new();
            object.insert("event".to_owned(), "put".into());
            insert_record(&mut object, &kv.key, &kv.record, Shape::Records);
            document(&Value::Object(object))
        }
    }
}

/// Formats a change event of a watch.
pub(crate) fn watch_event(format: Format, event: &WatchEvent) -> Vec<u8> {
    match (event, format) {
        (WatchEvent::Put { kv, .. }, format) => watch_put(format, kv),
        (WatchEvent::Delete { key, revision, .. }, Format::Text | Format::Table) => {
            format!("delete\t{revision}\t{}\n", escaped(key)).into_bytes()
        }
        (WatchEvent::Delete { key, revision, .. }, Format::Json) => {
            let mut object = Map::new();
            object.insert("event".to_owned(), "delete".into());
            insert_bytes(&mut object, "key", key);
            object.insert("mod_revision".to_owned(), revision.0.into());
            document(&Value::Object(object))
        }
    }
}

/// Formats a watch event without a key, such as the end of the snapshot.
pub(crate) fn watch_mark(format: Format, name: &str, revision: Option<Revision>) -> Vec<u8> {
    match (format, revision) {
        (Format::Text | Format::Table, None) => format!("{name}\n").into_bytes(),
        (Format::Text | Format::Table, Some(revision)) => format!("{name}\t{revision}\n").into_bytes(),
        (Format::Json, None) => document(&json!({ "event": name })),
        (Format::Json, Some(revision)) => document(&json!({ "event": name, "revision": revision.0 })),
    }
}

/// Formats the answer to `set`.
pub(crate) fn written(format: Format, key: &[u8], revision: Revision) -> Vec<u8> {
    match format {
        Format::Text | Format::Table => format!("revision {revision}\n").into_bytes(),
        Format::Json => {
            let mut object = Map::new();
            insert_bytes(&mut object, "key", key);
            object.insert("revision".to_owned(), revision.0.into());
            document(&Value::Object(object))
        }
    }
}

/// Formats the answer to `delete`.
pub(crate) fn deleted(format: Format, key: &[u8], deleted: Deleted) -> Vec<u8> {
    match format {
        Format::Text | Format::Table if deleted.existed => {
            format!("deleted, revision {}\n", deleted.revision).into_bytes()
        }
        Format::Text | Format::Table => Vec::new(),
        Format::Json => {
            let mut object = Map::new();
            insert_bytes(&mut object, "key", key);
            object.insert("deleted".to_owned(), deleted.existed.into());
            object.insert("revision".to_owned(), deleted.revision.0.into());
            document(&Value::Object(object))
        }
    }
}

/// Formats the answer to the deletion of a range.
pub(crate) fn deleted_range(format: Format, deleted: &DeletedRange) -> Vec<u8> {
    let DeletedRange { count, revision, .. } = deleted;
    match format {
        Format::Text | Format::Table => match count {
            0 => Vec::new(),
            _ => format!("deleted {}, revision {revision}\n", number_of_keys(*count)).into_bytes(),
        },
        Format::Json => document(&json!({ "deleted": count, "revision": revision.0 })),
    }
}

/// Inserts bytes as text if they are UTF-8, else as base64 under the name with the suffix `_base64`.
pub(crate) fn insert_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_owned(), text.into()),
        Err(_) => object.insert(format!("{name}_base64"), STANDARD.encode(bytes).into()),
    };
}

/// Inserts the result of an increment. As in the HTTP API, it is also a string if JavaScript could round it.
pub(crate) fn insert_sum(object: &mut Map<String, Value>, sum: i64) {
    object.insert("value".to_owned(), sum.into());
    if sum.unsigned_abs() >= 1 << f64::MANTISSA_DIGITS {
        object.insert("value_string".to_owned(), sum.to_string().into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some(value: &'static [u8]) -> Record {
        Record {
            value: Bytes::from_static(value),
            create_revision: Revision(2),
            mod_revision: Revision(3),
            version: 2,
            lease: None,
        }
    }

    #[test]
    fn text_is_the_value_and_a_newline_only() {
        assert_eq!(record(Format::Text, b"k", Some(&some(b"\xff\0"))), b"\xff\0\n");
        assert_eq!(record(Format::Text, b"k", None), b"");
    }

    #[test]
    fn a_table_has_a_header_and_reports_each_record_all_there_is() {
        let printed = record(Format::Table, b"k", Some(&some(b"v")));
        let expected =
            "KEY  CREATED  MODIFIED  VERSION  LEASE  VALUE\nk    2        3         2        -      v\n";
        assert_eq!(String::from_utf8_lossy(&printed), expected);
    }

    #[test]
    fn json_is_one_document_and_distinguishes_bytes_from_text() {
        let parse = |bytes: Vec<u8>| serde_json::from_slice::<Value>(&bytes).unwrap();
        assert_eq!(
            parse(record(Format::Json, b"k", Some(&some(b"v")))),
            json!({"kvs": [{"key": "k", "value": "v", "create_revision": 2, "mod_revision": 3, "version": 2}]})
        );
        assert_eq!(
            parse(record(Format::Json, b"\xfe", Some(&some(b"\xff")))),
            json!({"kvs": [{"key_base64": "/g==", "value_base64": "/w==", "create_revision": 2, "mod_revision": 3, "version": 2}]})
        );
        assert_eq!(parse(record(Format::Json, b"k", None)), json!({"kvs": []}));
        let nothing = Deleted {
            existed: false,
            revision: Revision(3),
        };
        assert_eq!(
            parse(deleted(Format::Json, b"k", nothing)),
            json!({"key": "k", "deleted": false, "revision": 3})
        );
    }

    #[test]
    fn a_reader_that_went_away_is_no_error() {
        struct Gone(ErrorKind);
        impl Write for Gone {
            fn write(&mut self, _: &[u8]) -> io::Result<usize> {
                Err(self.0.into())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let gone = write_to(&mut Gone(ErrorKind::BrokenPipe), b"value");
        assert_eq!(gone.expect("no error"), Reader::Gone);
        assert!(write_to(&mut Gone(ErrorKind::StorageFull), b"value").is_err());
    }

    #[test]
    fn a_listing_is_a_line_per_key_or_one_document_whatever_its_length() {
        let kv = |key: &'static [u8]| KeyValue {
            key: Bytes::from_static(key),
            record: some(b"v"),
        };
        assert_eq!(line(&kv(b"\xffk"), Shape::Records), b"\\xffk\tv\n");
        let twisted = KeyValue {
            key: Bytes::from("a\tb"),
            record: some(b"c\nd\\"),
        };
        assert_eq!(line(&twisted, Shape::Records), b"a\\tb\tc\\nd\\\\\n");
        assert_eq!(line(&kv(b"k"), Shape::KeysOnly), b"k\n");
        let parse = |bytes: Vec<u8>| serde_json::from_slice::<Value>(&bytes).unwrap();
        let two = [
            list_item(&kv_json(&kv(b"a"), Shape::Records), true),
            list_item(&kv_json(&kv(b"b"), Shape::KeysOnly), false),
            list_end(Some(Revision(9)), false),
        ];
        assert_eq!(
            parse(two.concat()),
            json!({"kvs": [
                {"key": "a", "value": "v", "create_revision": 2, "mod_revision": 3, "version": 2},
                {"key": "b", "create_revision": 2, "mod_revision": 3, "version": 2}
            ], "revision": 9})
        );
        assert_eq!(
            parse(list_end(Some(Revision(9)), true)),
            json!({"kvs": [], "revision": 9})
        );
    }

    #[test]
    fn an_event_is_a_line() {
        let delete = WatchEvent::Delete {
            key: Bytes::from("k"),
            revision: Revision(7),
            previous: None,
        };
        let kv = KeyValue {
            key: Bytes::from("k"),
            record: some(b"\xff"),
        };
        assert_eq!(watch_put(Format::Text, &kv), b"put\t3\tk\t\\xff\n");
        assert_eq!(watch_event(Format::Text, &delete), b"delete\t7\tk\n");
        assert_eq!(
            watch_event(Format::Json, &delete),
            b"{\"event\":\"delete\",\"key\":\"k\",\"mod_revision\":7}\n"
        );
        assert_eq!(
            watch_mark(Format::Text, "snapshot_begin", None),
            b"snapshot_begin\n"
        );
        assert_eq!(
            watch_mark(Format::Json, "snapshot_end", Some(Revision(7))),
            b"{\"event\":\"snapshot_end\",\"revision\":7}\n"
        );
    }
}
