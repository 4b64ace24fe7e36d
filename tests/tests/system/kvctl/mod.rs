//! Tests of `kvctl` beyond single keys: transactions, counters, export and import, and listings with an
//! unambiguous format.

mod cli;
mod copies;
mod daily;
mod every_day;
mod help;
mod if_absent;
mod input;
mod passwords;
mod preview;
mod several_clusters;
mod signals;
mod sync;
mod usage;
mod watch_into;

use raftkv_harness::{Cluster, Kvctl, ok};
use serde_json::{Value, json};

const USAGE: Option<i32> = Some(2);
const UNAVAILABLE: Option<i32> = Some(3);
const CONDITION_FAILED: Option<i32> = Some(4);

#[test]
fn a_transaction_is_read_from_a_file_or_standard_input() {
    let cluster = Cluster::start(3);
    let kvctl = cluster.node(0).kvctl();
    let text = "if\n  absent seat/12\nthen\n  put seat/12 \"Alice B.\" previous\n  increment sold 2\nelse\n  get seat/12\n";
    assert_eq!(
        ok(kvctl.run_with_input(&["txn"], text.as_bytes())),
        "the conditions hold, revision 2\nput\nincrement\t2\n"
    );
    let file = cluster.directory().join("claim.txn");
    std::fs::write(&file, text).expect("written");
    let file = file.to_str().expect("a text");
    let again = kvctl.run(&["txn", file]);
    assert_eq!(again.code, CONDITION_FAILED, "{again:?}");
    assert_eq!(
        again.stdout,
        "the conditions do not hold, revision 2\nget\tseat/12\tAlice B.\n"
    );
    let again = kvctl.run(&["txn", file, "--output", "json"]);
    let document: Value = serde_json::from_str(&again.stdout).expect("a document");
    assert_eq!(document["succeeded"], false, "{document}");
    assert_eq!(
        document["results"][0]["get"]["kvs"][0]["value"], "Alice B.",
        "{document}"
    );
    let wrong = kvctl.run_with_input(&["txn", "-"], b"put a 1\nput b\n");
    assert_eq!(wrong.code, USAGE, "{wrong:?}");
    assert!(wrong.stderr.contains("line 2, column 6"), "{wrong:?}");
    assert_eq!(kvctl.run(&["get", "a"]).code, Some(1), "nothing was sent");
    let unguarded = kvctl.run_with_input(&["txn", "--guarded"], b"put a 1");
    assert_eq!(unguarded.code, USAGE, "{unguarded:?}");
}

#[test]
fn increment_prints_the_sum() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    assert_eq!(ok(kvctl.run(&["increment", "n"])), "1\n");
    assert_eq!(ok(kvctl.run(&["increment", "n", "41"])), "42\n");
    assert_eq!(ok(kvctl.run(&["increment", "n", "-50"])), "-8\n");
    let document = ok(kvctl.run(&["increment", "n", "8", "--output", "json"]));
    let document: Value = serde_json::from_str(&document).expect("a document");
    assert_eq!(document, json!({"key": "n", "value": 0, "revision": 5}));
    ok(kvctl.run(&["set", "word", "x"]));
    let refused = kvctl.run(&["increment", "word"]);
    assert_eq!(refused.code, CONDITION_FAILED, "{refused:?}");
}

#[test]
fn a_set_keeps_the_lease_of_a_key_if_it_is_asked_to() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    let lease = ok(kvctl.run(&["lease", "grant", "600s"])).trim().to_owned();
    ok(kvctl.run(&["set", "kept", "1", "--lease", &lease]));
    ok(kvctl.run(&["set", "kept", "2", "--keep-lifetime"]));
    let document = ok(kvctl.run(&["get", "kept", "--output", "json"]));
    let document: Value = serde_json::from_str(&document).expect("a document");
    assert_eq!(document["kvs"][0]["lease"], *lease, "{document}");
    ok(kvctl.run(&["set", "lost", "1", "--lease", &lease]));
    ok(kvctl.run(&["set", "lost", "2"]));
    ok(kvctl.run(&["lease", "revoke", &lease]));
    assert_eq!(ok(kvctl.run(&["get", "--prefix", ""])), "lost\t2\n");
}

#[test]
fn what_listings_print_can_not_be_misread() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    let watch = kvctl.start(&["watch", "--prefix", "", "--from-revision", "1"]);
    ok(kvctl.run_with_input(&["set", "a\tb"], b"line\nwith \\ and \xff"));
    assert_eq!(
        ok(kvctl.run(&["get", "--prefix", ""])),
        "a\\tb\tline\\nwith \\\\ and \\xff\n"
    );
    assert_eq!(
        watch.line(raftkv_harness::Deadline::seconds(60)),
        "put\t2\ta\\tb\tline\\nwith \\\\ and \\xff"
    );
    let raw = ok(kvctl.run(&["get", "a\tb"]));
    assert!(
        raw.starts_with("line\nwith \\ and ") && raw.ends_with('\n'),
        "{raw}"
    );
    ok(kvctl.run(&["set", "a\tb", "v"]));
    let table =
        "KEY   CREATED  MODIFIED  VERSION  LEASE  VALUE\na\\tb  2        3         2        -      v\n";
    for line in [
        ["--output", "table", "get", "--prefix", ""],
        ["get", "--prefix", "", "--output", "table"],
    ] {
        assert_eq!(ok(kvctl.run(&line)), table);
    }
    let empty = ok(kvctl.run(&["get", "--prefix", "none/", "--output", "table"]));
    assert_eq!(empty, "KEY  CREATED  MODIFIED  VERSION  LEASE  VALUE\n");
}

#[test]
fn a_table_has_no_header_when_no_server_can_be_reached() {
    // No process listens on port 1.
    let kvctl = Kvctl::new(&[1]);
    let failed = kvctl.run(&["get", "--prefix", "", "--output", "table", "--timeout", "200ms"]);
    assert_eq!(
        (failed.code, failed.stdout.as_str()),
        (UNAVAILABLE, ""),
        "{failed:?}"
    );
}

#[test]
fn what_was_exported_is_imported_as_it_was() {
    let (from, to) = (Cluster::start(1), Cluster::start(3));
    let (source, target) = (from.node(0).kvctl(), to.node(0).kvctl());
    ok(source.run(&["set", "a/text", "two\nlines"]));
    ok(source.run_with_input(&["set", "a/bytes"], b"\xff\0"));
    ok(source.run(&["set", "b", "not wanted"]));
    for number in 0..1_200 {
        let reply = from.node(0).http().set(&format!("a/{number:04}"), "v");
        assert_eq!(reply.expect("an answer").status, 200);
    }
    let lease = ok(source.run(&["lease", "grant", "600s"])).trim().to_owned();
    ok(source.run(&["set", "a/leased", "v", "--lease", &lease]));
    let file = from.directory().join("keys.jsonl");
    let file = file.to_str().expect("a text");
    let exported = source.run(&["export", file, "--prefix", "a/"]);
    assert_eq!(
        (exported.code, exported.stdout.as_str()),
        (Some(0), ""),
        "{exported:?}"
    );
    assert!(exported.stderr.contains("1203 keys"), "{exported:?}");
    let streamed = ok(source.run(&["export", "--prefix", "a/"]));
    let written = std::fs::read_to_string(file).expect("written");
    assert_eq!(streamed, written);

    ok(source.run(&["delete", "a/leased"]));
    assert_eq!(ok(source.run(&["import", file])), "imported 1203 keys\n");
    assert!(ok(source.run(&["lease", "get", &lease])).ends_with("\na/leased\n"));

    assert_eq!(target.run(&["import", file]).code, USAGE, "the lease is missing");
    let import = ["import", "--skip-missing-leases"];
    assert_eq!(
        ok(target.run(&[&import[..], &[file]].concat())),
        "imported 1202 keys\n"
    );
    let records = |export: &str| {
        let permanent = export
            .lines()
            .filter(|line| line.contains("\"key\"") && !line.contains("lease"));
        Vec::from_iter(permanent.map(str::to_owned))
    };
    let exported_again = ok(target.run(&["export"]));
    assert_eq!(records(&exported_again), records(&written));
    ok(target.run(&["set", "a/0000", "changed"]));
    ok(target.run(&["delete", "a/0001"]));
    assert_eq!(
        ok(target.run_with_input(&[&import[..], &["--if-absent"]].concat(), written.as_bytes())),
        "imported 1 key, skipped 1201 existing keys\n"
    );
    assert_eq!(ok(target.run(&["get", "a/0000"])), "changed\n");
    // A key that occurs twice gets the value of the last line.
    let lines = b"{\"key\":\"k\",\"value\":\"1\"}\n\n{\"key\":\"k\",\"value\":\"2\"}\n";
    assert_eq!(ok(target.run_with_input(&["import"], lines)), "imported 2 keys\n");
    assert_eq!(ok(target.run(&["get", "k"])), "2\n");
    let wrong = target.run_with_input(&["import"], b"{\"key\":\"k\",\"value\":\"3\"}\n{\"key\":\"l\"}\n");
    assert_eq!(wrong.code, USAGE, "{wrong:?}");
    assert!(
        wrong.stderr.contains("line 2") && wrong.stderr.contains("nothing was written"),
        "{wrong:?}"
    );
    assert_eq!(ok(target.run(&["get", "k"])), "2\n");
}

#[test]
fn a_limit_shows_its_prefix_as_listings_do() {
    let cluster = crate::start_nodes(1);
    let set = ok(cluster
        .kvctl()
        .run(&["limit", "set", "--prefix", "größe/", "--rate", "5"]));
    assert!(set.contains("größe/"), "{set}");
    raftkv_harness::eventually("the limit in the status", || {
        cluster
            .kvctl()
            .run(&["status"])
            .stderr
            .contains("prefix \"größe/\"")
    });
}

#[test]
fn the_setup_offers_no_flag_that_it_refuses() {
    let help = ok(Kvctl::new(&[1]).run(&["auth", "setup", "--help"]));
    assert!(
        help.contains("--new-password-file") && !help.contains("--no-password"),
        "{help}"
    );
}
