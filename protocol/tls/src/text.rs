//! The text files that users give to the programs, as editors and shells save them. A file is UTF-8, unless a byte-order mark
//! says that it is UTF-16. Keys and values are bytes, and do not pass through here.

use std::borrow::Cow;
use std::io::{self, Read};

use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;
use thiserror::Error;

/// Reason why bytes are not read as text. No message repeats them, because they may be a secret.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum TextError {
    /// The text is in UTF-16, and does not say so.
    #[error("it looks like UTF-16 text without a byte-order mark: save it as UTF-8")]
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

/// Follows the byte-order mark of a stream, and removes it. Bytes without a mark pass unchanged.
pub fn reader(input: impl Read) -> impl Read {
    let mut builder = DecodeReaderBytesBuilder::new();
    builder.utf8_passthru(true).strip_bom(true).build(input)
}

/// Like [`reader`], for a whole file in a format that allows any byte in values or comments.
///
/// # Errors
/// If `bytes` begin like UTF-16 text without a mark.
pub fn follow_mark(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    match (Encoding::for_bom(bytes), bytes) {
        (Some(_), _) => {
            let mut text = Vec::new();
            reader(bytes).read_to_end(&mut text).expect("memory can be read");
            Ok(text.into())
        }
        // No format begins like this, so the pattern only names the cause.
        (None, [0, 1..=255, 0, 1..=255, ..] | [1..=255, 0, 1..=255, 0, ..]) => Err(TextError::Utf16),
        (None, _) => Ok(bytes.into()),
    }
}

/// Returns the text of a file.
///
/// # Errors
/// If it is neither UTF-8, nor UTF-16 with a mark.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    String::from_utf8(follow_mark(bytes)?.into_owned()).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        TextError::NotUtf8 { line }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_followed() {
        for (bytes, text) in [
            (&b"put a 1"[..], "put a 1"),
            (b"\xef\xbb\xbf{}", "{}"),
            (b"\xef\xbb\xbf", ""),
            (b"\xff\xfe\xfc\0\r\0\n\0", "\u{fc}\r\n"),
            (b"\xfe\xff\0\xfc\0\n", "\u{fc}\n"),
            // A file of `kvctl backup`.
            (b" \0\0\0raftkv", " \0\0\0raftkv"),
            (b"", ""),
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
        }
    }

    #[test]
    fn another_encoding_is_named_with_its_line() {
        for bytes in [b"{\0}\0", b"\0{\0}"] {
            assert_eq!(decode(bytes), Err(TextError::Utf16));
        }
        let latin_1 = b"ops admin\nm\xfcller read *\n";
        assert_eq!(decode(latin_1), Err(TextError::NotUtf8 { line: 2 }));
        let marked = [b"\xef\xbb\xbf", &latin_1[..]].concat();
        assert_eq!(follow_mark(&marked).as_deref(), Ok(&latin_1[..]));
    }
}
