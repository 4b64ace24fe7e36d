//! The parts of the replica and of the store, and a test that their imports lead downwards.

use std::collections::BTreeMap;
use std::path::Path;

use super::{Layers, code_lines, is_of_name, layer_of, modules_of, sources};

/// The modules of `replica`.
const REPLICA: Layers = &[
    &["interface"],
    &["formed"],
    &["repair"],
    &["transfer"],
    &["reading", "storage"],
    &["writing"],
    &["peers"],
    &["shared"],
    &["types"],
];

/// The modules of `store`.
const STORE: Layers = &[
    &["salvage", "survey"],
    &["apply"],
    &["flush", "snapshot"],
    &["reads"],
    &["memory"],
    &["history", "tables", "values"],
    &["records"],
    &["base"],
    &["compression", "config", "effects", "error", "rules"],
];

fn level_of(folder: &str, part: &str) -> Option<usize> {
    layer_of(if folder == "store" { STORE } else { REPLICA }, part)
}

/// A word, `::` or another character of the code, after the number of its line.
type Token<'a> = (usize, &'a str);

fn tokens(text: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    for (number, line) in code_lines(text) {
        let mut rest = line.trim_start();
        while let Some(first) = rest.chars().next() {
            let length = match rest.find(|c| !is_of_name(c)) {
                Some(0) if rest.starts_with("::") => 2,
                Some(0) => first.len_utf8(),
                end => end.unwrap_or(rest.len()),
            };
            tokens.push((number, &rest[..length]));
            rest = rest[length..].trim_start();
        }
    }
    tokens
}

/// The paths that follow `use` or begin with `crate` or `super`. A group gives one path for each of its names.
fn paths(text: &str) -> Vec<Vec<Token<'_>>> {
    let (tokens, mut paths) = (tokens(text), Vec::new());
    let mut rest = &tokens[..];
    while !rest.is_empty() {
        match rest {
            [(_, "pub"), (_, "("), (_, "in"), _, later @ ..] => rest = later,
            [(_, "use"), later @ ..] => {
                rest = later;
                read_path(&mut rest, Vec::new(), &mut paths);
            }
            [(_, "crate" | "super"), (_, "::"), ..] => read_path(&mut rest, Vec::new(), &mut paths),
            _ => rest = &rest[1..],
        }
    }
    paths
}

/// Reads the rest of a path that begins with `path`.
fn read_path<'a>(rest: &mut &[Token<'a>], mut path: Vec<Token<'a>>, into: &mut Vec<Vec<Token<'a>>>) {
    while let Some(&token) = rest.split_off_first() {
        if token.1 == "{" {
            while !matches!(rest, [] | [(_, "}"), ..]) {
                read_path(rest, path.clone(), into);
                if let [(_, "as"), _, later @ ..] = *rest {
                    *rest = later;
                }
                if let [(_, ","), later @ ..] = *rest {
                    *rest = later;
                }
            }
            rest.split_off_first();
            return;
        }
        path.push(token);
        if !matches!(rest, [(_, "::"), ..]) {
            break;
        }
        rest.split_off_first();
    }
    into.push(path);
}

/// The part of each name that the `mod.rs` of a folder re-exports.
fn re_exports(text: &str) -> BTreeMap<&str, &str> {
    let paths = paths(text).into_iter();
    paths.map(|path| (path[path.len() - 1].1, path[0].1)).collect()
}

/// Forbidden imports of a file, whose path is relative to the `src` of its crate.
fn forbidden_imports(file: &Path, text: &str, re_exports: &BTreeMap<&str, &str>) -> Vec<String> {
    let modules = modules_of(file);
    let (folder, own, file) = (modules[0].as_str(), modules[1].as_str(), file.display());
    let Some(level) = level_of(folder, own) else {
        return vec![format!(
            "{file}: add the module `{own}` to the parts of `{folder}`"
        )];
    };
    let mut forbidden = Vec::new();
    for path in paths(text) {
        let mut absolute: Vec<&str> = modules.iter().map(String::as_str).collect();
        for (_, name) in &path {
            match *name {
                "crate" => absolute.clear(),
                "super" => absolute.truncate(absolute.len().saturating_sub(1)),
                "self" => {}
                name => absolute.push(name),
            }
        }
        let Some(below) = absolute.strip_prefix(&[folder]) else {
            continue;
        };
        let name = below.first().copied().unwrap_or_default();
        let part = re_exports.get(name).copied().unwrap_or(name);
        let problem = match level_of(folder, part) {
            _ if part == own => continue,
            Some(imported) if imported > level => continue,
            Some(_) => format!("`{own}` must not import `{part}`"),
            None => format!("name one part or one re-export after `{folder}::`"),
        };
        let number = path[path.len() - 1].0;
        forbidden.push(format!("{file}:{number}: {problem}: {}", absolute.join("::")));
    }
    forbidden
}

/// Runs a check on each file below the `mod.rs` of a folder, with its path relative to the `src` of its crate and its text.
pub(super) fn assert_no_reports(folder: &str, check: impl Fn(&Path, &str) -> Vec<String>) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).join("src");
    let mut files = Vec::new();
    sources(&root.join(folder), &mut files);
    files.sort();
    let mut reports = Vec::new();
    for path in files
        .iter()
        .filter(|path| **path != root.join(folder).join("mod.rs"))
    {
        let text = std::fs::read_to_string(path).unwrap();
        reports.extend(check(path.strip_prefix(&root).unwrap(), &text));
    }
    assert!(reports.is_empty(), "\n{}\n", reports.join("\n"));
}

#[test]
fn imports_lead_to_lower_parts() {
    for folder in ["replica", "store"] {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("{folder}/src/{folder}/mod.rs"));
        let root = std::fs::read_to_string(root).unwrap();
        let re_exports = re_exports(&root);
        assert_no_reports(folder, |file, text| forbidden_imports(file, text, &re_exports));
    }
}

#[test]
fn an_upward_import_is_reported_however_it_is_written() {
    let re_exports =
        re_exports("mod apply;\npub use apply::machine::{Applied, Store};\npub use records::key::Key;");
    let reports = |file: &str, text: &str| forbidden_imports(Path::new(file), text, &re_exports);
    assert_eq!(
        reports(
            "store/tables/leases.rs",
            "use crate::store::{\n    Key as Name,\n    Store,\n};"
        ),
        ["store/tables/leases.rs:3: `tables` must not import `apply`: store::Store"]
    );
    for (file, line) in [
        (
            "store/tables/leases.rs",
            "use crate::store::apply::machine::Store;",
        ),
        ("store/tables/leases.rs", "use super::super::reads::state::State;"),
        ("store/tables/leases.rs", "impl super::super::Store {}"),
        (
            "store/tables/leases.rs",
            "use super::{Table, super::{base::{Row}, Applied}};",
        ),
        ("store/tables/leases.rs", "use super::super::super::store::Store;"),
        ("store/tables/mod.rs", "use super::history::KeyRange;"),
        ("store/rules.rs", "fn of(store: &super::Store) {}"),
        ("store/records/key.rs", "use crate::store::*;"),
        ("store/records/key.rs", "use crate::store;"),
        ("store/records/key.rs", "use crate::store::{self as root, base};"),
        ("store/new.rs", ""),
        ("replica/shared/core.rs", "use crate::replica::peers::Peers;"),
        (
            "replica/reading/reads.rs",
            "use super::super::storage::idle::Idle;",
        ),
    ] {
        assert_eq!(reports(file, line).len(), 1, "{file}: {line}");
    }
    for (file, line) in [
        (
            "store/apply/txn/view.rs",
            "use crate::store::{Store, reads::state::State};",
        ),
        ("store/tables/auth/guards.rs", "use super::super::leases::Leases;"),
        ("store/tables/mod.rs", "use super::Key;\nuse leases::Leases;"),
        ("store/tables/leases.rs", "pub(in crate::store) fn get() {}"),
        (
            "store/tables/leases.rs",
            "use crate::disk::Disk; // crate::store::Store",
        ),
        (
            "store/tables/leases.rs",
            "mod tests {\n    use crate::store::Store;",
        ),
    ] {
        assert_eq!(reports(file, line), Vec::<String>::new());
    }
}
