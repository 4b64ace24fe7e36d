//! Values and their differences as text.

use std::time::Duration;

use raftkv_client::Record;
use serde::de::IgnoredAny;
use similar::TextDiff;

use crate::output::escape::escaped;

/// Number of unchanged lines that are shown around a change.
const CONTEXT_LINES: usize = 3;

/// Time limit for the search for the shortest difference of two values. After it, a longer one is printed.
const DIFF_TIME: Duration = Duration::from_secs(1);

/// Number of bytes of a binary value that a difference shows.
const BINARY_BYTES: usize = 64;

/// Deepest level of JSON that is indented further.
const MAX_INDENT: usize = 16;

/// The escaped lines of a value. A final newline is followed by an empty line, so that it can differ too.
fn lines(value: Option<&[u8]>) -> Vec<String> {
    let lines = value
        .into_iter()
        .flat_map(|value| value.split(|byte| *byte == b'\n'));
    lines.map(|line| escaped(line).to_string()).collect()
}

/// Formats a whole value, indented.
pub(crate) fn whole(record: Option<&Record>) -> String {
    lines(record.map(|record| &record.value[..]))
        .iter()
        .flat_map(|line| ["    ", line, "\n"])
        .collect()
}

/// Formats the difference between two values, in the form that suits their content.
pub(crate) fn difference(old: Option<&Record>, new: Option<&Record>) -> String {
    let [old, new] = [old, new].map(|record| record.map(|record| &record.value[..]));
    difference_of_bytes(old, new)
}

/// Like [`difference`], for values without a record.
pub(crate) fn difference_of_bytes(old: Option<&[u8]>, new: Option<&[u8]>) -> String {
    if old == new {
        return String::new();
    }
    if old.into_iter().chain(new).any(is_long_binary) {
        return binary_difference(old, new);
    }
    match (old.and_then(by_field), new.and_then(by_field)) {
        // Indentation would hide a change of white space only.
        (Some(old), Some(new)) if old != new => line_difference(Some(&old), Some(&new)),
        _ => line_difference(old, new),
    }
}

/// Formats the lines in which two values differ, with some lines around them.
fn line_difference(old: Option<&[u8]>, new: Option<&[u8]>) -> String {
    let (old, new) = (lines(old), lines(new));
    let [old, new] = [&old, &new].map(|lines| lines.iter().map(String::as_str).collect::<Vec<_>>());
    let diff = TextDiff::configure().timeout(DIFF_TIME).diff_slices(&old, &new);
    let mut text = String::new();
    for group in diff.grouped_ops(CONTEXT_LINES) {
        let skipped = group.first().map_or(0, |first| first.new_range().start);
        if skipped > 0 {
            text += &format!("  @ line {}\n", skipped + 1);
        }
        for line in group.iter().flat_map(|op| diff.iter_changes(op)) {
            text += &format!("  {} {}\n", line.tag(), line.value());
        }
    }
    text
}

fn is_long_binary(value: &[u8]) -> bool {
    value.len() > BINARY_BYTES && (value.contains(&0) || str::from_utf8(value).is_err())
}

/// Formats the sizes of two values, and some bytes from their first difference on.
fn binary_difference(old: Option<&[u8]>, new: Option<&[u8]>) -> String {
    let pairs = old.unwrap_or_default().iter().zip(new.unwrap_or_default());
    let same = pairs.take_while(|(old, new)| old == new).count();
    let mut text = format!("  @ binary, from byte {}\n", same + 1);
    for (sign, value) in [('-', old), ('+', new)] {
        let Some(value) = value else { continue };
        let end = value.len().min(same + BINARY_BYTES);
        let more = if end < value.len() { "..." } else { "" };
        text += &format!(
            "  {sign} {}{more} ({} bytes in all)\n",
            escaped(&value[same..end]),
            value.len()
        );
    }
    text
}

/// A JSON document of one line, with a line for each field. Numbers and the order of fields stay as they are.
fn by_field(value: &[u8]) -> Option<Vec<u8>> {
    let value = value.trim_ascii();
    if !matches!(value, [b'{' | b'[', ..]) || value.contains(&b'\n') {
        return None;
    }
    serde_json::from_slice::<IgnoredAny>(value).ok()?;
    let (mut text, mut depth, mut is_in_string) = (Vec::new(), 0, false);
    let mut bytes = value.iter().copied();
    while let Some(byte) = bytes.next() {
        if !is_in_string {
            if byte.is_ascii_whitespace() {
                continue;
            }
            let (has_opened, closes) = (
                matches!(text.last(), Some(b'{' | b'[')),
                matches!(byte, b'}' | b']'),
            );
            depth = depth + usize::from(has_opened) - usize::from(closes);
            if has_opened != closes || text.ends_with(b",") {
                text.push(b'\n');
                text.extend(b"  ".repeat(depth.min(MAX_INDENT)));
            }
        }
        text.push(byte);
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => text.extend(bytes.next()),
            b':' if !is_in_string => text.push(b' '),
            _ => {}
        }
    }
    Some(text)
}
