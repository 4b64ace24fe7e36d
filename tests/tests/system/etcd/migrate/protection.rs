//! A migration neither publishes protected keys nor destroys what it was not asked to.

use raftkv_harness::{Cluster, Printed, eventually, ok};

use super::{finish, finish_with};
use crate::start_nodes;

const ETCD_USER: &str = "--etcd-user=root:secret";
const ROOT: &str = "--user=root:secret";

#[track_caller]
fn assert_needs(printed: &Printed, flag: &str) {
    assert!(
        printed.code == Some(2) && printed.stderr.contains(&format!("add {flag}")),
        "{printed:?}"
    );
}

fn protect(cluster: &Cluster) {
    ok(cluster
        .kvctl()
        .run_with_input(&["auth", "setup", "--timeout=60s"], b"secret"));
}

fn protected_source() -> Cluster {
    let from = start_nodes(1);
    from.set(0, "app/secret", "1");
    protect(&from);
    from
}

#[test]
fn the_copied_users_protect_the_keys_from_the_start() {
    let (from, to) = (protected_source(), start_nodes(1));
    let running = to.kvctl().start(&[
        "migrate",
        "--timeout=60s",
        "--from-etcd",
        &from.url(0, ""),
        ETCD_USER,
    ]);
    eventually("the copy", || {
        assert_ne!(to.get(0, "app/secret").status, 200);
        to.kvctl().run(&["get", "app/secret", ROOT]).stdout == "1\n"
    });
    assert_eq!(to.get(0, "app/secret").status, 401);
    drop(running);
    let anonymous = to.kvctl().run(&["migrate", "--abandon"]);
    assert!(anonymous.stderr.contains("log in as"), "{anonymous:?}");
    ok(finish_with(&from, &to, &[ETCD_USER, "--timeout=60s"]));
    ok(to.kvctl().run(&["set", "own", "1", ROOT, "--timeout=60s"]));
    assert_eq!(to.get(0, "app/secret").status, 401);
}

#[test]
fn without_copied_users_the_cluster_needs_protection_of_its_own() {
    let (from, to) = (protected_source(), start_nodes(1));
    let prefix = [ETCD_USER, "--timeout=60s", "--prefix=app/"];
    assert_needs(&finish_with(&from, &to, &prefix), "--allow-public");
    // A role of its own keeps the users of etcd out.
    ok(to.kvctl().run(&["role", "add", "own"]));
    assert_needs(&finish_with(&from, &to, &prefix[..2]), "--allow-public");
    assert_eq!(to.get(0, "app/secret").status, 404);

    protect(&to);
    let publish = |prefix| ok(to.kvctl().run(&["auth", "public", prefix, ROOT, "--timeout=60s"]));
    publish("app/docs/");
    assert_needs(&finish_with(&from, &to, &prefix), "--allow-public");
    publish("docs/");
    ok(finish_with(&from, &to, &prefix));
    assert_eq!(to.get(0, "app/secret").status, 401);
}

#[test]
fn the_history_of_other_keys_ends_only_on_request() {
    let (from, to) = (start_nodes(1), start_nodes(1));
    from.set(0, "app/a", "1");
    to.set(0, "other", "old");
    to.set(0, "other", "new");
    let past = || to.kvctl().run(&["get", "other", "--at-revision=2"]);
    assert_needs(&finish(&from, &to, &["--prefix=app/"]), "--force");
    assert_needs(&finish(&from, &to, &["--prefix=", "--overwrite"]), "--all");
    assert_eq!((ok(past()).as_str(), to.get(0, "app/a").status), ("old\n", 404));
    ok(finish(&from, &to, &["--prefix=app/", "--force"]));
    assert_ne!(past().code, Some(0));
    // The revisions are high enough now, so a further prefix ends no history.
    ok(finish(&from, &to, &["--prefix=more/"]));
}
