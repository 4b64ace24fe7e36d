//! This package selects the features of the whole workspace.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns each crate that the tests of these packages need, with its features.
fn features(selection: &str) -> BTreeSet<String> {
    let tree = [
        "tree",
        "--offline",
        "--prefix=none",
        "--format={p} [{f}]",
        selection,
    ];
    let output = Command::new(env!("CARGO")).args(tree).output();
    let output = output.expect("cargo runs");
    assert!(output.status.success(), "{output:?}");
    let tree = String::from_utf8_lossy(&output.stdout);
    let crates = tree.lines().filter(|line| !line.is_empty());
    crates.map(|line| line.replace(" (*)", "")).collect()
}

#[test]
fn no_crate_gets_other_features_than_in_the_whole_workspace() {
    let (all, own) = (features("--workspace"), features("--package=raftkv-features"));
    let missing = Vec::from_iter(all.difference(&own));
    assert!(
        missing.is_empty(),
        "add to tests/features/Cargo.toml: {missing:#?}"
    );
    assert_ne!(features("--package=raftkv-node"), all);
}
