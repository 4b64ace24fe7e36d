//! Requests in the body of a gateway call: JSON objects, one after another.

use bytes::{Buf, Bytes, BytesMut};

use crate::{Code, Status};

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Finds the ends of JSON objects in a body that arrives in pieces. It visits each byte once, and leaves the
/// syntax to the parser.
#[derive(Debug)]
pub struct Documents {
    received: BytesMut,
    max_bytes: usize,
    /// Number of visited bytes of the first object, and the state after them.
    visited: usize,
    depth: usize,
    place: Place,
}

#[derive(Clone, Copy, Debug)]
enum Place {
    Structure,
    Text,
    Escape,
}

impl Documents {
    /// Creates a decoder for objects of up to `max_bytes`.
    #[must_use]
    pub fn new(max_bytes: usize) -> Documents {
        Documents {
            received: BytesMut::new(),
            max_bytes,
            visited: 0,
            depth: 0,
            place: Place::Structure,
        }
    }

    /// Adds received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
    }

    /// Number of received bytes that were not taken yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.received.len()
    }

    /// Returns whether all received bytes were taken.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.received.is_empty()
    }

    /// Takes the next object; `None`: it is not complete yet.
    ///
    /// # Errors
    /// If the next value is no object, or is too large.
    pub fn pop(&mut self) -> Result<Option<Bytes>, Status> {
        if self.visited == 0 && !self.skip_to_object()? {
            return Ok(None);
        }
        let end = self.received.len().min(self.max_bytes);
        for &byte in &self.received[self.visited..end] {
            self.visited += 1;
            match (self.place, byte) {
                (Place::Structure, b'{') => self.depth += 1,
                (Place::Structure, b'}') if self.depth == 1 => return Ok(Some(self.take_visited())),
                (Place::Structure, b'}') => self.depth -= 1,
                (Place::Structure, b'"') | (Place::Escape, _) => self.place = Place::Text,
                (Place::Text, b'"') => self.place = Place::Structure,
                (Place::Text, b'\\') => self.place = Place::Escape,
                (Place::Structure | Place::Text, _) => {}
            }
        }
        if self.visited < self.max_bytes {
            return Ok(None);
        }
        let message = format!(
            "etcdserver: request is too large: the limit is {} bytes of JSON; see --max-request-bytes",
            self.max_bytes
        );
        Err(Status::new(Code::InvalidArgument, message))
    }

    /// Drops what may stand between objects. Returns whether one begins.
    fn skip_to_object(&mut self) -> Result<bool, Status> {
        let mut rest = self.received.trim_ascii_start();
        while let Some(after) = rest.strip_prefix(BYTE_ORDER_MARK) {
            rest = after.trim_ascii_start();
        }
        let skipped = self.received.len() - rest.len();
        self.received.advance(skipped);
        match &self.received[..] {
            [b'{', ..] => Ok(true),
            [] => {
                self.received = BytesMut::new();
                Ok(false)
            }
            rest if BYTE_ORDER_MARK.starts_with(rest) => Ok(false),
            _ => Err(Status::fixed(
                Code::InvalidArgument,
                "raftkv: invalid JSON: each request of a stream must be an object",
            )),
        }
    }

    fn take_visited(&mut self) -> Bytes {
        let object = self.received.split_to(self.visited).freeze();
        (self.visited, self.depth) = (0, 0);
        if self.received.len() < object.len() {
            // An idle stream must not keep the buffer of a large request.
            self.received = BytesMut::from(&self.received[..]);
        }
        object
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_arrive_in_pieces_of_any_size() {
        let objects = [r#"{"a":{"b":[{}]}}"#, "{}", r#"{"}":"\"}\\"}"#];
        let body = format!("\u{feff} {}{}\r\n{}\n", objects[0], objects[1], objects[2]);
        for size in 1..=body.len() {
            let (mut documents, mut found) = (Documents::new(objects[0].len()), Vec::new());
            for piece in body.as_bytes().chunks(size) {
                documents.push(piece);
                found.extend(std::iter::from_fn(|| documents.pop().unwrap()));
            }
            assert_eq!(found, objects);
            assert!(documents.is_empty());
        }
    }

    #[test]
    fn other_values_and_large_objects_are_refused() {
        for (text, reason) in [
            ("[{}]", "an object"),
            ("}", "an object"),
            (r#"{"a":1}"#, "6 bytes"),
        ] {
            let mut documents = Documents::new(6);
            documents.push(text.as_bytes());
            assert!(documents.pop().unwrap_err().message.contains(reason), "{text}");
        }
    }

    #[test]
    fn byte_order_marks_are_skipped_whatever_the_pieces_are() {
        let body = " \u{feff}\u{feff} {}".as_bytes();
        for size in 1..=body.len() {
            let (mut documents, mut objects) = (Documents::new(100), Vec::new());
            for piece in body.chunks(size) {
                documents.push(piece);
                objects.extend(documents.pop().unwrap());
            }
            assert_eq!(objects, ["{}"], "pieces of {size} bytes");
        }
    }
}
