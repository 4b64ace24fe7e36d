//! The layers within each crate of the server, and a test that all imports lead downwards. The compiler enforces the order
//! of the crates.

mod parts;
mod planted;
mod store;

use std::path::{Path, PathBuf};

/// The modules of a crate from top to bottom. A module can import the modules in the lines below its own.
/// Modules in one line do not import each other. Tests can import everything.
type Layers = &'static [&'static [&'static str]];

/// The folder of each crate, relative to that of this one, and its layers.
const CRATES: [(&str, Layers); 5] = [
    ("src", SERVER),
    ("core/src", CORE),
    ("replica/src", &[&["replica"], &["answer_size", "cold_files"]]),
    ("store/src", &[&["watch"], &["store"], &["client", "shares"]]),
    ("log/src", LOG),
];

const SERVER: Layers = &[
    &["commands", "testing"],
    &["startup"],
    // Listeners.
    &["http", "native"],
    // The etcd API, which shares the HTTP port.
    &["etcd"],
    // The event loop.
    &["runtime"],
    // Connections and threads that the event loop uses.
    &["transport", "workers"],
    &["queues"],
    // Modules that all of the above share.
    &["error"],
    &["metrics"],
    &["access"],
    &["logging"],
    &["config"],
    &["load", "permits"],
    &["sync"],
    &["system"],
];

const CORE: Layers = &[
    &["jobs"],
    &["life"],
    &["recovery"],
    &["data_directory"],
    &["rate_limits"],
    &["rights"],
    &["internal"],
];

const LOG: Layers = &[&["log"], &["identity_file"], &["disk", "membership"], &["system"]];

/// Files outside of the layers: the roots of library and program, and these tests.
const ROOTS: [&str; 6] = [
    "lib.rs",
    "main.rs",
    "layers.rs",
    "layers/parts.rs",
    "layers/planted.rs",
    "layers/store.rs",
];

fn layer_of(layers: Layers, module: &str) -> Option<usize> {
    layers.iter().position(|layer| layer.contains(&module))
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

/// The modules around the code of a file, whose path is relative to `src`.
fn modules_of(file: &Path) -> Vec<String> {
    file.with_extension("")
        .iter()
        .map(|part| part.to_string_lossy().into_owned())
        .filter(|part| part != "mod")
        .collect()
}

/// The numbered lines of a file, without comments and the test module at its end.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let code = text.lines().take_while(|line| *line != "mod tests {");
    (1..).zip(code.map(|line| line.split("//").next().unwrap_or_default()))
}

fn is_of_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Modules of the crate that a line of code names. `depth` is the number of modules around the code, so that
/// as many `super` lead to the root of the crate.
fn named_modules(line: &str, depth: usize) -> Vec<&str> {
    let mut names = Vec::new();
    for root in ["crate::".to_owned(), "super::".repeat(depth)] {
        for (at, _) in line.match_indices(&root) {
            let is_begin = !line[..at].ends_with(|c| is_of_name(c) || c == ':');
            let rest = &line[at + root.len()..];
            if is_begin && !rest.starts_with("super::") {
                names.push(rest.split(|c| !is_of_name(c)).next().unwrap_or_default());
            }
        }
    }
    names
}

/// Forbidden imports of a file, whose path is relative to `src`.
fn forbidden_imports(layers: Layers, file: &Path, text: &str) -> Vec<String> {
    let modules = modules_of(file);
    let (own, file) = (modules[0].as_str(), file.display());
    let Some(layer) = layer_of(layers, own) else {
        return vec![format!(
            "{file}: add the module `{own}` to the layers of its crate"
        )];
    };
    let mut forbidden = Vec::new();
    for (number, line) in code_lines(text) {
        for module in named_modules(line, modules.len()) {
            let problem = match layer_of(layers, module) {
                _ if module == own => continue,
                Some(imported) if imported > layer => continue,
                Some(_) => format!("`{own}` must not import `{module}`"),
                // The root of the crate imports this module from a lower crate.
                None if module.starts_with(char::is_lowercase) => continue,
                None => "name one module after `crate::`".to_owned(),
            };
            forbidden.push(format!("{file}:{number}: {problem}: {}", line.trim()));
        }
    }
    forbidden
}

#[test]
fn imports_lead_to_lower_layers() {
    let mut forbidden = Vec::new();
    for (folder, layers) in CRATES {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
        let mut files = Vec::new();
        sources(&root, &mut files);
        files.sort();
        for path in files {
            let file = path.strip_prefix(&root).unwrap();
            if !ROOTS.iter().any(|exempt| file == Path::new(exempt)) {
                let text = std::fs::read_to_string(&path).unwrap();
                forbidden.extend(forbidden_imports(layers, file, &text));
            }
        }
    }
    assert!(forbidden.is_empty(), "\n{}\n", forbidden.join("\n"));
}

#[test]
fn a_forbidden_import_is_reported_with_file_and_line() {
    let reports = |layers, file: &str, text: &str| forbidden_imports(layers, Path::new(file), text);
    assert_eq!(
        reports(LOG, "disk/real.rs", "use std::io;\nuse crate::log::Log;\n"),
        ["disk/real.rs:2: `disk` must not import `log`: use crate::log::Log;"]
    );
    for (layers, file, line) in [
        (SERVER, "native/accept.rs", "use crate::http::bad_request;"),
        (
            SERVER,
            "native/accept.rs",
            "    super::super::http::bad_request();",
        ),
        (SERVER, "config.rs", "use super::startup::run;"),
        (SERVER, "config.rs", "use crate::ServerError;"),
        (SERVER, "new/mod.rs", ""),
        (LOG, "disk/mod.rs", "pub(in crate::log) use real::Real;"),
        (LOG, "disk/mod.rs", "use crate::{log, system};"),
    ] {
        assert_eq!(reports(layers, file, line).len(), 1, "{file}: {line}");
    }
    for (layers, file, line) in [
        (SERVER, "http/api.rs", "use crate::runtime::NodeHandle;"),
        (SERVER, "http/calls/mod.rs", "use super::super::http::api::Api;"),
        (SERVER, "config.rs", "use crate::store::StoreError;"),
        (LOG, "disk/simulated/state.rs", "use super::super::real::File;"),
        (LOG, "disk/mod.rs", "/// See [`crate::log`]."),
        (LOG, "disk/mod.rs", "mod tests {\n    use crate::log::Log;"),
    ] {
        assert_eq!(reports(layers, file, line), Vec::<String>::new());
    }
}
