//! Problems of the access file that do not stop a node: doubtful lines and a failed reload.
//!
//! Every client can read the status, so the descriptions contain line numbers, but no content of the file.

use std::collections::BTreeSet;

use super::AccessError;
use super::file::words;

/// Maximum number of doubtful lines that are described.
const DESCRIBED_LINES: usize = 10;

/// Current problems of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Problems {
    /// Reason why the last change of the file is not in force.
    pub(crate) reload_failure: Option<String>,
    /// Number of lines in force that probably do not have the intended meaning.
    pub(crate) doubtful_lines: usize,
    descriptions: Vec<String>,
}

impl Problems {
    /// Finds the doubtful lines of a valid file.
    pub(super) fn of(text: &str) -> Problems {
        let lines = text.trim_start_matches('\u{feff}').lines();
        let with_permissions = lines.clone().filter(|line| words(line).nth(1) != Some("token"));
        let names = with_permissions.filter_map(|line| words(line).next()).collect();
        let doubts = (1..)
            .zip(lines)
            .filter_map(|(number, line)| Some((number, doubt(line, &names)?)));
        let describe = |(number, doubt): (usize, &str)| format!("line {number} of the access file {doubt}");
        Problems {
            reload_failure: None,
            doubtful_lines: doubts.clone().count(),
            descriptions: doubts.take(DESCRIBED_LINES).map(describe).collect(),
        }
    }

    pub(super) fn note_failure(&mut self, error: &AccessError) {
        let cause = match error {
            AccessError::Read { source, .. } => format!("the access file can not be read ({source})"),
            AccessError::Line { line, .. } => format!("line {line} of the access file is invalid"),
        };
        self.reload_failure = Some(format!(
            "{cause}, so the previous permissions and tokens remain in force, and the next start fails: see \
             the log of the node"
        ));
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.reload_failure
            .iter()
            .chain(&self.descriptions)
            .cloned()
            .collect()
    }
}

/// Describes the probable mistake in a line. `names` are those that have permissions.
fn doubt(line: &str, names: &BTreeSet<&str>) -> Option<&'static str> {
    if line.trim().contains('\r') {
        return Some("contains a CR, which does not end a line: save the file with LF or CRLF");
    }
    let mut words = words(line);
    let (name, rights) = (words.next()?, words.next()?);
    if rights == "token" {
        let is_useless = !names.contains(name) && !names.contains("*");
        return is_useless
            .then_some("has a token for a name without permissions: add them, or delete the line");
    }
    if name != "*" && name.contains('*') {
        return Some("has a * in a name, which is no pattern: write a line for each name, or %2A for a *");
    }
    punctuation(name).or_else(|| words.find_map(|prefix| permission(prefix).or_else(|| punctuation(prefix))))
}

fn permission(prefix: &str) -> Option<&'static str> {
    matches!(
        prefix.trim_matches(','),
        "read" | "write" | "read,write" | "admin"
    )
    .then_some(
        "has a permission in the place of a prefix: write read,write without a space, or percent-encode a \
         letter of the prefix",
    )
}

fn punctuation(word: &str) -> Option<&'static str> {
    const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];
    if word.starts_with(QUOTES) || word.ends_with(QUOTES) {
        Some("has quotes that count as a part of a name or prefix: remove them, or percent-encode them")
    } else if word.contains(',') {
        Some(
            "has a comma that counts as a part of a name or prefix: write one name per line and spaces between \
             prefixes, or %2C for a comma",
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubtful_lines_are_described_without_their_content() {
        for (line, cause) in [
            ("alice read app/,shared/", "a comma"),
            ("alice,bob read app/", "a comma"),
            ("alice read \"app/\"", "quotes"),
            ("alice read write app/", "a permission"),
            ("alice* read app/", "a * in a name"),
            ("alice read app/\rbob read b/", "a CR"),
            ("alice token sha256:00", "without permissions"),
        ] {
            let warnings = Problems::of(&format!("ops admin\n{line}\n")).warnings().concat();
            assert!(
                warnings.starts_with("line 2 ") && warnings.contains(cause),
                "{line}: {warnings}"
            );
            assert!(!warnings.contains("alice") && !warnings.contains("app/"));
        }
    }

    #[test]
    fn comments_and_encoded_characters_are_not_doubtful() {
        let text = "\u{feff}a read,write a%2Cb %77rite admin/ * # \"x\", y\r\na token sha256:00\r\n";
        assert_eq!(Problems::of(text), Problems::default());
    }

    #[test]
    fn all_doubtful_lines_are_counted_and_ten_are_described() {
        let problems = Problems::of(&"a read b,c\n".repeat(1000));
        assert_eq!((problems.doubtful_lines, problems.warnings().len()), (1000, 10));
    }
}
