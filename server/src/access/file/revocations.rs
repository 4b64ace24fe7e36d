//! The revocations in an invalid access file.
//!
//! Suppose that an edit deletes a token, and mistypes another line. The file cannot be loaded, but the token must not
//! stay valid. So the lines of the last valid file apply only as far as the invalid one still has them. An invalid
//! file never grants anything new.

use std::time::{Duration, Instant};

use raftkv_tls::access_file::{AccessList, common_lines};

use super::{Access, compile};

/// Time for which a file can be invalid without any effect, so that one that is still being written locks nobody out.
const GRACE: Duration = Duration::from_secs(5);

/// The last valid content of the file, and what has replaced it.
#[derive(Debug)]
pub(super) struct Revocations {
    valid: String,
    invalid_since: Option<Instant>,
    /// The invalid content, until its revocations are taken.
    pending: Option<String>,
}

impl Revocations {
    pub(super) fn after(valid: &[u8]) -> Revocations {
        Revocations {
            valid: String::from_utf8_lossy(valid).into(),
            invalid_since: None,
            pending: None,
        }
    }

    /// Notes content that cannot be loaded. A missing file counts as an empty one, which revokes nothing.
    pub(super) fn note_invalid(&mut self, content: &[u8], now: Instant) {
        let is_empty = content.trim_ascii().is_empty();
        self.invalid_since = (!is_empty).then(|| self.invalid_since.unwrap_or(now));
        self.pending = Some(String::from_utf8_lossy(content).into());
    }

    /// Returns the remaining lines and their permissions after the [`GRACE`], once for each invalid content.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<(String, Access)> {
        self.invalid_since.filter(|since| *since + GRACE <= now)?;
        let remaining = common_lines(&self.valid, &self.pending.take()?);
        // Lines of a valid file are refused only if they grant nothing.
        let mut access = AccessList::parse(remaining.as_bytes())
            .and_then(compile)
            .unwrap_or_default();
        let former = Access::parse(self.valid.as_bytes()).unwrap_or_default();
        let holders = former.tokens.values().map(|holder| &holder.name);
        let names = former.by_name.keys().chain(holders);
        let limited = names.filter(|name| !former.of(Some(name)).is_administrator());
        access.formerly_limited = limited.cloned().collect();
        Some((remaining, access))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &[u8] = b"ops admin\nalice read a/ # note\nbob read b/\n* read public/\n";

    /// The remaining lines at each of these seconds, at which the file may get a new content.
    fn remaining<const N: usize>(steps: [(u64, Option<&str>); N]) -> [Option<String>; N] {
        let (mut revocations, start) = (Revocations::after(VALID), Instant::now());
        steps.map(|(second, content)| {
            let now = start + Duration::from_secs(second);
            if let Some(content) = content {
                revocations.note_invalid(content.as_bytes(), now);
            }
            revocations.take_due(now).map(|(lines, _)| lines)
        })
    }

    #[test]
    fn deleted_lines_end_five_seconds_after_the_first_invalid_content() {
        let edited = "  alice\tread a/\r\ncarol admin\r\n# bob read b/\r\nops admn\r\n";
        let steps = [
            (0, Some("typo\n")),
            (4, Some(edited)),
            (5, None),
            (6, None),
            (7, Some("ops admin\ntypo\n")),
        ];
        let expected = [
            None,
            None,
            Some("alice read a/ # note\n"),
            None,
            Some("ops admin\n"),
        ];
        assert_eq!(remaining(steps), expected.map(|lines| lines.map(str::to_owned)));
    }

    #[test]
    fn an_empty_file_revokes_nothing() {
        let steps = [
            (0, Some("typo\n")),
            (1, Some(" \n")),
            (60, None),
            (61, Some("typo\n")),
        ];
        assert_eq!(remaining(steps), [None, None, None, None]);
    }

    #[test]
    fn a_mistyped_line_leaves_its_name_without_rights_and_listed() {
        let (mut revocations, start) = (Revocations::after(VALID), Instant::now());
        revocations.note_invalid(b"alice raed a/\n", start);
        let (_, access) = revocations.take_due(start + GRACE).expect("due");
        for name in [Some("alice"), Some("ops"), None] {
            assert!(access.of(name).is_empty(), "{name:?}");
        }
        assert!(access.lists(Some("alice")) && !access.lists(Some("ops")));
    }
}
