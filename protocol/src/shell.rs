//! Names and paths in the commands that a program suggests. Whatever they contain, a shell takes them as text.

use std::ffi::OsStr;

/// Returns whether the character controls a terminal, separates lines, or changes the direction of later text.
#[must_use]
pub fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Quotes a word for a shell, if it needs that. The result is printable, and has one line.
#[must_use]
pub fn shell_word(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref();
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "_-./:,@".contains(character);
    match word.to_str() {
        Some(text) if !text.is_empty() && text.chars().all(is_plain) => text.to_owned(),
        // Shells disagree about a backslash between single quotes.
        Some(text) if !text.contains(is_control) && !text.contains('\\') => {
            format!("'{}'", text.replace('\'', r"'\''"))
        }
        Some(_) | None => format!("$'{}'", word.as_encoded_bytes().escape_ascii()),
    }
}

/// Quotes the last argument of a command, and keeps the program from taking it for a flag.
#[must_use]
pub fn shell_operand(name: &str) -> String {
    let separator = if name.starts_with('-') { "-- " } else { "" };
    format!("{separator}{}", shell_word(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_that_need_quotes_get_them() {
        for (name, expected) in [
            ("node-1.example.com:7001", "node-1.example.com:7001"),
            ("", "''"),
            ("[::1]:7001", "'[::1]:7001'"),
            ("b;touch x $(id)", "'b;touch x $(id)'"),
            ("it's", r"'it'\''s'"),
            ("a\\'\n\u{202e}", r"$'a\\\'\n\xe2\x80\xae'"),
            ("--force now", "-- '--force now'"),
        ] {
            assert_eq!(shell_operand(name), expected);
        }
    }
}
