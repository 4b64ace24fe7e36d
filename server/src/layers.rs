//! The layers within each crate of the server, and a test that all imports lead downwards. The compiler enforces the order
//! of the crates.

mod imports;
mod planted;
mod store;

use std::path::{Path, PathBuf};

/// The modules of a crate from top to bottom. A module can import the modules in the lines below its own. Modules in one line do
/// not import each other, unless they share a string. Tests can import everything.
type Layers = &'static [&'static [&'static str]];

/// The folder of each crate, relative to that of this one, and its layers.
const CRATES: [(&str, Layers); 5] = [
    ("src", SERVER),
    ("node/src", NODE),
    ("replica/src", REPLICA),
    ("store/src", STORE),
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

const NODE: Layers = &[
    &["jobs"],
    &["startup"],
    &["recovery"],
    &["data_directory"],
    &["rate_limits"],
    &["rights"],
];

const REPLICA: Layers = &[
    &["interface"],
    &["running"],
    &["repair"],
    &["transfer"],
    &["reading", "storage"],
    &["writing"],
    &["membership"],
    &["state"],
    &["io", "settings"],
    &["markers"],
    &["answer_size", "cold_files"],
];

const STORE: Layers = &[
    &["watch"],
    &["salvage", "survey"],
    &["apply"],
    &["flush", "snapshot"],
    &["reads"],
    &["memory"],
    &["history", "tables", "values"],
    &["records"],
    &["base"],
    &["compression", "config", "effects", "error", "rules"],
    &["client", "shares"],
];

const LOG: Layers = &[
    &[
        "append batch compaction config damage discard error format index lead made names outline readable reader record \
       recovery replay segment spare window writer",
    ],
    &["identity_file"],
    &["disk", "membership"],
    &["system"],
];

/// The line of a module in the layers, and its string there.
fn layer_of(layers: Layers, module: &str) -> Option<(usize, &'static str)> {
    let mut parts = (0..)
        .zip(layers)
        .flat_map(|(level, layer)| layer.iter().map(move |part| (level, *part)));
    parts.find(|(_, part)| part.split(' ').any(|name| name == module))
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

/// Runs a check on each file of a crate, with its path relative to `src` and its text. It leaves out the roots and these tests.
fn assert_no_reports(folder: &str, check: impl Fn(&Path, &str) -> Vec<String>) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let mut files = Vec::new();
    sources(&root, &mut files);
    files.sort();
    let mut reports = Vec::new();
    for path in files {
        let file = path.strip_prefix(&root).unwrap();
        if !["lib", "main", "layers"].contains(&modules_of(file)[0].as_str()) {
            reports.extend(check(file, &std::fs::read_to_string(&path).unwrap()));
        }
    }
    assert!(reports.is_empty(), "\n{}\n", reports.join("\n"));
}
