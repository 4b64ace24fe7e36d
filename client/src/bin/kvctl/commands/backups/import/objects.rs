//! The JSON objects of an input: on lines of their own, in arrays, or in the field `kvs` of a listing. They are
//! read one at a time, because the input may be larger than memory.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io::{self, BufReader, Read};

use raftkv_protocol::MAX_VALUE_BYTES;
use raftkv_tls::text;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::bounded::{Measured, Position, Shallow};

/// Maximum number of fields of an object. A record has about ten.
const MAX_FIELDS: usize = 100;

/// Object of the input.
#[derive(Debug)]
pub(super) struct Object {
    /// Line on which the object begins.
    pub(super) line: u64,
    pub(super) within: Within,
    /// Fields. A listing follows its records, and its `kvs` is null. Other arrays and objects are [`Shallow`].
    pub(super) fields: Map<String, Value>,
    /// True if `version` precedes `value`. etcd writes this order, and raftkv never does.
    pub(super) has_etcd_order: bool,
}

/// Container of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
pub(super) fn read(input: impl Read, take: impl FnMut(Object) -> bool) -> Result<(), Unreadable> {
    let (mut input, mut start) = (text::reader(input), Vec::new());
    input.by_ref().take(4).read_to_end(&mut start)?;
    check_start(&start).map_err(|reason| Unreadable::Invalid { line: 1, reason })?;
    let (position, take, is_stopped) = (Position::default(), RefCell::new(take), Cell::new(false));
    let input = Measured::new(BufReader::new(start.as_slice().chain(input)), &position);
    let mut json = serde_json::Deserializer::from_reader(input);
    let objects = Objects {
        position: &position,
        take: &|object| {
            is_stopped.set(!take.borrow_mut()(object));
            !is_stopped.get()
        },
        within: Within::Nothing,
    };
    let error = loop {
        let parsed = match json.end() {
            Ok(()) => return Ok(()),
            Err(error) if error.is_io() => Err(error),
            Err(_more_follows) => objects.deserialize(&mut json),
        };
        if let Err(error) = parsed {
            break error;
        }
    };
    match position.oversized_record() {
        _ if is_stopped.get() => Ok(()),
        Some(line) => Err(Unreadable::Invalid {
            line,
            reason: format!(
                "it is too large, because no node accepts a value of more than {} MiB; if it is an object around \
                 the records, select them with jq",
                MAX_VALUE_BYTES >> 20
            ),
        }),
        None => Err(error.into()),
    }
}

/// Says what an input is, if its first bytes are no text.
fn check_start(start: &[u8]) -> Result<(), String> {
    let reason = match &*text::follow_mark(start).map_err(|error| error.to_string())? {
        [0x1f, 0x8b, ..] => "it is compressed; pipe it through `gzip -dc`",
        [0x28, 0xb5, 0x2f, 0xfd] => "it is compressed; pipe it through `zstd -dc`",
        start if start.contains(&0) => {
            "it is not text; to read a file written by `kvctl backup`, use `kvctl archive extract` or `raftkv restore`"
        }
        _ => return Ok(()),
    };
    Err(reason.to_owned())
}

impl From<io::Error> for Unreadable {
    fn from(error: io::Error) -> Unreadable {
        Unreadable::Io(error)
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
        } else if error.is_eof() {
            reason = "the input ends inside it, so its last part is missing".to_owned();
        } else if error.is_syntax() {
            reason.insert_str(0, "invalid JSON, ");
        }
        Unreadable::Invalid { line, reason }
    }
}

/// Parser of one JSON value that contains records.
#[derive(Clone, Copy)]
struct Objects<'a> {
    position: &'a Position,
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
        let is_outermost = self.within == Within::Nothing;
        if is_outermost {
            self.within = Within::Array;
        }
        let line = self.position.begin_record();
        if array.next_element_seed(self)?.is_none() {
            // Consul writes an empty listing in this way, which is not an empty input.
            let listing = Object {
                line,
                within: Within::Nothing,
                fields: Map::from_iter([("kvs".to_owned(), Value::Null)]),
                has_etcd_order: false,
            };
            return if is_outermost { self.pass(listing) } else { Ok(()) };
        }
        while array.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let mut object = Object {
            line: self.position.begin_record(),
            within: self.within,
            fields: Map::new(),
            has_etcd_order: false,
        };
        while let Some(name) = map.next_key::<String>()? {
            if object.has(&name) {
                return Err(de::Error::custom(format!("the field {name:?} occurs twice")));
            } else if object.fields.len() == MAX_FIELDS {
                return Err(de::Error::custom(format!("it has more than {MAX_FIELDS} fields")));
            }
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
                map.next_value::<Shallow>()?.0
            };
            object.fields.insert(name, value);
        }
        self.pass(object)
    }
}

impl Objects<'_> {
    fn pass<E: de::Error>(self, object: Object) -> Result<(), E> {
        match (self.take)(object) {
            true => Ok(()),
            false => Err(E::custom("the import has stopped")),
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
