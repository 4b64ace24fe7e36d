//! Bytes and numbers in messages and listings.

use std::fmt::{self, Display, Formatter, Write};

use raftkv_protocol::is_control;

/// Formats a number with its noun, such as `1 key` or `2 keys`.
#[must_use]
pub fn counted<N: Copy + Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    format!("{count} {noun}{}", if count == N::from(1) { "" } else { "s" })
}

/// Formats bytes as text without tabs and newlines: `\t`, `\n`, `\r`, `\\`, and `\xNN` for other control
/// characters and for bytes that are not UTF-8. Different bytes give different text.
#[must_use]
pub fn escaped(bytes: &[u8]) -> impl Display {
    Escaped(bytes)
}

struct Escaped<'a>(&'a [u8]);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for chunk in self.0.utf8_chunks() {
            for character in chunk.valid().chars() {
                match character {
                    '\t' => f.write_str("\\t")?,
                    '\n' => f.write_str("\\n")?,
                    '\r' => f.write_str("\\r")?,
                    '\\' => f.write_str("\\\\")?,
                    // Control characters outside ASCII have several bytes.
                    character if is_control(character) => {
                        let mut bytes = [0; 4];
                        write_hex(f, character.encode_utf8(&mut bytes).as_bytes())?;
                    }
                    character => f.write_char(character)?,
                }
            }
            write_hex(f, chunk.invalid())?;
        }
        Ok(())
    }
}

fn write_hex(f: &mut Formatter<'_>, bytes: &[u8]) -> fmt::Result {
    bytes.iter().try_for_each(|byte| write!(f, "\\x{byte:02x}"))
}
