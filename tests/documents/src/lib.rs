//! Tests of the text in the repository: links, cited rules, cited code and the chart.

#![cfg(test)]

mod chart;
mod links;
mod safety;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("this crate is in a workspace")
}

/// Returns the wanted files of the project's folders, and those directly in the workspace.
fn files(is_wanted: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    let entries = |folder: &Path| {
        let entries = fs::read_dir(folder).expect("a folder of the workspace");
        entries.map(|entry| entry.expect("an entry of a folder").path())
    };
    let names = ".ci .github bench client deploy docs packaging protocol server tests".split(' ');
    let mut folders: Vec<PathBuf> = names.map(|name| workspace().join(name)).collect();
    let mut files: Vec<PathBuf> = entries(workspace()).filter(|path| path.is_file()).collect();
    while let Some(folder) = folders.pop() {
        for path in entries(&folder) {
            if !path.is_dir() {
                files.push(path);
            } else if !path.ends_with("node_modules") && !path.ends_with("target") {
                folders.push(path);
            }
        }
    }
    files.retain(|path| is_wanted(path));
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
    let sources = files(|path| path.extension().is_some_and(|extension| extension == "rs"));
    let texts: Vec<String> = sources.iter().map(|path| read(path)).collect();
    let cited: BTreeSet<&str> = texts.iter().flat_map(|text| rules(text)).collect();
    let page = read(&workspace().join("docs/internals/rules.md"));
    let explained: BTreeSet<&str> = rules(&page).collect();
    assert!(cited.len() > 50, "the sources were found: {cited:?}");
    let missing: Vec<_> = cited.difference(&explained).collect();
    let surplus: Vec<_> = explained.difference(&cited).collect();
    assert!(
        missing.is_empty(),
        "cited, but not in docs/internals/rules.md: {missing:?}"
    );
    assert!(
        surplus.is_empty(),
        "in docs/internals/rules.md, but cited nowhere: {surplus:?}"
    );
}
