//! Escaping of bytes, so that they fit on one line and stay distinguishable. Listings print keys and values
//! this way, and `txn` reads it between quotes.

use std::fmt::Write;

pub(crate) use raftkv_cli::escaped;
use raftkv_protocol::is_control;
use serde_json::Value;

/// Formats bytes like [`escaped`], between double quotes.
pub(crate) fn in_quotes(bytes: &[u8]) -> String {
    format!("\"{}\"", escaped(bytes).to_string().replace('"', "\\\""))
}

/// Formats bytes for a terminal: like [`escaped`], but line ends, tabs and backslashes stay unchanged.
pub(crate) fn for_terminal(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for part in bytes.split_inclusive(|byte| b"\n\t\\".contains(byte)) {
        let kept = ["\r\n", "\n", "\t", "\\"]
            .into_iter()
            .find(|end| part.ends_with(end.as_bytes()));
        let kept = kept.unwrap_or_default();
        write!(text, "{}{kept}", escaped(&part[..part.len() - kept.len()])).expect("a string grows");
    }
    text
}

/// Formats JSON on one line, with `\uXXXX` also for the control characters that JSON allows in strings.
pub(crate) fn json_text(value: &Value) -> String {
    let plain = value.to_string();
    if plain.is_ascii() && !plain.contains('\x7f') {
        return plain;
    }
    let mut text = String::with_capacity(plain.len());
    for character in plain.chars() {
        match is_control(character) {
            true => write!(text, "\\u{:04x}", u32::from(character)).expect("a string grows"),
            false => text.push(character),
        }
    }
    text
}

/// Position of an invalid escape sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InvalidEscape {
    /// Number of characters before the escape sequence.
    pub(crate) at: usize,
}

/// Parses the output of [`escaped`], and also `\"` and `\0`.
pub(crate) fn unescaped(text: &str) -> Result<Vec<u8>, InvalidEscape> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut characters = text.chars().enumerate();
    while let Some((at, character)) = characters.next() {
        if character != '\\' {
            bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            continue;
        }
        let mut next = || characters.next().map(|(_, character)| character);
        let byte = match next() {
            Some('t') => Some(b'\t'),
            Some('n') => Some(b'\n'),
            Some('r') => Some(b'\r'),
            Some('0') => Some(0),
            Some('\\') => Some(b'\\'),
            Some('"') => Some(b'"'),
            Some('x') => {
                let mut digit = || next().and_then(|digit| digit.to_digit(16));
                let (high, low) = (digit(), digit());
                high.zip(low)
                    .and_then(|(high, low)| u8::try_from(high * 16 + low).ok())
            }
            Some(_) | None => None,
        };
        bytes.push(byte.ok_or(InvalidEscape { at })?);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_every_kind_are_read_back_as_they_were() {
        let cases: [(&[u8], &str); 5] = [
            (b"plain \xc3\xbc", "plain \u{fc}"),
            (b"a\tb\nc\rd", "a\\tb\\nc\\rd"),
            (b"\\t", "\\\\t"),
            (b"\xff\0\x7f", "\\xff\\x00\\x7f"),
            ("\u{85}".as_bytes(), "\\xc2\\x85"),
        ];
        for (bytes, text) in cases {
            assert_eq!(escaped(bytes).to_string(), text);
            assert_eq!(unescaped(text).as_deref(), Ok(bytes));
        }
        let all: Vec<u8> = (0..=255).collect();
        let text = escaped(&all).to_string();
        assert_eq!(unescaped(&text), Ok(all));
    }

    #[test]
    fn what_is_no_escape_is_refused_with_its_place() {
        for text in ["ab\\q", "ab\\", "ab\\x1", "ab\\xg0"] {
            assert_eq!(unescaped(text), Err(InvalidEscape { at: 2 }), "{text}");
        }
        assert_eq!(unescaped("\\\"\\0").as_deref(), Ok(&b"\"\0"[..]));
    }
}
