//! Checks of the crate's own sources: dependencies, file sizes, and the list of planted bugs.

#![allow(
    clippy::disallowed_methods,
    reason = "the test reads files; the core does not"
)]

use std::path::{Path, PathBuf};

/// The core needs bytes, a seedable generator and a derive for errors. This list keeps out dependencies that
/// do I/O.
#[test]
fn the_core_depends_on_three_small_crates_at_most() {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml");
    let manifest = std::fs::read_to_string(manifest).expect("the manifest");
    let dependencies: Vec<&str> = manifest
        .lines()
        .skip_while(|line| *line != "[dependencies]")
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split(['.', ' ', '=']).next().filter(|name| !name.is_empty()))
        .collect();
    let allowed = ["bytes", "fastrand", "thiserror"];
    let surplus: Vec<&&str> = dependencies
        .iter()
        .filter(|name| !allowed.contains(name))
        .collect();
    assert!(surplus.is_empty(), "not allowed in the core: {surplus:?}");
    assert!(!dependencies.is_empty(), "the list was found");
}

fn find_sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder of the crate") {
        let path = entry.expect("a folder entry").path();
        if path.is_dir() {
            find_sources(&path, found);
        } else {
            found.push(path);
        }
    }
}

fn sources() -> Vec<(PathBuf, String)> {
    let mut paths = Vec::new();
    find_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &mut paths);
    paths.sort();
    let read = |path: PathBuf| {
        let text = std::fs::read_to_string(&path).expect("a source file");
        (path, text)
    };
    paths.into_iter().map(read).collect()
}

/// Files are split while they are small.
#[test]
fn no_source_file_is_longer_than_500_lines() {
    for (path, text) in sources() {
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines = code.lines().count();
        assert!(lines <= 500, "{} has {lines} lines", path.display());
    }
}
