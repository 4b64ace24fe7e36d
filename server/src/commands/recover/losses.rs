//! The lists of what a salvage has lost. They are for the operator; no program depends on them.
//!
//! ```text
//! lost.txt        one line for each loss
//! doubtful.jsonl  values that lost keys once had or may have had, in the format of `kvctl import`
//! summary.txt     the lines that `server recover` prints
//! ```

use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftkv_node::recovery::Loss;
use raftkv_protocol::KeySpan;
use serde_json::{Map, Value};

pub(super) const LOST: &str = "lost.txt";
pub(super) const DOUBTFUL: &str = "doubtful.jsonl";
const SUMMARY: &str = "summary.txt";

/// Maximum number of lines of each kind in the summary, and their length in characters.
const SHOWN_LINES: usize = 10;
const SHOWN_CHARACTERS: usize = 300;

/// The lists while they are written.
pub(super) struct Losses {
    directory: PathBuf,
    lost: BufWriter<File>,
    doubtful: BufWriter<File>,
    keys: u64,
    ranges: u64,
    versions: u64,
    values: u64,
    /// The first lines about keys and ranges.
    examples: Vec<String>,
    /// The first lines about unreadable entries, and all about other losses.
    notes: Vec<String>,
}

impl Losses {
    pub(super) fn create(directory: &Path) -> io::Result<Losses> {
        Ok(Losses {
            directory: directory.to_owned(),
            lost: BufWriter::new(File::create(directory.join(LOST))?),
            doubtful: BufWriter::new(File::create(directory.join(DOUBTFUL))?),
            keys: 0,
            ranges: 0,
            versions: 0,
            values: 0,
            examples: Vec::new(),
            notes: Vec::new(),
        })
    }

    pub(super) fn add(&mut self, loss: &Loss) -> io::Result<()> {
        let line = line_of(loss);
        writeln!(self.lost, "{line}")?;
        match loss {
            Loss::Key { key, doubtful } => {
                self.keys += 1;
                if let Some(value) = doubtful {
                    self.values += 1;
                    let fields = Map::from_iter([field("key", key), field("value", value)]);
                    writeln!(self.doubtful, "{}", Value::Object(fields))?;
                }
            }
            Loss::Range(_) => self.ranges += 1,
            Loss::Version(_) => self.versions += 1,
            Loss::Entries { .. } if self.notes.len() >= SHOWN_LINES => {}
            _ => self.notes.push(line.clone()),
        }
        if matches!(loss, Loss::Key { .. } | Loss::Range(_)) && self.examples.len() < SHOWN_LINES {
            self.examples
                .push(match line.char_indices().nth(SHOWN_CHARACTERS) {
                    Some((end, _)) => format!("{}...", &line[..end]),
                    None => line,
                });
        }
        Ok(())
    }

    /// Writes the summary, and makes all lists durable.
    pub(super) fn finish(self, damaged: &[String]) -> io::Result<()> {
        let path = |name| self.directory.join(name).display().to_string();
        let mut lines = vec![format!(
            "The directory was salvaged. Its old files are kept in {}; delete them when the data is checked.",
            self.directory.display()
        )];
        lines.extend(
            damaged
                .iter()
                .take(SHOWN_LINES)
                .map(|file| format!("  damaged or missing: {file}")),
        );
        lines.push("History, sessions and idempotency keys are given up.".to_owned());
        lines.push(
            match self.examples.is_empty() && self.notes.is_empty() && self.versions == 0 {
                true => "No key is lost.".to_owned(),
                false => format!(
                    "Lost keys: {}. Ranges in which more may be lost: {}. Keys with a new version: {}. \
                 The full list is {}:",
                    self.keys,
                    self.ranges,
                    self.versions,
                    path(LOST)
                ),
            },
        );
        lines.extend(
            self.notes
                .iter()
                .chain(&self.examples)
                .map(|line| format!("  {line}")),
        );
        if self.values > 0 {
            lines.push(format!(
                "{} has values for {} of the lost keys. They may be outdated, deleted or never written: check them \
                 before `kvctl import`.",
                path(DOUBTFUL),
                self.values
            ));
        }
        let mut summary = BufWriter::new(File::create(self.directory.join(SUMMARY))?);
        writeln!(summary, "{}", lines.join("\n"))?;
        for file in [self.lost, self.doubtful, summary] {
            file.into_inner()?.sync_all()?;
        }
        File::open(&self.directory)?.sync_all()
    }
}

/// The summary of the salvage whose old files are in `directory`; empty if there was none.
pub(super) fn summary_in(directory: &Path) -> Vec<String> {
    let summary = fs::read_to_string(directory.join(SUMMARY)).unwrap_or_default();
    summary.lines().map(str::to_owned).collect()
}

fn line_of(loss: &Loss) -> String {
    const RESCUE: &str =
        "write a password into DIR/root.password, and log in with it (docs/operations/users.md)";
    match loss {
        Loss::Key { key, .. } => format!("key {}", quoted(key)),
        Loss::Version(key) => format!("version of {}", quoted(key)),
        Loss::Range(KeySpan { from, to }) => match to {
            Some(to) => format!("range from {} below {}", quoted(from), quoted(to)),
            None => format!("range from {} to the end", quoted(from)),
        },
        Loss::Entries { first, last } => {
            let last = last.map_or("its end".to_owned(), |last| last.to_string());
            format!("entries {first} to {last} of the log: ANY key may be missing, outdated or not deleted")
        }
        Loss::RevisionsAfter(revision) => format!("revisions: the changes after {revision} have new ones"),
        Loss::Leases => "leases: some may be missing".to_owned(),
        Loss::SomeUsers => {
            format!("users: some users, roles or tokens may be missing. If root is refused, {RESCUE}")
        }
        Loss::AllUsers => format!(
            "users: ALL users, roles and tokens are given up, and authentication is enabled. \
             To get in as root, {RESCUE}"
        ),
        other => format!("{other:?}"),
    }
}

/// A key in quotes, with escapes for everything that is not printable.
fn quoted(key: &[u8]) -> String {
    match str::from_utf8(key) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("\"{}\"", key.escape_ascii()),
    }
}

fn field(name: &str, bytes: &[u8]) -> (String, Value) {
    match str::from_utf8(bytes) {
        Ok(text) => (name.to_owned(), text.into()),
        Err(_) => (format!("{name}_base64"), STANDARD.encode(bytes).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_cannot_control_the_terminal_or_add_lines() {
        assert_eq!(
            quoted("é\n\x1b[2J\u{9b}\u{202e}\"".as_bytes()),
            r#""é\n\u{1b}[2J\u{9b}\u{202e}\"""#
        );
        assert_eq!(quoted(b"\xff\x1b\n"), r#""\xff\x1b\n""#);
    }
}
