//! Short writes, short reads and interrupted calls, in all files that the server and `kvctl backup` write, lose nothing and do not
//! look like damage.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use raftkv_harness::{Binaries, Cluster, Links, incompressible};
use serde_json::json;

/// Compiles a library for `LD_PRELOAD`.
pub(crate) fn compiled(directory: &Path, text: &str) -> PathBuf {
    let (source, library) = (directory.join("preloaded.c"), directory.join("preloaded.so"));
    fs::write(&source, text).expect("the directory is writable");
    let mut compiler = Command::new("cc");
    compiler.args(["-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"]);
    let status = compiler.args([&library, &source]).status();
    assert!(status.expect("a C compiler").success());
    library
}

#[test]
fn short_and_interrupted_writes_leave_intact_files() {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &["--log-segment-mib", "1"]);
    let library = compiled(cluster.directory(), include_str!("short_writes.c"));
    let preloaded = |program: &Path| {
        let mut command = Command::new(program);
        command.env("LD_PRELOAD", &library);
        command
    };
    let run = |command: &mut Command| {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    // Long keys make the index of a table larger than the engine's buffer.
    let (programs, value) = (Binaries::get(), incompressible(5000));
    let key = |number: usize| format!("{number:04000}");
    let restart_and_read = |cluster: &mut Cluster, keys: usize| {
        cluster.node_mut(0).start_with(preloaded(&programs.server));
        cluster.wait_until_ready();
        for number in 0..keys {
            assert!(
                cluster.get(0, &key(number)).body["value"] == *value,
                "key {number}"
            );
        }
    };
    let backup = cluster.directory().join("backup");
    for round in 0..5 {
        restart_and_read(&mut cluster, round * 40);
        for number in round * 40..(round + 1) * 40 {
            assert_eq!(cluster.set(0, &key(number), &value).status, 200);
        }
        drop(fs::remove_file(&backup));
        let mut kvctl = preloaded(&programs.kvctl);
        run(kvctl
            .args(["--endpoints", &cluster.endpoints()[0], "backup"])
            .arg(&backup));
        cluster.node_mut(0).kill9();
    }
    let directory = cluster.data_directory(0);
    let mut server = preloaded(&programs.server);
    run(server
        .args(["recover", "--new-cluster", "--data-dir"])
        .arg(&directory));
    restart_and_read(&mut cluster, 200);
    cluster.restore(0, &backup);
    restart_and_read(&mut cluster, 200);
    let output = cluster.node(0).output();
    assert!(!output.contains("damaged"), "{}", cluster.node(0).output_tail());
}

#[test]
fn short_and_interrupted_reads_of_tables_are_no_damage() {
    let mut cluster = Cluster::start(1);
    let (keys, text) = (2000, incompressible(2400));
    let value = |number: usize| &text[number..][..400];
    for first in (0..keys).step_by(100) {
        let put = |number| json!({"put": {"key": format!("k{number:04}"), "value": value(number)}});
        let body = json!({"then": Vec::from_iter((first..first + 100).map(put))}).to_string();
        assert_eq!(
            cluster
                .node(0)
                .http()
                .post("/v1/txn", body.as_bytes())
                .unwrap()
                .status,
            200
        );
    }
    // A backup begins with a flush.
    assert!(cluster.kvctl().output(&["backup", "-"], b"").status.success());
    let library = compiled(cluster.directory(), include_str!("short_writes.c"));
    // Each start empties the cache of blocks.
    for path in ["/v1/kv?limit=2000", "/v1/kv?limit=2000&reverse=true", ""] {
        cluster.node_mut(0).kill9();
        let mut server = Command::new(&Binaries::get().server);
        server.env("LD_PRELOAD", &library).env("SHORT_READS", "1");
        cluster.node_mut(0).start_with(server);
        cluster.wait_until_ready();
        let mut found = match path {
            "" => Vec::from_iter(
                (0..keys)
                    .step_by(5)
                    .map(|number| cluster.get(0, &format!("k{number:04}")).body),
            ),
            path => cluster.node(0).http().get_path(path).unwrap().body["kvs"]
                .as_array()
                .expect(path)
                .clone(),
        };
        found.sort_by_key(|record| record["key"].to_string());
        let expected = (0..keys).step_by(if path.is_empty() { 5 } else { 1 }).map(value);
        assert!(
            found
                .iter()
                .map(|record| record["value"].as_str().unwrap())
                .eq(expected),
            "{path}"
        );
    }
    assert!(
        !cluster.node(0).output().contains("damaged"),
        "{}",
        cluster.node(0).output_tail()
    );
}
