//! Tests that the product contains no planted bug.
//!
//! The server of the tests has them, switched off. Its release build does not compile with them (`server/src/main.rs`).
//! Each is enabled by its name, so a program that contains one also contains the name. `packaging/build` looks for that.

use std::process::{Command, Output};

use raftkv_harness::Binaries;

fn run(program: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    command.output().expect("the program runs")
}

#[test]
fn only_the_simulator_has_planted_bugs_in_a_release_build() {
    let features = |selection: &[&str]| {
        let tree = ["tree", "--offline", "--edges=normal,build", "--format={p} [{f}]"];
        let output = run(env!("CARGO"), &[&tree, selection].concat());
        assert!(output.status.success(), "{output:?}");
        let tree = String::from_utf8_lossy(&output.stdout);
        let raft = tree.lines().find(|line| line.contains("raftkv-raft "));
        ["simulation", "release_without_hooks"].map(|feature| raft.expect("the crate").contains(feature))
    };
    assert_eq!(features(&[]), [false, true]);
    assert_eq!(features(&["--workspace"]), [true, true]);
    assert_eq!(features(&["--package=raftkv-simulator"]), [true, false]);
}

#[test]
fn a_server_with_planted_bugs_is_not_packaged() {
    let programs = Binaries::get().server.parent().expect("a directory");
    let out = tempfile::tempdir().expect("a directory");
    let (programs, out) = (programs.to_string_lossy(), out.path().to_string_lossy());
    let output = run(
        "packaging/build",
        &["--tar-only", "--binaries", &programs, "--out", &out],
    );
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && message.contains("planted bugs"),
        "{output:?}"
    );
}
