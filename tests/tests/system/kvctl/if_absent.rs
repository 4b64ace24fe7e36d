//! `role add` and `user add` in scripts that run again.

use raftkv_harness::ok;

use super::CONDITION_FAILED;
use crate::start_nodes;

#[test]
fn a_repeated_add_changes_nothing_and_succeeds_only_with_the_flag() {
    let cluster = start_nodes(1);
    let kvctl = cluster.kvctl();
    let run = |line: &str, input: &str| {
        let words = Vec::from_iter(line.split(' ').chain(["--timeout=60s"]));
        kvctl.run_with_input(&words, input.as_bytes())
    };
    ok(run("role add pay --if-absent", ""));
    ok(run("role grant pay read --prefix pay/", ""));
    let revision = ok(run("user add anna --role pay --if-absent", "first"));

    assert_eq!(run("role add pay", "").code, CONDITION_FAILED);
    assert_eq!(run("user add anna", "second").code, CONDITION_FAILED);
    // Each change of a role, a user or a password would raise the revision.
    assert_eq!(ok(run("role add pay --if-absent", "")), revision);
    assert_eq!(
        ok(run("user add anna --role root --if-absent", "second")),
        revision
    );
    assert_eq!(ok(run("user add anna --if-absent", "")), revision);
    assert_eq!(ok(run("user get anna", "")), "anna  pay  password\n");
    assert_eq!(
        run("user add ben --role none --no-password --if-absent", "").code,
        Some(1)
    );
}
