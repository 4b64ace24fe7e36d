//! The answer to a single HTTP/1 request that was written by hand.

use std::io;

/// Maximum number of header fields.
const MAX_FIELDS: usize = 128;

/// An answer whose head is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpAnswer<'a> {
    /// The status code.
    pub status: u16,
    /// The phrase after the status code.
    pub reason: &'a str,
    /// All bytes after the head. Chunks are not decoded.
    pub body: &'a [u8],
}

impl HttpAnswer<'_> {
    /// Parses the bytes that have arrived so far; `None` if the head needs more.
    ///
    /// # Errors
    /// If they are not HTTP/1.
    pub fn parse(received: &[u8]) -> io::Result<Option<HttpAnswer<'_>>> {
        let mut fields = [httparse::EMPTY_HEADER; MAX_FIELDS];
        let mut head = httparse::Response::new(&mut fields);
        match head.parse(received) {
            Ok(httparse::Status::Complete(length)) => Ok(Some(HttpAnswer {
                status: head.code.unwrap_or_default(),
                reason: head.reason.unwrap_or_default(),
                body: &received[length..],
            })),
            Ok(httparse::Status::Partial) => Ok(None),
            Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_returned_as_soon_as_its_head_is_complete() {
        let received = b"HTTP/1.0 502 Bad Gateway\r\nServer: proxy\r\n\r\n<html>";
        let answer = HttpAnswer::parse(received).unwrap().unwrap();
        assert_eq!(
            (answer.status, answer.reason, answer.body),
            (502, "Bad Gateway", &b"<html>"[..])
        );
        for end in 0..received.len() - answer.body.len() {
            assert_eq!(HttpAnswer::parse(&received[..end]).unwrap(), None);
        }
        assert!(HttpAnswer::parse(b"\x15\x03\x03").is_err());
    }
}
