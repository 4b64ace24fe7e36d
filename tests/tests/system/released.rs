//! Data written by released versions opens whole: a data directory that `kill -9` left, and a backup.
//!
//! `released/COMMIT.tar.gz` holds both, made by that commit's programs, and its answers to the same questions
//! (`released/make.sh`). The current programs may answer with more fields, never with other values.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use raftkv_tests::harness::{Binaries, Deadline, Node, NodeFlags, PortBlock};
use serde_json::Value;
use tempfile::TempDir;

/// The commits whose formats are released.
const RELEASED: [&str; 1] = ["57e2480"];

const READY_SECONDS: u64 = 60;

/// The unpacked files of a released version.
struct Released {
    directory: TempDir,
    facts: Value,
}

impl Released {
    fn unpack(commit: &str) -> Released {
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("released/{commit}.tar.gz"));
        let directory = tempfile::tempdir().expect("a directory for the files");
        let unpacked = Command::new("tar")
            .arg("xzf")
            .arg(archive)
            .current_dir(directory.path())
            .status();
        assert!(unpacked.expect("tar runs").success());
        let facts = fs::read(directory.path().join("facts.json")).expect("facts.json is there");
        Released {
            directory,
            facts: serde_json::from_slice(&facts).expect("facts.json is JSON"),
        }
    }

    fn fact(&self, name: &str) -> u64 {
        self.facts[name]
            .as_u64()
            .unwrap_or_else(|| panic!("no number {name}"))
    }

    /// The records at `revision`, as the released version listed them.
    fn records(&self, revision: u64) -> Vec<Value> {
        let file = self.directory.path().join(format!("{revision}.ndjson"));
        lines(&fs::read_to_string(file).expect("the listing is there"))
    }

    /// Starts the current server on the data in `data`.
    fn serve(&self, data: &str) -> Node {
        let ports = PortBlock::take().expect("free ports");
        let (native, http) = (ports.port(0), ports.port(1));
        let flags = format!("--id n1 --listen 127.0.0.1:{native} --http 127.0.0.1:{http} --data-dir {data}");
        let flags = NodeFlags {
            name: "n1".to_owned(),
            arguments: flags.split(' ').map(str::to_owned).collect(),
            http_port: http,
            native_port: native,
        };
        let mut node = Node::new(flags, self.directory.path());
        node.start();
        node.wait_until_ready(Deadline::seconds(READY_SECONDS));
        node
    }
}

fn lines(text: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).expect("a line is a JSON document");
    text.lines().filter(|line| !line.is_empty()).map(parse).collect()
}

fn url(node: &Node, path: &str) -> String {
    format!("http://127.0.0.1:{}{path}", node.http_port())
}

fn listing(node: &Node, query: &str) -> Vec<Value> {
    let answer = ureq::get(url(node, &format!("/v1/kv?prefix={query}")))
        .header("Accept", "application/x-ndjson")
        .call();
    let text = answer.expect("a listing").body_mut().read_to_string();
    lines(&text.expect("a whole listing"))
}

/// Each field of the released answer has the same value today.
#[track_caller]
fn assert_same_records(now: &[Value], released: &[Value]) {
    assert!(!released.is_empty(), "the released version stored something");
    assert_eq!(now.len(), released.len(), "number of records");
    for (now, released) in now.iter().zip(released) {
        let fields = released.as_object().expect("a record is an object");
        for (name, value) in fields {
            assert_eq!(&now[name], value, "field {name} of {released}");
        }
    }
}

#[test]
fn data_directories_of_released_versions_open_whole() {
    for commit in RELEASED {
        let released = Released::unpack(commit);
        let node = released.serve("node");
        assert_same_records(&listing(&node, ""), &released.records(released.fact("last")));
        for revision in ["first", "saved", "last"].map(|name| released.fact(name)) {
            let past = listing(&node, &format!("&revision={revision}"));
            assert_same_records(&past, &released.records(revision));
        }
        let lease = released.facts["lease"].as_str().expect("the id of a lease");
        let lease = node.http().get_path(&format!("/v1/leases/{lease}"));
        assert_eq!(lease.expect("an answer").status, 200, "the lease is alive");

        // The write that this key names was applied by the released version: it is answered, not applied again.
        let repeated = ureq::post(url(&node, "/v1/increment"))
            .header("Idempotency-Key", "order-17")
            .send(r#"{"key":"sold","by":5}"#);
        let text = repeated.expect("an answer").body_mut().read_to_string();
        let repeated = lines(&text.expect("a whole answer"));
        assert_same_records(&repeated, &[released.facts["once"].clone()]);

        let set = node.http().set("new", "written today").expect("an answer");
        assert_eq!(set.revision(), Some(released.fact("last") + 1));
    }
}

#[test]
fn backups_of_released_versions_are_restored_whole() {
    for commit in RELEASED {
        let released = Released::unpack(commit);
        let data = PathBuf::from("restored");
        let restored = Command::new(&Binaries::get().server)
            .args(["restore", "backup", "--id", "n1", "--data-dir"])
            .arg(&data)
            .current_dir(released.directory.path())
            .status();
        assert!(restored.expect("the server runs").success());
        let node = released.serve("restored");
        assert_same_records(&listing(&node, ""), &released.records(released.fact("saved")));
    }
}
