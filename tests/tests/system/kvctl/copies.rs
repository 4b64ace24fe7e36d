//! Tests of exports, imports and deletions of many keys: no data is lost by a failed or mistyped command.

use raftkv_harness::{Binaries, Cluster, Kvctl, PortBlock, Printed, ok};

const USAGE: Option<i32> = Some(2);
const UNAVAILABLE: Option<i32> = Some(3);

#[track_caller]
fn assert_refused(printed: &Printed, code: Option<i32>, reason: &str) {
    assert_eq!(printed.code, code, "{printed:?}");
    assert!(printed.stderr.contains(reason), "{reason}: {printed:?}");
}

#[test]
fn an_export_that_fails_leaves_the_last_one() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("nightly.jsonl");
    std::fs::write(&file, "yesterday").expect("room");
    let unused = PortBlock::take().expect("free ports");
    let nobody = Kvctl::new(&[unused.port(0)]);
    let failed = nobody.run(&["export", file.to_str().expect("text")]);
    assert_eq!(failed.code, UNAVAILABLE, "{failed:?}");
    assert_eq!(std::fs::read_to_string(&file).expect("a file"), "yesterday");
}

#[test]
fn import_reads_text_as_it_is_saved() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    for key in ["a", "b"] {
        ok(kvctl.run(&["set", key, "v"]));
    }
    let exported = ok(kvctl.run(&["export"]));
    let import = |text: &[u8]| kvctl.run_with_input(&["import"], text);
    let whole = import(exported.as_bytes());
    assert!(
        whole.stderr.lines().count() == 1 && whole.stderr.contains("to take this back"),
        "{whole:?}"
    );

    let saved_by_notepad = format!("\u{feff}{}", exported.replace('\n', "\r\n"));
    assert_eq!(ok(import(saved_by_notepad.as_bytes())), "imported 2 keys\n");
    let utf_16: Vec<u8> = exported.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(
        ok(import(&[b"\xff\xfe", &utf_16[..]].concat())),
        "imported 2 keys\n"
    );
    assert_refused(&import(&utf_16), USAGE, "UTF-16");
    let backup = cluster.directory().join("backup");
    let backup = backup.to_str().expect("text");
    ok(kvctl.run(&["backup", backup]));
    assert_refused(&kvctl.run(&["import", backup]), USAGE, "raftkv restore");
    let transaction = "\u{feff}then\n  put a 5\n".as_bytes();
    ok(kvctl.run_with_input(&["txn"], transaction));
    assert_eq!(ok(kvctl.run(&["get", "a"])), "5\n");
}

#[test]
fn an_input_with_a_fault_at_its_end_writes_nothing() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    // These are more records than one transaction takes.
    let records: String = (0..600)
        .map(|number| format!("{{\"key\":\"n/{number}\",\"value\":\"v\"}}\n"))
        .collect();
    let start = "{\"start\":{}}\n";
    let large = format!(r#"{{"key":"k","value":"{}"}}"#, "-".repeat((2 << 20) + 1));
    let file = cluster.directory().join("input");
    for (before, after, reason) in [
        (start, "", "no end line"),
        (start, r#"{"end":{"keys":601}}"#, "has only 600"),
        ("", r#"{"key":"k","val"#, "ends inside"),
        ("", r#"{"key":"k"}"#, "line 601"),
        (
            "",
            r#"{"key":"k","value":"v","lease":"ee"}"#,
            "--skip-missing-leases",
        ),
        ("", r#"{"key":"k","value":"v","ttl_second":5}"#, "--force"),
        ("", &large, "the value at line 601 has 2097153 bytes"),
    ] {
        let input = [before, &records, after].concat();
        assert_refused(
            &kvctl.run_with_input(&["import"], input.as_bytes()),
            USAGE,
            reason,
        );
        std::fs::write(&file, input).expect("room");
        assert_refused(
            &kvctl.run(&["import", file.to_str().expect("text")]),
            USAGE,
            reason,
        );
    }
    let demanding = kvctl.run_with_input(&["import", "--require-complete"], records.as_bytes());
    assert_refused(&demanding, USAGE, "no end line");
    assert_eq!(ok(kvctl.run(&["get", "--prefix", "", "--count-only"])), "0\n");

    let filtered = kvctl.run_with_input(&["import"], records.as_bytes());
    assert_eq!(
        (&*filtered.stdout, &*filtered.stderr),
        (
            "imported 600 keys\n",
            "kvctl: to take this back, use kvctl undo --revision 2-3 --apply\n"
        )
    );
    let forced = kvctl.run_with_input(&["import", "--force"], [start, &records].concat().as_bytes());
    assert_eq!(ok(forced), "imported 600 keys\n");
}

#[test]
fn a_list_of_keys_empties_no_value_unless_its_format_is_named() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    ok(kvctl.run(&["set", "k", "v"]));
    let keys = br#"{"header":{"revision":2},"kvs":[{"key":"aw==","mod_revision":2,"version":1}],"count":1}"#;
    assert_refused(&kvctl.run_with_input(&["import"], keys), USAGE, "--format etcd");
    assert_eq!(ok(kvctl.run(&["get", "k"])), "v\n");
    ok(kvctl.run_with_input(&["import", "--format", "etcd"], keys));
    assert_eq!(ok(kvctl.run(&["get", "k"])), "\n");
}

#[test]
fn a_key_with_a_time_to_live_has_the_rest_of_it_after_an_import() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    ok(kvctl.run(&["set", "for-an-hour", "v", "--ttl", "1h"]));
    ok(kvctl.run(&["set", "permanent", "v"]));
    let exported = ok(kvctl.run(&["export"]));
    ok(kvctl.run(&["delete", "for-an-hour"]));
    ok(kvctl.run_with_input(&["import"], exported.as_bytes()));
    let again = ok(kvctl.run(&["export"]));
    let remaining = |text: &str| {
        let lines = text.lines().map(|line| serde_json::from_str(line).expect("JSON"));
        let records: Vec<serde_json::Value> = lines.collect();
        assert_eq!(records[2].get("ttl_seconds"), None, "{text}");
        records[1]["ttl_seconds"].as_f64().expect("a number")
    };
    assert!(
        remaining(&exported) <= 3600.0 && remaining(&exported) > 3000.0,
        "{exported}"
    );
    assert!(remaining(&again) <= remaining(&exported), "{again}");
}

#[test]
fn many_keys_are_deleted_in_portions_and_all_only_when_that_is_said() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    let lines: String = (0..10_001)
        .map(|number| format!("{{\"key\":\"n/{number}\",\"value\":\"\"}}\n"))
        .collect();
    ok(kvctl.run_with_input(&["import"], lines.as_bytes()));
    ok(kvctl.run(&["set", "other", "v"]));
    let range = ["delete", "--prefix", "n/"];
    let deleted = ok(kvctl.run(&[&range[..], &["--in-portions"]].concat()));
    assert!(deleted.starts_with("deleted 10001 keys"), "{deleted}");

    // The empty argument corresponds to `--prefix "$UNSET"` in a script.
    for unbounded in [&["delete", "--prefix", ""][..], &["delete", "--from", ""]] {
        assert_refused(&kvctl.run(unbounded), USAGE, "--all");
    }
    assert_eq!(ok(kvctl.run(&["get", "--prefix", ""])), "other\tv\n");
    ok(kvctl.run(&["delete", "--all"]));
    assert_eq!(ok(kvctl.run(&["get", "--prefix", "", "--count-only"])), "0\n");
}

#[test]
fn a_value_is_copied_as_it_is_and_never_made_up() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    ok(kvctl.run(&["set", "a", "two\nlines"]));
    assert_eq!(ok(kvctl.run(&["get", "a", "--raw"])), "two\nlines");
    // The missing argument corresponds to `set a $UNSET` with an empty standard input.
    assert_refused(&kvctl.run(&["set", "a"]), USAGE, "standard input is empty");
    assert_refused(&kvctl.run(&["set", "a", "-param"]), USAGE, "'-- -param'");
    ok(kvctl.run(&["set", "a", "--", "-param"]));
    assert_eq!(ok(kvctl.run(&["get", "a"])), "-param\n");
    ok(kvctl.run(&["set", "a", "-"]));
    assert_eq!(ok(kvctl.run(&["get", "a"])), "\n");
}

#[test]
fn variables_that_are_set_to_nothing_are_not_set() {
    let cluster = Cluster::start(1);
    let port = cluster.node(0).native_port();
    let output = std::process::Command::new(&Binaries::get().kvctl)
        .args(["set", "a", "1", "--endpoints", &format!("127.0.0.1:{port}")])
        .envs(
            [
                "KVCTL_ENDPOINTS",
                "KVCTL_TLS_CA",
                "KVCTL_TLS_CERT",
                "KVCTL_TLS_KEY",
            ]
            .map(|name| (name, "")),
        )
        .output()
        .expect("kvctl runs");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn an_export_replaces_no_file_of_a_node_and_needs_endpoints_that_are_not_empty() {
    let cluster = raftkv_harness::Cluster::start(1);
    let identity = cluster.data_directory(0).join("identity");
    let before = std::fs::read(&identity).expect("it exists");
    let refused = cluster.kvctl().run(&["export", &identity.to_string_lossy()]);
    assert!(
        refused.code == Some(2) && refused.stderr.contains("data directory"),
        "{refused:?}"
    );
    assert_eq!(std::fs::read(&identity).expect("it exists"), before);

    let mut kvctl = std::process::Command::new(&raftkv_harness::Binaries::get().kvctl);
    let refused = kvctl.env("KVCTL_ENDPOINTS", "").arg("export").output();
    assert_eq!(refused.expect("it runs").status.code(), Some(2));
}
