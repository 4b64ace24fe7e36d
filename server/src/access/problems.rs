//! Problems of the access file that do not stop a node: doubtful lines and a failed reload.
//!
//! Every client can read the status, so the descriptions contain line numbers, but no content of the file.

use raftkv_tls::access_file::doubtful_lines;

use super::AccessError;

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
        let doubts = doubtful_lines(text).into_iter();
        let describe = |(number, doubt): (usize, &str)| format!("line {number} of the access file {doubt}");
        Problems {
            reload_failure: None,
            doubtful_lines: doubts.len(),
            descriptions: doubts.take(DESCRIBED_LINES).map(describe).collect(),
        }
    }

    pub(super) fn note_failure(&mut self, error: &AccessError) {
        let cause = match error {
            AccessError::Read { source, .. } => format!("the access file can not be read ({source})"),
            AccessError::Line { line, .. } => format!("line {line} of the access file is invalid"),
        };
        self.reload_failure = Some(format!(
            "{cause}, so it grants nothing new, and the next start fails: see the log of the node"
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
        let text = "a read,write a%2Cb %77rite admin/ * # \"x\", y\r\na token sha256:00\r\n";
        assert_eq!(Problems::of(text), Problems::default());
    }

    #[test]
    fn all_doubtful_lines_are_counted_and_ten_are_described() {
        let problems = Problems::of(&"a read b,c\n".repeat(1000));
        assert_eq!((problems.doubtful_lines, problems.warnings().len()), (1000, 10));
    }
}
