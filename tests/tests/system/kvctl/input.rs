//! Tests of kvctl with the files, locks and habits of other programs, and on a terminal.

use std::io::Write;
use std::process::{Command, Stdio};

use raftkv_harness::{Binaries, Cluster, Deadline, Kvctl, Printed, agent, ok};
use serde_json::Value;

fn start() -> (Cluster, Kvctl) {
    let cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    (cluster, kvctl)
}

/// Runs a command line whose arguments contain no spaces.
fn run(kvctl: &Kvctl, line: &str) -> Printed {
    kvctl.run(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn post(cluster: &Cluster, path: &str, body: &str) {
    let reply = cluster
        .node(0)
        .http()
        .post(path, body.as_bytes())
        .expect("an answer");
    assert_eq!(reply.status, 200, "{reply:?}");
}

#[track_caller]
fn assert_says(printed: &Printed, code: i32, message: &str) {
    assert!(
        printed.code == Some(code) && printed.stderr.contains(message),
        "{printed:?}"
    );
}

/// Runs a shell command on a terminal, and returns the screen.
fn on_terminal(cluster: &Cluster, command: &str, typed: &str) -> String {
    let mut script = Command::new("script")
        .args(["-qec", command, "/dev/null"])
        .env("KVCTL", &Binaries::get().kvctl)
        .env("KVCTL_ENDPOINTS", &cluster.endpoints()[0])
        .env("SHELL", "/bin/sh")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script of util-linux runs");
    let mut keyboard = script.stdin.take().expect("a pipe");
    keyboard.write_all(typed.as_bytes()).expect("it reads");
    String::from_utf8(script.wait_with_output().expect("it ends").stdout).expect("text")
}

#[test]
fn an_etcd_holder_with_a_short_lease_id_excludes_kvctl() {
    let (cluster, kvctl) = start();
    let soon = Deadline::seconds(60);
    post(&cluster, "/v3/lease/grant", r#"{"ID":255,"TTL":600}"#);
    post(
        &cluster,
        "/v3/election/campaign",
        r#"{"name":"am9i","lease":255,"value":"ZXRjZA=="}"#,
    );
    assert_eq!(run(&kvctl, "lock job --no-wait -- true").code, Some(4));
    let candidate = kvctl.start(&["elect", "job", "native"]);
    let observer = kvctl.start(&["elect", "job"]);
    assert_eq!(observer.line(soon), "leader\t2\tetcd");
    ok(run(&kvctl, "lease revoke ff"));
    assert!(candidate.line(soon).ends_with("\tnative"));
}

#[test]
fn a_waiter_leaves_the_queue_whenever_it_gives_up() {
    let (_cluster, kvctl) = start();
    ok(run(&kvctl, "set job/0000000000000001 holder"));
    // Some of these times end while the key is being written.
    for ms in 1..30 {
        let waited = run(&kvctl, &format!("lock job --ttl 1h --wait {ms}ms -- true"));
        assert_eq!(waited.code, Some(4), "{waited:?}");
    }
    assert_eq!(ok(run(&kvctl, "ls job/")), "job/0000000000000001\n");
}

#[test]
fn the_owner_of_a_lock_has_user_and_host() {
    let (cluster, _) = start();
    let screen = on_terminal(&cluster, r#"USER=app "$KVCTL" lock l -- "$KVCTL" get -p l/"#, "");
    assert!(screen.contains(" of app on "), "{screen}");
}

#[test]
fn import_decodes_the_dumps_of_consul_and_etcd() {
    let (_cluster, kvctl) = start();
    let consul = r#"{"key":"db","flags":42,"value":"ZGIx"}"#;
    let etcd = r#"{"key":"ZGI=","create_revision":2,"mod_revision":2,"version":1,"value":"ZGIx"}"#;
    for (input, unused) in [
        (consul.to_owned(), "flags"),
        (format!("[\n\t{}\n]\n", consul.replace(',', ",\n\t")), "flags"),
        (etcd.to_owned(), "version"),
        (
            format!(r#"{{"header":{{"revision":2}},"kvs":[{etcd}],"count":1}}"#),
            "version",
        ),
    ] {
        let imported = kvctl.run_with_input(&["import"], input.as_bytes());
        assert_eq!(ok(run(&kvctl, "get db")), "db1\n", "{imported:?}");
        assert_says(&imported, 0, unused);
        ok(run(&kvctl, "delete db"));
    }
    ok(kvctl.run_with_input(&["import", "--format", "raftkv"], consul.as_bytes()));
    assert_eq!(ok(run(&kvctl, "get db")), "ZGIx\n");
    let of_api = kvctl.run_with_input(&["import"], br#"[{"Key":"a","Flags":0,"Value":"dGVzdA=="}]"#);
    assert_says(&of_api, 2, "consul kv export");
    let incomplete = kvctl.run_with_input(&["import", "--require-complete"], br#"{"end":{"keys":2}}"#);
    assert_says(&incomplete, 2, "had 2 keys, but the input has only 0");
}

#[test]
fn import_makes_no_temporary_key_permanent() {
    let (cluster, kvctl) = start();
    post(&cluster, "/v1/leases", r#"{"id":"ff","ttl_seconds":3600}"#);
    let input = br#"{"key":"a","value":"v","ttl":3600}
        {"key":"b","value":"v","lease":"ee","remaining_seconds":3600}
        {"key":"c","value":"v","lease":"ff"}
        {"key":"d","value":"v","lease":"ee"}
        {"key":"e","value":"v","remaining_seconds":0}"#;
    assert_says(
        &kvctl.run_with_input(&["import"], input),
        2,
        "line 4 needs the lease",
    );
    let imported = kvctl.run_with_input(&["import", "--skip-missing-leases"], input);
    assert_eq!(ok(run(&kvctl, "ls")), "a\nb\nc\n");
    assert_says(&imported, 0, "left out 1 key whose lease");
    let listed: Value = serde_json::from_str(&ok(run(&kvctl, "get a b c --with-ttl -o json"))).expect("JSON");
    for index in 0..3 {
        let seconds = listed["kvs"][index]["remaining_seconds"].as_f64();
        assert!(seconds > Some(3000.0) && seconds <= Some(3600.0), "{listed}");
    }
    assert!(ok(run(&kvctl, "get c --with-ttl")).starts_with("c\tlease:3"));
    ok(kvctl.run_with_input(&["import", "--ignore-leases"], input));
    assert_eq!(ok(run(&kvctl, "get d --with-ttl")), "d\t-\tv\n");
}

#[test]
fn a_range_with_an_empty_start_asks_on_a_terminal_and_is_refused_elsewhere() {
    let (cluster, kvctl) = start();
    for command in [
        r#""$KVCTL" delete --from "" --to u"#,
        r#"echo 'delete prefix ""' | "$KVCTL" txn"#,
        r#"printf 'if\nabsent k\nelse\ndelete range "" u' | "$KVCTL" txn"#,
    ] {
        for (end, typed, shown, left) in [
            ("", "\n", "nothing was changed", "k\n"),
            ("", "y\n", "[y/N]", ""),
            (" --all", "", "revision", ""),
            (" 2>&1 | cat", "", "add --all", "k\n"),
        ] {
            ok(run(&kvctl, "set k v"));
            let screen = on_terminal(&cluster, &format!("{command}{end}"), typed);
            assert_eq!(ok(run(&kvctl, "ls")), left, "{command}{end}");
            assert!(screen.contains(shown), "{command}{end}: {screen}");
        }
    }
}

#[test]
fn edit_removes_the_whole_line_end_that_the_editor_added() {
    let (cluster, kvctl) = start();
    for (before, added, after) in [
        ("a\r\nb", r"\r\n", "a\r\nb"),
        ("a\r\nb", r"c\r\n", "a\r\nbc"),
        ("a\r", r"\n", "a\r"),
        ("a\r\n", r"b\r\n", "a\r\nb\r\n"),
    ] {
        ok(kvctl.run(&["set", "k", before]));
        on_terminal(
            &cluster,
            &format!(r#"VISUAL='printf "{added}" >>' "$KVCTL" edit k"#),
            "",
        );
        assert_eq!(ok(run(&kvctl, "get k --raw")), after);
    }
}

#[test]
fn a_value_does_not_control_the_terminal() {
    let (cluster, kvctl) = start();
    let value = "\x1b]0;\x7f\u{9b}\u{202e}\n\t\\";
    ok(kvctl.run(&["set", "k", value]));
    assert_eq!(ok(run(&kvctl, "get k")), format!("{value}\n"));
    let shown = r"\x1b]0;\x7f\xc2\x9b\xe2\x80\xae";
    assert_eq!(
        on_terminal(&cluster, r#""$KVCTL" get k"#, ""),
        format!("{shown}\r\n\t\\\r\n")
    );
    assert!(ok(run(&kvctl, "get -p k")).contains(shown));
    for line in ["get k -o json", "get -p k -o json"] {
        assert!(ok(run(&kvctl, line)).contains(r#""\u001b]0;\u007f\u009b\u202e\n\t\\""#));
    }
}

#[test]
fn durations_have_the_same_spellings_in_kvctl_and_http() {
    let (cluster, kvctl) = start();
    for ttl in ["1h30m", "1.5h"] {
        ok(kvctl.run(&["set", "native", "v", "--ttl", ttl]));
        let url = cluster.url(0, &format!("/v1/kv/query?ttl={ttl}"));
        assert_eq!(agent().put(url).send("v").expect("an answer").status(), 200);
        post(
            &cluster,
            "/set",
            r#"{"key":"body","value":"v","ttl_seconds":"5400"}"#,
        );
        let listed = ok(run(&kvctl, "get native query body --with-ttl"));
        assert_eq!(listed.matches("\t5").count(), 3, "{listed}");
    }
}

#[test]
fn a_large_sum_is_also_a_string() {
    let (_cluster, kvctl) = start();
    assert!(!ok(run(&kvctl, "increment n 9007199254740991 -o json")).contains("value_string"));
    assert!(ok(run(&kvctl, "increment n -o json")).contains(r#""value_string":"9007199254740992""#));
    let sum = ok(kvctl.run_with_input(&["txn", "-o", "json"], b"increment n"));
    assert!(sum.contains(r#""value_string":"9007199254740993""#));
}

#[test]
fn txn_reads_lines_that_end_with_cr_and_refuses_the_syntax_of_other_programs() {
    let (_cluster, kvctl) = start();
    ok(kvctl.run_with_input(&["txn"], b"put a 1 # first\rput b \"'x'\"\r"));
    for (text, message) in [
        ("put a 2\nput b 'y'", "line 2, column 1: single quotes"),
        ("\nput a 2\n\nput b 2\n\n", "etcdctl"),
        ("\nput a --ignore-value\n\n\n", "etcdctl"),
    ] {
        assert_says(&kvctl.run_with_input(&["txn"], text.as_bytes()), 2, message);
    }
    assert_eq!(ok(run(&kvctl, "get a b")), "a\t1\nb\t'x'\n");
}

#[test]
fn an_unusable_token_is_explained_and_not_repeated() {
    let (cluster, kvctl) = start();
    for line in [
        &["status", "--token", "Bearer secret"][..],
        &["status", "--token", "Bearer", "rkv_secret"],
        &["--token", "Bearer", "rkv_secret", "status"],
    ] {
        let refused = kvctl.run(line);
        assert!(
            refused.code == Some(2) && !refused.stderr.contains("secret"),
            "{refused:?}"
        );
    }
    let file = cluster.directory().join("token");
    std::fs::write(&file, b"r\0k\0v\0").expect("room");
    assert_says(
        &kvctl.run(&["ls", "--token-file", file.to_str().expect("text")]),
        2,
        "UTF-16",
    );
}
