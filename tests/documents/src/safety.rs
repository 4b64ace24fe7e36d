//! The functions and planted bugs on the page "Why is my write safe?" exist, and each stage of a write has both.

use std::fs;

use super::{read, workspace};

const STAGES: [&str; 6] = ["Commit", "Sync", "Answer", "Flush", "Snapshot", "Restart"];

/// Returns the name and the file of each link whose text is code. The name is without its type.
fn functions(text: &str) -> Vec<(&str, &str)> {
    let links = text.split("[`").skip(1).filter_map(|rest| {
        let (name, rest) = rest.split_once('`')?;
        let (file, _) = rest.strip_prefix("](")?.split_once(')')?;
        Some((name.rsplit_once("::").map_or(name, |(_, bare)| bare), file))
    });
    links.collect()
}

/// Returns each name that follows the words "planted bug", also across the end of a line.
fn bugs(text: &str) -> Vec<&str> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let mentions = words
        .windows(3)
        .filter(|three| three[0] == "planted" && three[1] == "bug");
    mentions.filter_map(|three| three[2].split('`').nth(1)).collect()
}

fn problems(page: &str) -> Vec<String> {
    let mut problems = Vec::new();
    for (name, file) in functions(page) {
        let source = fs::read_to_string(workspace().join("docs/internals").join(file)).unwrap_or_default();
        if !source.contains(&format!("fn {name}(")) && !source.contains(&format!("fn {name}<")) {
            problems.push(format!("no function {name} in {file}"));
        }
    }
    let known = read(&workspace().join("tests/planted/bugs.txt"));
    for bug in bugs(page) {
        if !known.lines().any(|line| line.split(' ').next() == Some(bug)) {
            problems.push(format!("no planted bug {bug}"));
        }
    }
    for stage in STAGES {
        let section = page
            .split("\n## ")
            .find(|section| section.lines().next() == Some(stage));
        let section = section.unwrap_or_default();
        if functions(section).is_empty() {
            problems.push(format!("{stage} names no function"));
        }
        if bugs(section).is_empty() {
            problems.push(format!("{stage} names no planted bug"));
        }
    }
    problems
}

#[test]
fn each_stage_of_a_write_names_functions_and_planted_bugs_that_exist() {
    let found = problems(&read(&workspace().join("docs/internals/safety.md")));
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn an_outdated_page_is_noticed() {
    let page =
        "\n## Commit\n[`Log::syn`](../../server/log/src/append.rs), [`sync`](gone.rs), planted\nbug `X10`.";
    let found = problems(page);
    let expected = [
        "no function syn in ../../server/log/src/append.rs",
        "no function sync in gone.rs",
        "no planted bug X10",
        "Sync names no function",
        "Sync names no planted bug",
    ];
    assert_eq!(found[..5], expected);
}
