//! Short writes and interrupted calls, in all files that the server and `kvctl backup` write, lose nothing and do not
//! look like damage.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use raftkv_harness::{Binaries, Cluster, Links, incompressible};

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
