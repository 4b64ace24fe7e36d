//! Checks the sources of the deterministic folders: they must not use clocks, threads, files or sockets.

use std::path::{Path, PathBuf};

/// Collects all Rust files below `folder` except tests, which may create temporary directories.
fn sources(folder: &Path, into: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let is_test = path.file_stem().is_some_and(|stem| stem == "tests");
        if path.is_dir() && !is_test {
            sources(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "rs") && !is_test {
            into.push(path);
        }
    }
}

/// Lines of a file without comments and the test module at its end.
fn code_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .take_while(|line| *line != "mod tests {")
        .filter(|line| !line.trim_start().starts_with("//"))
}

fn in_server(folder: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder)
}

fn files_of(folder: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    sources(&in_server(folder), &mut files);
    assert!(!files.is_empty(), "{folder} holds sources");
    files
}

fn offences(folder: &str, banned: &[&str]) -> Vec<String> {
    let mut offences = Vec::new();
    for file in files_of(folder) {
        let text = std::fs::read_to_string(&file).unwrap();
        for line in code_lines(&text) {
            for word in banned.iter().filter(|word| line.contains(**word)) {
                offences.push(format!("{}: {word}: {}", file.display(), line.trim()));
            }
        }
    }
    offences
}

const WORLD: [&str; 9] = [
    "tokio",
    "Instant",
    "SystemTime",
    "std::fs",
    "std::net",
    "thread::",
    "getrandom",
    "RandomState",
    "fastrand::u64",
];

#[test]
fn store_and_replica_reach_no_clock_no_disk_no_network_and_no_hash_order() {
    let mut banned = WORLD.to_vec();
    banned.extend(["HashMap", "HashSet"]);
    assert_eq!(offences("replica/src", &banned), Vec::<String>::new());
    // The engine's library manages its own files, which are read and cleaned up in place. The store knows the
    // engine only by its trait, and the simulator uses a model instead.
    let (engine, others): (Vec<_>, Vec<_>) = offences("store/src", &banned)
        .into_iter()
        .partition(|offence| offence.contains("/base/lsm/") && offence.contains(".rs: std::fs"));
    assert_eq!(others, Vec::<String>::new());
    assert!(!engine.is_empty(), "the exception is not needed any more");
}

#[test]
fn log_reaches_no_clock_no_network_and_no_file_but_through_its_disk() {
    // The log thread is kept next to the log. It may use threads, but no clock, file or socket.
    let (writer, others): (Vec<_>, Vec<_>) = offences("log/src", &WORLD)
        .into_iter()
        .filter(|offence| !offence.contains("/src/disk/") && !offence.contains("/src/system.rs"))
        .partition(|offence| offence.contains("/src/writer.rs: thread::"));
    assert_eq!(others, Vec::<String>::new());
    assert!(!writer.is_empty(), "the exception is not needed any more");
}

#[test]
fn the_guard_sees_what_it_forbids() {
    let text = "use std::fs;\n// tokio in a comment\nmod tests {\nuse std::net;";
    assert_eq!(code_lines(text).collect::<Vec<_>>(), ["use std::fs;"]);
}
