//! Parser of JSON bodies. Every refusal names its place: `then[2].put.key: ...`.
//!
//! A body is parsed into [`Node`]s, from which [`Parse`] reads the request.

use std::cell::Cell;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_protocol::{ErrorCode, Failure, KeySpan, LeaseId, Limits};
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::Number;

use super::documents::{Nullable, Octets, Word, Words};
use super::error::HttpError;
use super::json_text::json_text;
use super::number::{Seconds, whole, whole_ms, whole_of};

/// Maximum number of values in a body. It limits the memory of a parsed body, in which `[]` takes more than
/// its two bytes.
const MAX_VALUES: usize = 8 * raftkv_protocol::MAX_TXN_OPS;

/// A JSON value. An object keeps duplicate fields, so that they can be refused.
#[derive(Debug)]
pub(super) enum Node {
    Null,
    Flag(bool),
    Number(Number),
    Text(String),
    List(Vec<Node>),
    Object(Vec<(String, Node)>),
}

/// Parses a body. `example` is a correct body for the error message.
pub(super) fn parse(body: &[u8], example: &str) -> Result<Node, HttpError> {
    let left = Cell::new(MAX_VALUES);
    let text = json_text(body, example)?;
    let mut deserializer = serde_json::Deserializer::from_slice(&text);
    let node = NodeSeed(&left)
        .deserialize(&mut deserializer)
        .and_then(|node| deserializer.end().map(|()| node));
    node.map_err(|error| {
        HttpError::bad_request(format!("invalid body: {error}; send JSON such as {example}"))
    })
}

/// An error in a body, with its place.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    code: ErrorCode,
    path: String,
    message: String,
}

pub(super) type Read<T> = Result<T, Refusal>;

impl Refusal {
    /// An error at the current place. The callers add the path.
    pub(super) fn new(message: impl Into<String>) -> Refusal {
        Refusal {
            code: ErrorCode::BadRequest,
            path: String::new(),
            message: message.into(),
        }
    }

    /// Prepends a field name, or an index in brackets, to the path.
    pub(super) fn in_field(mut self, name: &str) -> Refusal {
        let dot = if self.path.is_empty() || self.path.starts_with('[') {
            ""
        } else {
            "."
        };
        self.path = format!("{name}{dot}{}", self.path);
        self
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Refusal {
        Refusal {
            code: failure.code,
            path: String::new(),
            message: failure.message,
        }
    }
}

impl From<Refusal> for HttpError {
    fn from(refusal: Refusal) -> HttpError {
        let place = if refusal.path.is_empty() {
            "the body"
        } else {
            &refusal.path
        };
        HttpError::from_code(refusal.code, format!("{place}: {}", refusal.message))
    }
}

/// A value that a request can contain.
pub(super) trait Parse<'n>: Sized {
    /// Is it bytes, which are also accepted as base64, in a field with the suffix `_base64`?
    const IS_BYTES: bool = false;

    fn parse(node: &'n Node, limits: &Limits) -> Read<Self>;

    /// Reads a field, if it is given.
    fn find(fields: Fields<'n>, name: &str, limits: &Limits) -> Read<Option<Self>> {
        let value = fields.get(name).map(|node| Self::parse(node, limits));
        value.transpose().map_err(|refusal| refusal.in_field(name))
    }
}

/// The fields of an object, without duplicates.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fields<'n>(&'n [(String, Node)]);

impl Node {
    /// The fields of an object. Fields other than `known` are refused; those with `true` are bytes.
    pub(super) fn fields(&self, known: &[(&str, bool)]) -> Read<Fields<'_>> {
        let Node::Object(fields) = self else {
            return Err(self.unfit("an object"));
        };
        for (place, (name, _)) in fields.iter().enumerate() {
            let text_name = name.strip_suffix("_base64");
            let is_it =
                |(known, is_bytes): &(&str, bool)| name == known || *is_bytes && text_name == Some(known);
            if !known.iter().any(is_it) {
                let known: Vec<&str> = known.iter().map(|(known, _)| *known).collect();
                let known = known.join(", ");
                return Err(Refusal::new(format!("unknown field {name:?}; known: {known}")));
            }
            if fields[..place].iter().any(|(earlier, _)| earlier == name) {
                return Err(Refusal::new(format!("duplicate field {name:?}")));
            }
        }
        Ok(Fields(fields))
    }

    /// A whole number in any spelling, also as a string, for clients whose own numbers would round it.
    fn integer<T: TryFrom<i128>>(&self) -> Option<T> {
        let integer = match self {
            Node::Number(number) => number.as_i128().or_else(|| whole_of(number.as_f64()?)),
            Node::Text(text) => whole(text),
            _ => None,
        };
        integer?.try_into().ok()
    }

    /// The error for a value of the wrong type.
    fn unfit(&self, wanted: &str) -> Refusal {
        let found = match self {
            Node::Null => "null",
            Node::Flag(_) => "a boolean",
            Node::Number(number) => return Refusal::new(format!("expected {wanted}, found {number}")),
            Node::Text(_) => "a string",
            Node::List(_) => "a list",
            Node::Object(_) => "an object",
        };
        Refusal::new(format!("expected {wanted}, found {found}"))
    }
}

impl<'n> Fields<'n> {
    /// The value of a field. `null` counts as missing, because many JSON libraries write it for unset fields.
    fn get(self, name: &str) -> Option<&'n Node> {
        let (_, node) = self.0.iter().find(|(field, _)| field == name)?;
        (!matches!(node, Node::Null)).then_some(node)
    }

    /// Reads a field.
    pub(super) fn read<T: Parse<'n>>(self, name: &str, limits: &Limits) -> Read<T> {
        let value = T::find(self, name, limits)?;
        value.ok_or_else(|| Refusal::new(format!("the field {name} is missing")))
    }
}

impl<'n, T: Parse<'n>> Parse<'n> for Option<T> {
    const IS_BYTES: bool = T::IS_BYTES;

    fn parse(node: &'n Node, limits: &Limits) -> Read<Self> {
        T::parse(node, limits).map(Some)
    }

    fn find(fields: Fields<'n>, name: &str, limits: &Limits) -> Read<Option<Self>> {
        T::find(fields, name, limits).map(Some)
    }
}

impl<'n, T: Parse<'n>> Parse<'n> for Box<T> {
    fn parse(node: &'n Node, limits: &Limits) -> Read<Self> {
        T::parse(node, limits).map(Box::new)
    }
}

impl<'n, T: Parse<'n>> Parse<'n> for Vec<T> {
    fn parse(node: &'n Node, limits: &Limits) -> Read<Self> {
        match node {
            Node::List(items) => each(items, |item| T::parse(item, limits)),
            other => Err(other.unfit("a list")),
        }
    }
}

/// Reads each item of a list.
pub(super) fn each<'n, I, T>(items: &'n [I], read: impl Fn(&'n I) -> Read<T>) -> Read<Vec<T>> {
    let item = |(index, item)| read(item).map_err(|refusal: Refusal| refusal.in_field(&format!("[{index}]")));
    items.iter().enumerate().map(item).collect()
}

/// `null` is a value of its own.
impl<'n, T: Parse<'n>> Parse<'n> for Nullable<T> {
    fn parse(node: &'n Node, limits: &Limits) -> Read<Self> {
        T::parse(node, limits).map(|value| Nullable(Some(value)))
    }

    fn find(fields: Fields<'n>, name: &str, limits: &Limits) -> Read<Option<Self>> {
        let is_given = fields.0.iter().any(|(field, _)| field == name);
        Ok(is_given.then_some(Nullable(T::find(fields, name, limits)?)))
    }
}

impl<'n> Parse<'n> for &'n str {
    fn parse(node: &'n Node, _: &Limits) -> Read<Self> {
        match node {
            Node::Text(text) => Ok(text),
            other => Err(other.unfit("a string")),
        }
    }
}

impl Parse<'_> for bool {
    fn parse(node: &Node, _: &Limits) -> Read<Self> {
        match node {
            Node::Flag(flag) => Ok(*flag),
            other => Err(other.unfit("true or false")),
        }
    }
}

impl Parse<'_> for u64 {
    fn parse(node: &Node, _: &Limits) -> Read<Self> {
        node.integer().ok_or_else(|| node.unfit("a whole number"))
    }
}

impl Parse<'_> for i64 {
    fn parse(node: &Node, _: &Limits) -> Read<Self> {
        node.integer()
            .ok_or_else(|| node.unfit("a whole number of 64 bits"))
    }
}

impl Parse<'_> for Seconds {
    fn parse(node: &Node, _: &Limits) -> Read<Self> {
        let seconds = match node {
            Node::Number(number) => number.as_f64(),
            Node::Text(text) => text.parse().ok(),
            _ => None,
        };
        let seconds = seconds.ok_or_else(|| node.unfit("a number of seconds"))?;
        let problem = "is not between 0.001 and 3153600000 (a hundred years)";
        let ms = whole_ms(seconds).ok_or_else(|| Refusal::new(format!("{seconds} {problem}")))?;
        Ok(Seconds(ms))
    }
}

impl Parse<'_> for LeaseId {
    fn parse(node: &Node, limits: &Limits) -> Read<Self> {
        let wanted = "the id of a lease (a string of hexadecimal digits)";
        let text = <&str>::parse(node, limits).map_err(|_| node.unfit(wanted))?;
        text.parse()
            .map_err(|_| Refusal::new("is not the id of a lease, which consists of hexadecimal digits"))
    }
}

impl<T: Words> Parse<'_> for Word<T> {
    fn parse(node: &Node, limits: &Limits) -> Read<Self> {
        let text = <&str>::parse(node, limits)?;
        let value = T::WORDS.into_iter().find(|(word, _)| *word == text);
        value.map(|(_, value)| Word(value)).ok_or_else(|| {
            let words = T::WORDS.map(|(word, _)| word).join(", ");
            Refusal::new(format!("{text:?} is none of {words}"))
        })
    }
}

/// Bytes that are given as base64.
struct Base64(Vec<u8>);

impl Parse<'_> for Base64 {
    fn parse(node: &Node, limits: &Limits) -> Read<Self> {
        let bytes = STANDARD.decode(<&str>::parse(node, limits)?);
        bytes
            .map(Base64)
            .map_err(|error| Refusal::new(format!("is not base64 (standard alphabet, padded): {error}")))
    }
}

impl<'n> Parse<'n> for Octets<'n> {
    const IS_BYTES: bool = true;

    fn parse(node: &'n Node, limits: &Limits) -> Read<Self> {
        <&str>::parse(node, limits).map(Octets::Text)
    }

    /// Reads either form. In all requests, `key` is a key and `value` a value, whose sizes are limited.
    fn find(fields: Fields<'n>, name: &str, limits: &Limits) -> Read<Option<Self>> {
        let in_base64 = format!("{name}_base64");
        let bytes = match (fields.read(name, limits)?, fields.read(&in_base64, limits)?) {
            (None, None) => return Ok(None),
            (Some(text), None) => Octets::Text(text),
            (None, Some(Base64(bytes))) => Octets::Binary(bytes.into()),
            (Some(_), Some(_)) => {
                let message = format!("{name} and {in_base64} exclude each other: give one");
                return Err(Refusal::new(message));
            }
        };
        let checked = match name {
            "key" => limits.check_key(&bytes),
            "value" => limits.check_value(&bytes),
            _ => Ok(()),
        };
        checked.map_err(|failure| Refusal::from(failure).in_field(name))?;
        Ok(Some(bytes))
    }
}

/// A prefix, as the range of its keys.
impl<'n> Parse<'n> for KeySpan {
    const IS_BYTES: bool = true;

    fn parse(node: &'n Node, limits: &Limits) -> Read<Self> {
        Octets::parse(node, limits).map(|prefix| KeySpan::prefix(&prefix))
    }

    fn find(fields: Fields<'n>, name: &str, limits: &Limits) -> Read<Option<Self>> {
        let Some(prefix) = Octets::find(fields, name, limits)? else {
            return Ok(None);
        };
        let span = KeySpan::prefix(&prefix);
        let checked = span.check(limits);
        checked.map_err(|failure| Refusal::from(failure).in_field(name))?;
        Ok(Some(span))
    }
}

/// Parses a value, and counts it against the limit.
#[derive(Clone, Copy)]
struct NodeSeed<'c>(&'c Cell<usize>);

impl<'de> DeserializeSeed<'de> for NodeSeed<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        let left = self.0.get().checked_sub(1);
        let left = left.ok_or_else(|| D::Error::custom(format!("more than {MAX_VALUES} values")))?;
        self.0.set(left);
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for NodeSeed<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Node, E> {
        Ok(Node::Flag(flag))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Node, E> {
        Ok(Node::Number(number.into()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Node, E> {
        Ok(Node::Number(number.into()))
    }

    fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<Node, E> {
        let number = Number::from_f64(number);
        number
            .map(Node::Number)
            .ok_or_else(|| E::custom("invalid number"))
    }

    fn visit_str<E>(self, text: &str) -> Result<Node, E> {
        Ok(Node::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            list.push(item);
        }
        Ok(Node::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Node, A::Error> {
        let mut object = Vec::new();
        while let Some(name) = fields.next_key::<String>()? {
            object.push((name, fields.next_value_seed(self)?));
        }
        Ok(Node::Object(object))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_its_place() {
        let refusal = Refusal::new("no").in_field("key").in_field("put");
        let refusal = refusal.in_field("[2]").in_field("then");
        assert_eq!(HttpError::from(refusal).message(), "then[2].put.key: no");
        assert_eq!(HttpError::from(Refusal::new("no")).message(), "the body: no");
        let nested = Refusal::new("no")
            .in_field("[1]")
            .in_field("then")
            .in_field("txn");
        assert_eq!(HttpError::from(nested).message(), "txn.then[1]: no");
    }

    #[test]
    fn what_a_body_grows_to_is_bounded() {
        let wide = format!("[{}1]", "[],".repeat(MAX_VALUES));
        let error = parse(wide.as_bytes(), "[]").expect_err("too many");
        assert!(
            error.message().contains("more than 400000 values"),
            "{}",
            error.message()
        );
        let deep = "[".repeat(10_000);
        assert!(parse(deep.as_bytes(), "[]").is_err());
    }
}
