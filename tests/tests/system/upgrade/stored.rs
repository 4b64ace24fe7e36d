//! Unpacks the archives of `tests/released/`, and compares a node's answers with those of a release.

use std::path::Path;
use std::process::Command;

use raftkv_harness::Node;
use serde_json::Value;
use tempfile::TempDir;

/// Unpacks `tests/released/NAME.tar.gz`.
pub(super) fn unpack(name: &str) -> TempDir {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("released/{name}.tar.gz"));
    let directory = tempfile::tempdir().expect("a directory for the files");
    let unpacked = Command::new("tar")
        .arg("xzf")
        .arg(archive)
        .current_dir(directory.path())
        .status();
    assert!(unpacked.expect("tar runs").success());
    directory
}

pub(super) fn lines(text: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).expect("a line is a JSON document");
    text.lines().filter(|line| !line.is_empty()).map(parse).collect()
}

/// Returns the records of a node. `query` follows `?prefix=`.
pub(super) fn listing(node: &Node, query: &str) -> Vec<Value> {
    let answer = ureq::get(node.url(&format!("/v1/kv?prefix={query}")))
        .header("Accept", "application/x-ndjson")
        .call();
    let text = answer.expect("a listing").body_mut().read_to_string();
    lines(&text.expect("a whole listing"))
}

/// Each field of the released answer has the same value today.
#[track_caller]
pub(super) fn assert_same_records(now: &[Value], released: &[Value]) {
    assert!(!released.is_empty(), "the released version stored something");
    assert_eq!(now.len(), released.len(), "number of records");
    for (now, released) in now.iter().zip(released) {
        let fields = released.as_object().expect("a record is an object");
        for (name, value) in fields {
            assert_eq!(&now[name], value, "field {name} of {released}");
        }
    }
}

pub(super) fn cluster_version(node: &Node) -> Value {
    node.http().get_path("/status").expect("an answer").body["cluster_version"].take()
}
