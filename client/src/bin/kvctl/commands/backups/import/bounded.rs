//! The bounds that keep the memory of the parser small, whatever file it is given.

use std::cell::Cell;
use std::fmt;
use std::io::{self, Read};

use raftkv_protocol::MAX_VALUE_BYTES;
use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// Room for the largest value of any node in base64, and for the other fields of its record.
pub(super) const MAX_RECORD_BYTES: usize = MAX_VALUE_BYTES / 3 * 4 + (1 << 20);

/// Length of the longest escape sequence after its backslash, as in `\u0000`.
const ESCAPE_BYTES: u8 = 5;

/// Place of the parser in the input.
#[derive(Default)]
pub(super) struct Position {
    line_ends: Cell<u64>,
    /// Number of line ends before the present record.
    record_start: Cell<u64>,
    /// Size of the present record. An escape sequence counts as one byte, so that every export fits.
    record_bytes: Cell<usize>,
}

impl Position {
    /// Begins to measure another record, and returns its line.
    pub(super) fn begin_record(&self) -> u64 {
        self.record_bytes.set(0);
        self.record_start.set(self.line_ends.get());
        self.line_ends.get() + 1
    }

    /// Returns the line of the present record if that is too large.
    pub(super) fn oversized_record(&self) -> Option<u64> {
        (self.record_bytes.get() > MAX_RECORD_BYTES).then(|| self.record_start.get() + 1)
    }
}

/// Reader that follows the parser, which reads single bytes. It fails inside a record that is too large.
pub(super) struct Measured<'a, R> {
    input: R,
    position: &'a Position,
    /// Number of bytes that the present escape sequence can still have.
    escape_bytes: u8,
}

impl<R> Measured<'_, R> {
    pub(super) fn new(input: R, position: &Position) -> Measured<'_, R> {
        Measured {
            input,
            position,
            escape_bytes: 0,
        }
    }
}

impl<R: Read> Read for Measured<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        let Position {
            line_ends,
            record_bytes,
            ..
        } = self.position;
        for &byte in &buffer[..length] {
            line_ends.set(line_ends.get() + u64::from(byte == b'\n'));
            record_bytes.set(record_bytes.get() + usize::from(self.escape_bytes == 0));
            self.escape_bytes = match (self.escape_bytes, byte) {
                (0, b'\\') => ESCAPE_BYTES,
                (ESCAPE_BYTES, b'u') | (1..ESCAPE_BYTES, _) => self.escape_bytes - 1,
                _ => 0,
            };
        }
        match self.position.oversized_record() {
            Some(_) => Err(io::ErrorKind::FileTooLarge.into()),
            None => Ok(length),
        }
    }
}

/// The value of a field, without the content of arrays and objects, whose tree would take twenty times their size.
/// An object keeps only the fields that the start line and the end line of an export need.
pub(super) struct Shallow(pub(super) Value);

impl<'de> Deserialize<'de> for Shallow {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Shallow, D::Error> {
        json.deserialize_any(ShallowVisitor).map(Shallow)
    }
}

struct ShallowVisitor;

impl<'de> Visitor<'de> for ShallowVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, array: A) -> Result<Value, A::Error> {
        IgnoredAny.visit_seq(array).map(|_| Value::Array(Vec::new()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut kept = Map::new();
        while let Some((name, Shallow(value))) = map.next_entry::<String, _>()? {
            if matches!(&*name, "keys" | "prefix" | "prefix_base64") {
                kept.insert(name, value);
            }
        }
        Ok(kept.into())
    }
}
