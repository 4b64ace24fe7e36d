//! The refusal of a read outside of a mirror's range.

use raftkv_protocol::KeySpan;

use crate::error::Error;

/// A mirror was asked for a key outside of its range, so it cannot tell whether that key exists.
///
/// `?` converts it to an [`Error::Rejected`] or to a [`ValueError`](crate::ValueError).
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("the key \"{key}\" is outside of the mirror's range: {advice}")]
pub struct OutOfRange {
    key: String,
    advice: String,
}

impl From<OutOfRange> for Error {
    fn from(error: OutOfRange) -> Error {
        Error::bad_request(error.to_string())
    }
}

pub(super) fn check(span: &KeySpan, key: &[u8]) -> Result<(), OutOfRange> {
    if span.contains(key) {
        return Ok(());
    }
    let (from, key) = (span.from.escape_ascii(), key.escape_ascii().to_string());
    let advice = match *span == KeySpan::prefix(&span.from) {
        true => format!("pass the full key, such as \"{from}{key}\""),
        false => format!("pass a full key of the range that begins at \"{from}\""),
    };
    Err(OutOfRange { key, advice })
}
