//! What a node must not take for granted: a strict umask, and a sensible clock.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use raftkv_harness::{eventually, get, post};
use raftkv_server::testing::TestServer;

use super::server;

fn is_private(path: &Path) -> bool {
    // A temporary file can be gone by now.
    fs::metadata(path).map_or(true, |metadata| metadata.permissions().mode() & 0o077 == 0)
}

#[test]
fn a_node_creates_private_files_whatever_the_umask_is() {
    let parent = tempfile::tempdir().expect("a directory");
    let data = parent.path().join("data");
    let node = TestServer::start(&data, "--http 127.0.0.1:0", |_| {}).expect("a node");
    let url = |path: &str| format!("http://{}{path}", node.http_address().expect("a port"));
    eventually("the node is ready", || get(&url("/readyz")).status == 200);
    assert_eq!(post(&url("/set"), r#"{"key":"a","value":"1"}"#).status, 200);
    node.stop().expect("it stops");
    let entries = fs::read_dir(&data).expect("it exists");
    let paths: Vec<_> = entries
        .map(|entry| entry.expect("an entry").path())
        .chain([data])
        .collect();
    let open: Vec<_> = paths.iter().filter(|path| !is_private(path)).collect();
    assert!(paths.len() > 3 && open.is_empty(), "{open:?} of {paths:?}");
}

#[test]
fn a_clock_before_1970_or_after_9999_ends_the_server_with_advice() {
    let directory = tempfile::tempdir().expect("a directory");
    let [library, switch, data] = ["clock.so", "switch", "data"].map(|name| directory.path().join(name));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/process/wrong_clock.c");
    let mut compiler = Command::new("cc");
    compiler
        .args(["-Wall", "-Werror", "-shared", "-fPIC", source, "-o"])
        .arg(&library);
    assert!(compiler.status().expect("a C compiler").success());
    let start = |seconds: &str| {
        let mut command = server(&["--id", "n1", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"]);
        command.arg("--data-dir").arg(&data).stderr(Stdio::piped());
        command
            .env("LD_PRELOAD", &library)
            .env("WRONG_CLOCK", &switch)
            .env("WRONG_SECONDS", seconds);
        command.spawn().expect("it runs")
    };
    fs::write(&switch, "").expect("a file");
    for (seconds, year) in [("-100000", "before 1970"), ("253402300800", "after 9999")] {
        let ended = start(seconds).wait_with_output().expect("it ends");
        let said = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(ended.status.code(), Some(1), "{said}");
        assert!(
            said.contains(year) && said.contains("set the clock") && !data.exists(),
            "{said}"
        );
    }
}
