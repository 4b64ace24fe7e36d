//! Decoders for the requests of clients. Two bytes can encode a list element of hundreds, so the limits are
//! checked before the elements are created.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::json::is_spelling;
use crate::messages::RequestOp;
use crate::{Code, Layout, Message, Status};

/// Maximum number of elements in one list of a request.
pub const MAX_LIST_ELEMENTS: usize = 10_000;

/// Maximum number of elements in all lists of a request.
const MAX_ELEMENTS: usize = 50_000;

/// Maximum depth of messages: a transaction and its operation for each of 40 levels, and the innermost request.
const MAX_DEPTH: usize = 2 * 40 + 1;

const TOO_MANY: Status = Status::fixed(
    Code::InvalidArgument,
    "etcdserver: too many operations in txn request",
);
const TOO_MANY_IN_ALL: Status = Status::fixed(
    Code::InvalidArgument,
    "etcdserver: too many operations in txn request: all lists of a request together have up to 50000 elements",
);
const TOO_DEEP: Status = Status::fixed(
    Code::InvalidArgument,
    "raftkv: transactions are nested more than 40 deep",
);
const MALFORMED: Status = Status::fixed(Code::Internal, "raftkv: the request is not valid protobuf");

/// A request within the limits.
#[derive(Debug)]
#[non_exhaustive]
pub struct Decoded<M> {
    /// The request.
    pub message: M,
    /// Length of its encoding.
    pub encoded_bytes: usize,
    /// Estimate of the memory of its lists, without keys and values.
    pub list_bytes: usize,
}

impl<M: Message> Decoded<M> {
    /// Decodes protobuf.
    ///
    /// # Errors
    /// If the request is malformed or exceeds a limit.
    pub fn from_protobuf(encoded: Bytes) -> Result<Decoded<M>, Status> {
        let (mut check, length) = (Check::default(), encoded.len());
        check.protobuf(&encoded, M::layout(), 1)?;
        let message = M::decode(encoded).map_err(|error| Status::new(Code::Internal, error.to_string()))?;
        Ok(check.passed(message, length))
    }

    /// Decodes the first JSON document of `text`.
    ///
    /// # Errors
    /// If the request is malformed or exceeds a limit.
    pub fn from_json(text: &[u8]) -> Result<Decoded<M>, Status> {
        fn invalid(error: impl fmt::Display) -> Status {
            Status::new(Code::InvalidArgument, format!("raftkv: invalid JSON: {error}"))
        }
        let mut check = Check::default();
        let known = KnownFields {
            check: &mut check,
            layout: M::layout(),
            depth: 1,
        };
        let mut parser = serde_json::Deserializer::from_slice(text);
        let json = known.deserialize(&mut parser);
        let json = json.map_err(|error| check.refusal.take().unwrap_or_else(|| invalid(error)))?;
        let length = parser.into_iter::<IgnoredAny>().byte_offset();
        Ok(check.passed(M::read(&json).map_err(invalid)?, length))
    }
}

/// The check of one request.
#[derive(Default)]
struct Check {
    elements: usize,
    /// The reason for an error that passes through the JSON parser.
    refusal: Option<Status>,
}

impl Check {
    fn passed<M>(self, message: M, encoded_bytes: usize) -> Decoded<M> {
        // Operations are the largest elements.
        Decoded {
            message,
            encoded_bytes,
            list_bytes: self.elements * size_of::<RequestOp>(),
        }
    }

    /// Counts further elements of a list that had `length` so far.
    fn count(&mut self, length: &mut usize, elements: usize) -> Result<(), Status> {
        *length += elements;
        self.elements += elements;
        if *length > MAX_LIST_ELEMENTS {
            Err(TOO_MANY)
        } else if self.elements > MAX_ELEMENTS {
            Err(TOO_MANY_IN_ALL)
        } else {
            Ok(())
        }
    }

    fn refuse<E: de::Error>(&mut self, status: Status) -> E {
        E::custom(self.refusal.insert(status))
    }

    fn protobuf(&mut self, mut bytes: &[u8], layout: Layout, depth: usize) -> Result<(), Status> {
        let fields = match layout {
            Layout::Scalar => return Ok(()),
            Layout::List(element) => return self.protobuf(bytes, element(), depth),
            _ if depth > MAX_DEPTH => return Err(TOO_DEEP),
            Layout::Message(fields) | Layout::OneOf(fields) => fields,
        };
        let (mut chosen, mut lengths) = (None, BTreeMap::new());
        while !bytes.is_empty() {
            let (tag, content) = take_field(&mut bytes).ok_or(MALFORMED)?;
            if let Some(field) = fields.iter().find(|field| field.tag == tag) {
                choose(layout, &mut chosen, field.name)?;
                let inner = (field.layout)();
                if let Layout::List(element) = inner {
                    let elements = match element() {
                        // Packed numbers take at least one byte each.
                        Layout::Scalar => content.len().max(1),
                        _ => 1,
                    };
                    self.count(lengths.entry(tag).or_default(), elements)?;
                }
                self.protobuf(content, inner, depth + 1)?;
            }
        }
        Ok(())
    }
}

/// Refuses a second alternative of a `oneof`, which would be ignored.
fn choose(layout: Layout, chosen: &mut Option<&'static str>, name: &'static str) -> Result<(), Status> {
    match (layout, chosen.replace(name)) {
        (Layout::OneOf(_), Some(other)) if other != name => Err(Status::new(
            Code::InvalidArgument,
            format!("raftkv: {other} and {name} exclude each other; send them separately"),
        )),
        _ => Ok(()),
    }
}

/// Returns the tag and the content of the next protobuf field. The content of a varint is empty.
fn take_field<'b>(bytes: &mut &'b [u8]) -> Option<(u64, &'b [u8])> {
    let mut varint = || prost::encoding::decode_varint(bytes).ok();
    let key = varint()?;
    let length = match key & 7 {
        0 => varint().map(|_| 0)?,
        1 => 8,
        2 => varint()?.try_into().ok()?,
        5 => 4,
        // Version 3 of protobuf has no groups.
        _ => return None,
    };
    Some((key >> 3, bytes.split_off(..length)?))
}

/// Parses JSON, and keeps only what the layout has a place for. A list or an object in the wrong place is kept
/// empty, so that its conversion reports the type.
struct KnownFields<'c> {
    check: &'c mut Check,
    layout: Layout,
    depth: usize,
}

impl KnownFields<'_> {
    fn inner(&mut self, layout: Layout, depth: usize) -> KnownFields<'_> {
        KnownFields {
            check: self.check,
            layout,
            depth,
        }
    }
}

impl<'de> DeserializeSeed<'de> for KnownFields<'_> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        parser.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($visit:ident: $type:ty),*) => {$(
        fn $visit<E>(self, value: $type) -> Result<Value, E> {
            Ok(value.into())
        }
    )*};
}

impl<'de> Visitor<'de> for KnownFields<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Value, A::Error> {
        let mut values = Vec::new();
        let Layout::List(element) = self.layout else {
            return IgnoredAny.visit_seq(list).map(|_| Value::Array(values));
        };
        while let Some(value) = list.next_element_seed(self.inner(element(), self.depth))? {
            self.check
                .count(&mut values.len(), 1)
                .map_err(|status| self.check.refuse(status))?;
            values.push(value);
        }
        Ok(Value::Array(values))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Value, A::Error> {
        let fields = match self.layout {
            Layout::Scalar | Layout::List(_) => &[],
            _ if self.depth > MAX_DEPTH => return Err(self.check.refuse(TOO_DEEP)),
            Layout::Message(fields) | Layout::OneOf(fields) => fields,
        };
        let (mut values, mut chosen) = (Map::new(), None);
        while let Some(name) = object.next_key::<String>()? {
            let Some(field) = fields.iter().find(|field| is_spelling(&name, field.name)) else {
                object.next_value::<IgnoredAny>()?;
                continue;
            };
            let value = object.next_value_seed(self.inner((field.layout)(), self.depth + 1))?;
            if !value.is_null() {
                choose(self.layout, &mut chosen, field.name).map_err(|status| self.check.refuse(status))?;
                values.insert(field.name.to_owned(), value);
            }
        }
        Ok(Value::Object(values))
    }
}
