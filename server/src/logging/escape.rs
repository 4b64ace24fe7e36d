//! Keeps text from clients from ending a log line or controlling a terminal, whichever line it is part of.

use std::fmt::{self, Write};

use raftkv_protocol::is_control;
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Maximum length of an [`excerpt`], in bytes of the original.
const EXCERPT_BYTES: usize = 512;

/// A key or name as the value of a field: its beginning, with `\xNN` for bytes that are not UTF-8. Both formats put
/// the value in quotes if it is passed as a string, without `%`.
pub(crate) fn excerpt(bytes: impl AsRef<[u8]>) -> String {
    let (bytes, mut text) = (bytes.as_ref(), String::new());
    for chunk in bytes[..bytes.len().min(EXCERPT_BYTES)].utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    if bytes.len() > EXCERPT_BYTES {
        text.push_str("...");
    }
    text
}

/// Escapes the control characters of a message, and indents its further lines, so that none passes for a log line.
pub(super) fn indented(message: &str) -> String {
    let escaped = |line| {
        let mut out = Escaping {
            out: String::new(),
            is_json: false,
        };
        out.write_str(line).expect("a string grows");
        out.out
    };
    Vec::from_iter(message.lines().map(escaped)).join("\n  ")
}

/// Escapes the control characters in the fields of a text line, or in a whole JSON line.
pub(super) struct Escaped<F>(pub(super) F);

impl<'writer, F: for<'any> FormatFields<'any>> FormatFields<'writer> for Escaped<F> {
    fn format_fields<R: RecordFields>(&self, out: Writer<'writer>, fields: R) -> fmt::Result {
        let mut out = Escaping { out, is_json: false };
        self.0.format_fields(Writer::new(&mut out), fields)
    }
}

impl<S, N, F> FormatEvent<S, N> for Escaped<F>
where
    S: Subscriber + for<'any> LookupSpan<'any>,
    N: for<'any> FormatFields<'any> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut out = Escaping { out, is_json: true };
        self.0.format_event(context, Writer::new(&mut out), event)
    }
}

struct Escaping<W> {
    out: W,
    is_json: bool,
}

impl<W: Write> Write for Escaping<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|character| match character {
            // JSON has escaped those in its strings, so this one ends the line.
            '\n' if self.is_json => self.out.write_char(character),
            _ if !is_control(character) => self.out.write_char(character),
            _ if self.is_json => write!(self.out, "\\u{:04x}", u32::from(character)),
            _ => write!(self.out, "{}", character.escape_default()),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek};
    use std::sync::Arc;

    use super::*;

    const HOSTILE: &str = "a\nINFO forged\r\x1b[2J\x7f\u{9b}\u{2028}\u{202e}ü";

    fn logged(is_json: bool) -> String {
        let file = Arc::new(tempfile::tempfile().unwrap());
        let lines = tracing_subscriber::fmt()
            .with_writer(file.clone())
            .with_ansi(false);
        let log = || tracing::info!(quoted = HOSTILE, plain = %HOSTILE, "{HOSTILE}");
        match is_json {
            true => tracing::subscriber::with_default(lines.json().map_event_format(Escaped).finish(), log),
            false => tracing::subscriber::with_default(lines.map_fmt_fields(Escaped).finish(), log),
        }
        let mut text = String::new();
        (&*file).rewind().unwrap();
        (&*file).read_to_string(&mut text).unwrap();
        text
    }

    #[test]
    fn a_line_has_no_control_character_before_its_end() {
        for text in [logged(false), logged(true)] {
            assert_eq!(text.find(is_control), Some(text.len() - 1), "{text:?}");
            assert_eq!(text.matches("a\\nINFO forged\\r").count(), 3, "{text}");
            assert_eq!(text.matches('ü').count(), 3, "{text}");
        }
        let line: serde_json::Value = serde_json::from_str(&logged(true)).unwrap();
        assert_eq!(line["fields"]["plain"], HOSTILE);
    }

    #[test]
    fn a_message_of_several_lines_forges_none() {
        assert_eq!(indented("a\nINFO forged\x1b[2J"), "a\n  INFO forged\\u{1b}[2J");
    }

    #[test]
    fn an_excerpt_is_short_text() {
        assert_eq!(excerpt(b"\xc3\xbc/\xff"), "ü/\\xff");
        assert_eq!(excerpt([b'k'; 512]), "k".repeat(512));
        assert_eq!(excerpt([b'k'; 513]), "k".repeat(512) + "...");
    }
}
