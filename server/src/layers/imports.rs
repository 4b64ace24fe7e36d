//! A test that the imports within each crate lead to lower layers.

use std::collections::BTreeMap;
use std::path::Path;

use super::{CRATES, Layers, assert_no_reports, code_lines, is_of_name, layer_of, modules_of};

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

/// The module of each name that the root of a crate re-exports.
fn re_exports(text: &str) -> BTreeMap<&str, &str> {
    let paths = paths(text).into_iter();
    paths.map(|path| (path[path.len() - 1].1, path[0].1)).collect()
}

/// Forbidden imports of a file, whose path is relative to the `src` of its crate.
fn forbidden_imports(
    layers: Layers,
    file: &Path,
    text: &str,
    re_exports: &BTreeMap<&str, &str>,
) -> Vec<String> {
    let modules = modules_of(file);
    let (own, file) = (modules[0].as_str(), file.display());
    let Some(place) = layer_of(layers, own) else {
        return vec![format!(
            "{file}: add the module `{own}` to the layers of its crate"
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
        let name = absolute.first().copied().unwrap_or_default();
        let part = re_exports.get(name).copied().unwrap_or(name);
        let problem = match layer_of(layers, part) {
            Some(imported) if imported == place || imported.0 > place.0 => continue,
            Some(_) => format!("`{own}` must not import `{part}`"),
            None => "name one module or one re-export after `crate::`".to_owned(),
        };
        let number = path[path.len() - 1].0;
        forbidden.push(format!("{file}:{number}: {problem}: {}", absolute.join("::")));
    }
    forbidden
}

#[test]
fn imports_lead_to_lower_layers() {
    for (folder, layers) in CRATES {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).join("lib.rs");
        let root = std::fs::read_to_string(root).unwrap();
        let re_exports = re_exports(&root);
        assert_no_reports(folder, |file, text| {
            forbidden_imports(layers, file, text, &re_exports)
        });
    }
}

#[test]
fn an_upward_import_is_reported_however_it_is_written() {
    let re_exports =
        re_exports("mod apply;\npub use apply::machine::{Applied, Store};\npub use records::key::Key;");
    let reports =
        |file: &str, text: &str| forbidden_imports(super::STORE, Path::new(file), text, &re_exports);
    assert_eq!(
        reports(
            "tables/leases.rs",
            "use crate::{\n    Key as Name,\n    Store,\n};"
        ),
        ["tables/leases.rs:3: `tables` must not import `apply`: Store"]
    );
    for (file, line) in [
        ("tables/leases.rs", "use crate::apply::machine::Store;"),
        ("tables/leases.rs", "use super::super::reads::state::State;"),
        ("tables/leases.rs", "impl super::super::Store {}"),
        (
            "tables/leases.rs",
            "use super::{Table, super::{base::{Row}, Applied}};",
        ),
        ("tables/mod.rs", "use super::history::KeyRange;"),
        ("rules.rs", "fn of(store: &super::Store) {}"),
        ("records/key.rs", "use crate::*;"),
        ("records/key.rs", "use crate;"),
        ("records/key.rs", "use crate::{self as root, base};"),
        ("new.rs", ""),
    ] {
        assert_eq!(reports(file, line).len(), 1, "{file}: {line}");
    }
    for (file, line) in [
        ("apply/txn/view.rs", "use crate::{Store, reads::state::State};"),
        ("tables/auth/guards.rs", "use super::super::leases::Leases;"),
        ("tables/mod.rs", "use super::Key;\nuse leases::Leases;"),
        ("tables/leases.rs", "pub(in crate) fn get() {}"),
        ("tables/leases.rs", "use raftkv_log::disk::Disk; // crate::Store"),
        ("tables/leases.rs", "mod tests {\n    use crate::Store;"),
    ] {
        assert_eq!(reports(file, line), Vec::<String>::new());
    }
}
