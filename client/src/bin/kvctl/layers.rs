//! The parts of `kvctl`, and a test that all imports lead downwards.

use std::path::{Path, PathBuf};

/// The parts from top to bottom. A part can import those in the lines below its own. Each subject in `commands` is a
/// part of its own, so subjects do not import each other. Tests can import everything.
const LAYERS: &[&str] = &[
    "arguments",
    "commands",
    // Parts that the commands share.
    "running",
    "connection",
    "input",
    "output",
    "outcome",
    "system",
];

/// Files outside of the layers: the root of the program, and this test.
const ROOTS: [&str; 2] = ["main.rs", "layers.rs"];

/// The part that contains a path from the root of the crate, with its layer.
fn part_of(path: &[&str]) -> Option<(String, usize)> {
    let layer = LAYERS.iter().position(|layer| Some(layer) == path.first())?;
    let depth = if path[0] == "commands" { 2 } else { 1 };
    Some((path[..depth.min(path.len())].join("::"), layer))
}

/// Collects all Rust files below `folder` except tests.
fn sources(folder: &Path, into: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            sources(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            into.push(path);
        }
    }
}

/// The paths with `crate` or `super` in a line of `module`, each from the root of the crate.
fn named_paths<'a>(line: &'a str, module: &[&'a str]) -> Vec<Vec<&'a str>> {
    let words = line.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
    let resolve = |word: &'a str| {
        let names: Vec<&str> = word.split("::").collect();
        match names.iter().take_while(|name| **name == "super").count() {
            _ if names.len() == 1 => None,
            0 => names.strip_prefix(&["crate"]).map(<[_]>::to_vec),
            up => Some([&module[..module.len().saturating_sub(up)], &names[up..]].concat()),
        }
    };
    words.filter_map(resolve).collect()
}

/// Forbidden imports of a file, whose path is relative to the folder of `main.rs`.
fn forbidden_imports(file: &Path, text: &str) -> Vec<String> {
    let stem = file.with_extension("");
    let names = stem.iter().map(|name| name.to_str().unwrap());
    let module: Vec<&str> = names.filter(|name| *name != "mod").collect();
    let file = file.display();
    let Some((own, layer)) = part_of(&module) else {
        return vec![format!("{file}: add the module `{}` to LAYERS", module[0])];
    };
    let mut forbidden = Vec::new();
    let code = text.lines().take_while(|line| *line != "mod tests {");
    for (number, line) in (1..).zip(code) {
        let line = line.split("//").next().unwrap_or_default();
        for path in named_paths(line, &module) {
            let problem = match part_of(&path) {
                Some((part, imported)) if part == own || imported > layer => continue,
                Some((part, _)) => format!("`{own}` must not import `{part}`"),
                None => "name one module of LAYERS after `crate::`".to_owned(),
            };
            forbidden.push(format!("{file}:{number}: {problem}: {}", line.trim()));
        }
    }
    forbidden
}

#[test]
fn imports_lead_to_lower_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/bin/kvctl");
    let (mut files, mut forbidden) = (Vec::new(), Vec::new());
    sources(&root, &mut files);
    files.sort();
    for path in files {
        let file = path.strip_prefix(&root).unwrap();
        if !ROOTS.iter().any(|exempt| file == Path::new(exempt)) {
            forbidden.extend(forbidden_imports(file, &std::fs::read_to_string(&path).unwrap()));
        }
    }
    assert!(forbidden.is_empty(), "\n{}\n", forbidden.join("\n"));
}

#[test]
fn a_forbidden_import_is_reported_with_file_and_line() {
    let reports = |file: &str, text: &str| forbidden_imports(Path::new(file), text);
    assert_eq!(
        reports("output.rs", "use std::io;\nuse crate::commands::keys::Get;\n"),
        ["output.rs:2: `output` must not import `commands::keys`: use crate::commands::keys::Get;"]
    );
    for (file, line) in [
        ("commands/keys/get.rs", "use crate::arguments::Arguments;"),
        ("commands/keys/get.rs", "use crate::commands::leases::Lock;"),
        ("commands/keys/get.rs", "    super::super::leases::lock();"),
        ("commands/keys.rs", "use super::{history, leases};"),
        ("output/table.rs", "use crate::connection::Options;"),
        ("input/span.rs", "use crate::{outcome, output};"),
        ("new.rs", ""),
    ] {
        assert_eq!(reports(file, line).len(), 1, "{file}: {line}");
    }
    for (file, line) in [
        ("arguments.rs", "use crate::commands::keys::{Get, Set};"),
        ("commands/keys/get.rs", "use super::{records, set};"),
        ("commands/keys/get.rs", "pub(crate) use crate::output::Format;"),
        ("outcome.rs", "/// See [`crate::commands`]."),
        ("outcome.rs", "mod tests {\n    use crate::arguments::Arguments;"),
    ] {
        assert_eq!(reports(file, line), Vec::<String>::new());
    }
}
