//! The JSON objects of an input: on lines of their own, in arrays, or in the field `kvs` of a listing. They are
//! read one at a time, because the input may be larger than memory.

use std::cell::Cell;
use std::fmt;
use std::io::{self, BufReader, Read};

use raftkv_client::command_line::without_mark;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Object of the input.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Object {
    /// Line on which the object begins.
    pub(super) line: u64,
    pub(super) within: Within,
    /// Fields. A listing follows its records, and its `kvs` is null.
    pub(super) fields: Map<String, Value>,
    /// True if `version` precedes `value`. etcd writes this order, and raftkv never does.
    pub(super) has_etcd_order: bool,
}

/// Container of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Within {
    Nothing,
    Array,
    /// A listing whose `header` or `revision` is still to come.
    Listing,
    /// A listing with a `revision`.
    RaftkvListing,
    /// A listing with a `header`.
    EtcdListing,
}

/// Reason why the input can not be read to its end.
#[derive(Debug)]
pub(super) enum Unreadable {
    Io(io::Error),
    Invalid { line: u64, reason: String },
}

/// Passes each object to `take`, until that returns false.
pub(super) fn read(mut input: impl Read, take: &dyn Fn(Object) -> bool) -> Result<(), Unreadable> {
    let refused = |reason: &str| Unreadable::Invalid {
        line: 1,
        reason: reason.to_owned(),
    };
    let mut start = Vec::new();
    input
        .by_ref()
        .take(4)
        .read_to_end(&mut start)
        .map_err(Unreadable::Io)?;
    let start = without_mark(&start).map_err(refused)?;
    if start.contains(&0) {
        return Err(refused(
            "it is not text; to read a file written by `kvctl backup`, use `raftkv restore`",
        ));
    }
    let line = &Cell::new(1);
    let input = BufReader::new(start.chain(input));
    let mut json = serde_json::Deserializer::from_reader(LineCounter { input, line });
    let objects = Objects {
        line,
        take,
        within: Within::Nothing,
    };
    loop {
        match json.end() {
            Ok(()) => return Ok(()),
            Err(error) if error.is_io() => return Err(error.into()),
            Err(_more_follows) => objects.deserialize(&mut json)?,
        }
    }
}

impl From<serde_json::Error> for Unreadable {
    fn from(error: serde_json::Error) -> Unreadable {
        if error.is_io() {
            return Unreadable::Io(error.into());
        }
        let line = error.line() as u64;
        let mut reason = error
            .to_string()
            .replace(&format!(" at line {line} column "), " at column ");
        if reason.starts_with("invalid unicode") {
            reason.push_str("; save the file as UTF-8");
        } else if error.is_syntax() {
            reason.insert_str(0, "invalid JSON, ");
        }
        Unreadable::Invalid { line, reason }
    }
}

/// Reader that knows the line of the parser, which reads single bytes.
struct LineCounter<'a, R> {
    input: R,
    line: &'a Cell<u64>,
}

impl<R: Read> Read for LineCounter<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        let ends = buffer[..length].iter().filter(|byte| **byte == b'\n');
        self.line.set(self.line.get() + ends.count() as u64);
        Ok(length)
    }
}

/// Parser of one JSON value that contains records.
#[derive(Clone, Copy)]
struct Objects<'a> {
    line: &'a Cell<u64>,
    take: &'a dyn Fn(Object) -> bool,
    within: Within,
}

impl<'de> DeserializeSeed<'de> for Objects<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Objects<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array of objects")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<(), A::Error> {
        if self.within == Within::Nothing {
            self.within = Within::Array;
        }
        while array.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let mut object = Object {
            line: self.line.get(),
            within: self.within,
            fields: Map::new(),
            has_etcd_order: false,
        };
        while let Some(name) = map.next_key::<String>()? {
            object.has_etcd_order |= name == "value" && object.has("version");
            let value = if name == "kvs" && !object.has_key() {
                self.within = match (object.has("header"), object.has("revision")) {
                    (true, _) => Within::EtcdListing,
                    (false, true) => Within::RaftkvListing,
                    (false, false) => Within::Listing,
                };
                map.next_value_seed(self)?;
                Value::Null
            } else {
                map.next_value()?
            };
            object.fields.insert(name, value);
        }
        match (self.take)(object) {
            true => Ok(()),
            false => Err(de::Error::custom("the import has stopped")),
        }
    }
}

impl Object {
    pub(super) fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    pub(super) fn has_key(&self) -> bool {
        self.has("key") || self.has("key_base64")
    }

    /// Reports whether the object is a listing, which follows its records.
    pub(super) fn is_listing(&self) -> bool {
        !self.has_key() && self.has("kvs")
    }

    /// Returns a field, or null if it is missing.
    pub(super) fn field(&self, name: &str) -> &Value {
        self.fields.get(name).unwrap_or(&Value::Null)
    }
}

/// Returns a number, also if it is written as a string.
pub(super) fn number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.parse().ok())
}
