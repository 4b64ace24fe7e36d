//! Keeps the scenario files independent of each other.

use std::fs;
use std::path::Path;

/// The lines with a path from `super` or `crate` that does not go on with `steps`. This includes groups and globs.
fn sibling_imports(source: &str) -> Vec<&str> {
    let is_in_name = |letter: char| letter.is_alphanumeric() || letter == '_';
    let names_sibling = |line: &&str| {
        let mut roots = line.match_indices("super::").chain(line.match_indices("crate::"));
        roots.any(|(at, root)| {
            let module = line[at + root.len()..].split(|letter| !is_in_name(letter)).next();
            !line[..at].ends_with(is_in_name) && module != Some("steps")
        })
    };
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    code.filter(names_sibling).collect()
}

#[test]
fn scenario_files_import_from_no_sibling_but_steps() {
    for line in [
        "use super::flushes::tiny;",
        "use crate::flushes::tiny;",
        "use super::{flushes::tiny, steps::put};",
        "use super::steps_of_mine::put;",
        "    let config = super::flushes::tiny(1);",
    ] {
        assert_eq!(sibling_imports(line), [line]);
    }
    assert!(sibling_imports("use super::steps::put;\nuse crate::steps::get;\nuse a_crate::b;").is_empty());

    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = Vec::from_iter(paths.filter(|path| path.extension().is_some_and(|ending| ending == "rs")));
    assert!(!files.is_empty());
    for file in files {
        let source = fs::read_to_string(&file).unwrap();
        let imports = sibling_imports(&source);
        assert!(
            imports.is_empty(),
            "{}: move what it shares to `steps`: {imports:?}",
            file.display()
        );
    }
}
