//! The text files that users give to the programs, as editors and shells save them. Keys and values are bytes, and do
//! not pass through here.

use std::io;

use encoding_rs::{Encoding, UTF_8};
use thiserror::Error;

/// Reason why bytes are not read as text. No message repeats them, because they may be a secret.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum TextError {
    /// The text is in UTF-16.
    #[error("it is UTF-16 text, which PowerShell writes with `>`: save it as UTF-8")]
    Utf16,
    /// The text is in another encoding, or the file is binary.
    #[error("it is not UTF-8 text: save it as UTF-8")]
    NotUtf8 {
        /// The number of the first invalid line.
        line: usize,
    },
}

impl TextError {
    /// The number of the first line that cannot be read.
    #[must_use]
    pub fn line(self) -> usize {
        match self {
            TextError::Utf16 => 1,
            TextError::NotUtf8 { line } => line,
        }
    }
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Returns the text of a file, without its byte-order mark.
///
/// # Errors
/// If it is not UTF-8.
pub fn decode(bytes: &[u8]) -> Result<&str, TextError> {
    let bytes = without_mark(bytes)?;
    str::from_utf8(bytes).map_err(|error| TextError::NotUtf8 {
        line: bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count(),
    })
}

/// The first step of [`decode`], for the first four bytes of a stream, and for formats that allow any byte in values or
/// comments.
///
/// # Errors
/// If `bytes` begin like UTF-16 text.
pub fn without_mark(bytes: &[u8]) -> Result<&[u8], TextError> {
    match (Encoding::for_bom(bytes), bytes) {
        (Some((encoding, length)), _) if encoding == UTF_8 => Ok(&bytes[length..]),
        // No format begins like this, so the pattern only names the cause.
        (Some(_), _) | (None, [0, 1..=255, 0, 1..=255, ..] | [1..=255, 0, 1..=255, 0, ..]) => {
            Err(TextError::Utf16)
        }
        (None, _) => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_skipped() {
        for (bytes, text) in [
            (&b"put a 1"[..], "put a 1"),
            (b"\xef\xbb\xbf{}", "{}"),
            (b"\xef\xbb\xbf", ""),
            // A file of `kvctl backup`.
            (b" \0\0\0raftkv", " \0\0\0raftkv"),
            (b"", ""),
        ] {
            assert_eq!(decode(bytes), Ok(text));
        }
    }

    #[test]
    fn another_encoding_is_named_with_its_line() {
        for bytes in [&b"\xff\xfe{\0"[..], b"\xfe\xff\0{", b"{\0}\0", b"\0{\0}"] {
            assert_eq!(decode(bytes), Err(TextError::Utf16));
        }
        let latin_1 = b"ops admin\nm\xfcller read *\n";
        assert_eq!(decode(latin_1), Err(TextError::NotUtf8 { line: 2 }));
        assert_eq!(without_mark(latin_1), Ok(&latin_1[..]));
    }
}
