//! Tests of the text in the repository: the cited rules are documented, and unclear wording does not come back.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("this crate is in a workspace")
}

/// Returns all files with this extension in the crates and `docs`, and those directly in the workspace.
fn files(extension: &str) -> Vec<PathBuf> {
    let has_extension = |path: &PathBuf| path.extension().is_some_and(|found| found == extension);
    let entries = |folder: &Path| {
        let entries = fs::read_dir(folder).expect("a folder of the workspace");
        entries.map(|entry| entry.expect("an entry of a folder").path())
    };
    let mut folders: Vec<PathBuf> = ["protocol", "server", "client", "bench", "tests", "docs"]
        .map(|name| workspace().join(name))
        .to_vec();
    let mut files: Vec<PathBuf> = entries(workspace()).filter(has_extension).collect();
    while let Some(folder) = folders.pop() {
        for path in entries(&folder) {
            if path.is_dir() {
                folders.push(path);
            } else if has_extension(&path) {
                files.push(path);
            }
        }
    }
    files
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).expect("a text file")
}

/// Returns the numbers of rules and invariants in a text, such as `R47` and `I18`.
fn rules(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    words.filter(|word| {
        let number = word.strip_prefix(['R', 'I']);
        number.is_some_and(|number| {
            (1..=3).contains(&number.len()) && number.bytes().all(|byte| byte.is_ascii_digit())
        })
    })
}

#[test]
fn the_page_of_rules_has_those_that_the_code_cites() {
    let texts: Vec<String> = files("rs").iter().map(|path| read(path)).collect();
    let cited: BTreeSet<&str> = texts.iter().flat_map(|text| rules(text)).collect();
    let page = read(&workspace().join("docs/rules.md"));
    let explained: BTreeSet<&str> = rules(&page).collect();
    assert!(cited.len() > 50, "the sources were found: {cited:?}");
    let missing: Vec<_> = cited.difference(&explained).collect();
    let surplus: Vec<_> = explained.difference(&cited).collect();
    assert!(missing.is_empty(), "cited, but not in docs/rules.md: {missing:?}");
    assert!(
        surplus.is_empty(),
        "in docs/rules.md, but cited nowhere: {surplus:?}"
    );
}

/// Maximum length of a line of Markdown outside tables, in characters.
const MARKDOWN_COLUMNS: usize = 120;

/// Words without a precise meaning. "Lagging" or "after" say which of the two is meant by the first one; "reported",
/// "sent" or "configured" say more than the others.
const UNCLEAR_WORDS: [&str; 3] = [concat!("be", "hind"), concat!("to", "ld"), concat!("te", "lls")];

/// First words of doc comments that do not name what they describe.
const UNCLEAR_OPENINGS: [&str; 7] = ["What", "Who", "Whom", "Whose", "Which", "Of", "So"];

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|character: char| !character.is_alphanumeric() && character != '_')
}

fn has_unclear_word(line: &str) -> bool {
    words(line).any(|word| {
        UNCLEAR_WORDS
            .iter()
            .any(|unclear| word.eq_ignore_ascii_case(unclear))
    })
}

/// Returns the text of a doc comment, if the line is one.
fn documentation(line: &str) -> Option<&str> {
    let line = line.trim_start();
    line.strip_prefix("///").or_else(|| line.strip_prefix("//!"))
}

/// Returns the numbers of lines that are unclear: with one of the words above, or as the beginning of a doc comment.
fn unclear_lines(text: &str) -> Vec<usize> {
    let mut unclear = Vec::new();
    let mut is_within_comment = false;
    for (number, line) in (1..).zip(text.lines()) {
        let comment = documentation(line);
        let begins_badly = !is_within_comment
            && comment.is_some_and(|text| {
                let first = words(text.trim_start()).next().unwrap_or_default();
                UNCLEAR_OPENINGS.contains(&first)
            });
        if begins_badly || has_unclear_word(line) {
            unclear.push(number);
        }
        is_within_comment = comment.is_some();
    }
    unclear
}

#[test]
fn unclear_wording_does_not_come_back() {
    let unclear = |path: PathBuf| {
        let numbers = unclear_lines(&read(&path));
        numbers
            .into_iter()
            .map(move |number| format!("{}:{number}", path.display()))
    };
    let found: Vec<String> = files("rs").into_iter().flat_map(unclear).collect();
    assert!(
        found.is_empty(),
        "these lines of Rust are unclear:\n{}",
        found.join("\n")
    );
}

#[test]
fn pages_are_clear_and_fit_a_screen() {
    let pages = files("md");
    assert!(pages.len() > 8, "the pages were found: {pages:?}");
    for page in pages {
        for (number, line) in (1..).zip(read(&page).lines()) {
            let is_too_long = !line.starts_with('|') && line.chars().count() > MARKDOWN_COLUMNS;
            assert!(
                !is_too_long && !has_unclear_word(line),
                "{}:{number}: too long or unclear: {line}",
                page.display()
            );
        }
    }
}

#[test]
fn unclear_lines_are_found() {
    let word = UNCLEAR_WORDS[0];
    let text = format!("/// What it is.\n/// Which is here.\nfn it() {{}} // {word}\n/// Returns it.\n");
    assert_eq!(unclear_lines(&text), [1, 3]);
}
