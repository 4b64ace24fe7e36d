//! `import --dry-run`, and inputs of `import` that must not pass for others.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_harness::{Cluster, Kvctl, PortBlock, Printed, ok};
use serde_json::json;

use crate::kvctl::daily::document;
use crate::start_nodes;

fn run(cluster: &Cluster, line: &str, input: &str) -> Printed {
    let words = Vec::from_iter(line.split(' ').chain(["--timeout=60s"]));
    cluster.kvctl().run_with_input(&words, input.as_bytes())
}

#[test]
fn a_dry_run_names_each_change_and_needs_only_the_right_to_read() {
    let cluster = start_nodes(1);
    let kvctl = |line: &str| ok(run(&cluster, line, ""));
    let lease = kvctl("lease grant 1h");
    let puts = format!(
        "put a/same 1\nput a/other 1\nput a/gets 1\nput a/loses 1 ttl 1h\nput a/leased 1 lease {lease}"
    );
    ok(run(&cluster, "txn", &puts));
    for line in [
        "user add root --no-password --role root",
        "auth public a/",
        "token issue root",
    ] {
        kvctl(line);
    }
    kvctl("auth enable");
    let input = r#"{"key":"a/new\n","value":"1"} {"key":"a/same","value":"1"} {"key":"a/other","value":"2"}
        {"key":"a/gets","value":"1","ttl":60} {"key":"a/loses","value":"1"} {"key":"a/leased","value":"1"}
        {"key":"a/over","value":"1","remaining_seconds":0}"#;
    assert_eq!(run(&cluster, "import", input).code, Some(2), "it may not write");
    let before = kvctl("get --prefix a/ -o json");
    assert_eq!(
        ok(run(&cluster, "import --dry-run", input)),
        "new\ta/new\\n\nchanged\ta/other\nlifetime\ta/gets\nlifetime\ta/loses\nlifetime\ta/leased\n\
         dry run: 1 new, 1 changed, 1 unchanged, 3 with another lifetime, 1 left out; nothing was written\n"
    );
    assert_eq!(
        document(run(&cluster, "import --dry-run --if-absent -o json", input)),
        json!({
            "dry_run": true, "changes": [{"change": "new", "key": "a/new\n"}],
            "new": 1, "changed": 0, "lifetime": 0, "unchanged": 0, "skipped": 5, "left_out": 1,
        })
    );
    let nothing = document(run(&cluster, "import --dry-run -o json", "[]"));
    assert_eq!(nothing["changes"], json!([]));
    let denied = run(&cluster, "import --dry-run", r#"{"key":"b","value":"1"}"#);
    assert_eq!((denied.code, &*denied.stdout), (Some(2), ""), "{denied:?}");
    assert_eq!(kvctl("get --prefix a/ -o json"), before);
}

#[test]
fn the_end_of_a_long_listing_tells_its_store() {
    let cluster = start_nodes(1);
    let record = |number: u32| {
        let key = STANDARD.encode(format!("k/{number:04}"));
        json!({"key": key, "mod_revision": 2, "value": "ZGIx", "version": 1})
    };
    let records = json!(Vec::from_iter((0..1100).map(record)));
    let of_etcd = format!(r#"{{"kvs":{records},"header":{{"revision":2}}}}"#);
    assert_eq!(ok(run(&cluster, "import", &of_etcd)), "imported 1100 keys\n");
    assert_eq!(ok(run(&cluster, "get k/1099", "")), "db1\n");
    ok(run(&cluster, "set k/0700 other", ""));
    assert_eq!(
        ok(run(&cluster, "import --dry-run", &of_etcd)),
        "changed\tk/0700\ndry run: 0 new, 1 changed, 1099 unchanged; nothing was written\n"
    );
    let of_raftkv = format!(r#"{{"kvs":{records},"revision":2}}"#);
    let preview = document(run(&cluster, "import --dry-run -o json", &of_raftkv));
    assert_eq!(preview["new"], 1100);
    assert_eq!(preview["changes"][1099]["key"], record(1099)["key"]);
}

#[test]
fn a_failed_export_fails_the_import_of_its_pipeline() {
    let cluster = start_nodes(1);
    let unused = PortBlock::take().expect("free ports");
    for failed in [
        Kvctl::new(&[unused.port(0)]).run(&["export", "--timeout=200ms"]),
        run(&cluster, "export - --at-revision 99", ""),
        run(&cluster, "export --at-revision never", ""),
        run(&cluster, "export --user root --password-file missing", ""),
    ] {
        let import = run(&cluster, "import", &failed.stdout);
        assert_eq!(import.code, Some(2), "{failed:?} {import:?}");
        assert!(import.stderr.contains("kvctl export has failed"), "{import:?}");
    }
    // A killed program leaves no mark.
    let empty = run(&cluster, "import", "");
    assert!(
        empty.code == Some(2) && empty.stderr.contains("the input is empty"),
        "{empty:?}"
    );
}
