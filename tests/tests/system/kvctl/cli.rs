//! Tests of `kvctl` from the view of scripts: output, exit codes, messages.

use raftkv_harness::{Cluster, Deadline, Exit, Kvctl, PortBlock, Printed, RunningKvctl, ok};
use serde_json::Value;

const NOT_FOUND: Option<i32> = Some(1);
const USAGE: Option<i32> = Some(2);
const UNAVAILABLE: Option<i32> = Some(3);
const CONDITION_FAILED: Option<i32> = Some(4);

#[track_caller]
fn json(printed: Printed) -> Value {
    let text = ok(printed);
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("not one JSON document ({error}): {text}"))
}

#[test]
fn get_prints_the_value_and_a_newline_only() {
    let cluster = Cluster::start(3);
    let kvctl = cluster.node(0).kvctl();
    ok(kvctl.run(&["set", "city", "Z\u{fc}rich"]));
    assert_eq!(ok(kvctl.run(&["get", "city"])), "Z\u{fc}rich\n");
    for (key, line) in [("a b", &["set", "a b", "-"][..]), ("c", &["set", "c"])] {
        ok(kvctl.run_with_input(line, b"\xff\0\n"));
        assert_eq!(kvctl.output(&["get", key], b"").stdout, b"\xff\0\n\n", "{line:?}");
    }
    for node in cluster.nodes() {
        assert_eq!(
            node.http().get("city").expect("an answer").body["value"],
            "Z\u{fc}rich"
        );
    }
}

#[test]
fn answers_messages_and_exit_codes_are_those_of_the_help() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    let cases: [(&[&str], &str, Option<i32>, &str); 19] = [
        (&["set", "k", "v"], "revision 2\n", Some(0), ""),
        (&["set", "n", "-5"], "revision 3\n", Some(0), ""),
        (
            &["set", "k", "w", "--if-absent"],
            "",
            CONDITION_FAILED,
            "revision 2",
        ),
        (
            &["set", "k", "w", "--if-revision", "0"],
            "",
            CONDITION_FAILED,
            "revision 2",
        ),
        (&["get", "k"], "v\n", Some(0), ""),
        (&["delete", "k"], "deleted, revision 4\n", Some(0), ""),
        (&["delete", "k"], "", NOT_FOUND, "nothing was deleted"),
        (&["get", "k"], "", NOT_FOUND, "does not exist"),
        (&["member", "remove", "n9"], "", CONDITION_FAILED, "n9"),
        (&["set", "", "v"], "", USAGE, "has at least one byte"),
        (&["get", ""], "", USAGE, "the key is empty"),
        (&["get", "k", "--endpoints", "host:port"], "", USAGE, "host:port"),
        (&["no-such-command"], "", USAGE, "no-such-command"),
        (&["get"], "", USAGE, "--prefix"),
        (&["set"], "", USAGE, "KEY"),
        (&["get", "k", "--no-such-flag"], "", USAGE, "--no-such-flag"),
        (&["member", "add"], "", USAGE, "NAME"),
        (&["member", "add", "n2", "--force"], "", USAGE, "--force"),
        (&["get", "n"], "-5\n", Some(0), ""),
    ];
    for (line, stdout, code, stderr) in cases {
        let printed = kvctl.run(line);
        assert_eq!(
            (printed.stdout.as_str(), printed.code),
            (stdout, code),
            "{line:?}: {printed:?}"
        );
        assert!(printed.stderr.contains(stderr), "{line:?}: {printed:?}");
        // Messages about the command line also contain its usage.
        assert!(
            code == USAGE || printed.stderr.lines().count() <= 1,
            "{line:?}: {printed:?}"
        );
    }
    // The endpoints are set, so the message must not ask for them.
    let unsaid = kvctl.run(&["get"]).stderr;
    assert!(!unsaid.contains("--endpoints"), "{unsaid}");
    assert!(!ok(kvctl.run(&["--help"])).is_empty());
}

#[test]
fn unreachable_servers_are_reported() {
    let free = PortBlock::take().expect("free ports");
    let nobody = Kvctl::new(&[free.port(0)]);
    for line in [&["get", "k"][..], &["set", "k", "v"], &["status"]] {
        let printed = nobody.run(line);
        assert_eq!(printed.code, UNAVAILABLE, "{line:?}: {printed:?}");
        assert!(
            printed.stderr.contains("check --endpoints"),
            "{line:?}: {printed:?}"
        );
    }
    for line in [&["get", "k"][..], &["watch", "k", "--timeout", "300ms"]] {
        // On a busy machine, the time-out can pass before the first connection has failed.
        raftkv_harness::eventually("an error that names the address", || {
            let printed = nobody.run(line);
            assert_eq!(printed.code, UNAVAILABLE, "{line:?}: {printed:?}");
            printed.stderr.contains(&free.port(0).to_string())
        });
    }
}

#[test]
fn a_range_is_deleted_at_once() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    for key in ["a/1", "a/2", "a/3", "b"] {
        ok(kvctl.run(&["set", key, "v"]));
    }
    let deleted = ok(kvctl.run(&["delete", "--from", "a/2", "--to", "a/3"]));
    assert_eq!(deleted, "deleted 1 key, revision 6\n");
    let deleted = json(kvctl.run(&["delete", "--prefix", "a/", "--output", "json"]));
    assert_eq!(deleted, serde_json::json!({"deleted": 2, "revision": 7}));
    assert_eq!(kvctl.run(&["delete", "--prefix", "a/"]).code, NOT_FOUND);
    assert_eq!(ok(kvctl.run(&["get", "--prefix", ""])), "b\tv\n");
}

#[test]
fn json_output_is_one_document() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    json(kvctl.run(&["set", "k", "v", "--output", "json"]));
    ok(kvctl.run_with_input(&["set", "k"], b"\xff\0"));
    let got = json(kvctl.run(&["--output", "json", "get", "k"]));
    let expected = serde_json::json!({"kvs": [
        {"key": "k", "value_base64": "/wA=", "create_revision": 2, "mod_revision": 3, "version": 2}
    ]});
    assert_eq!(got, expected);
    let missing = kvctl.run(&["get", "missing", "--output", "json"]);
    assert_eq!(
        (missing.code, &*missing.stdout, &*missing.stderr),
        (NOT_FOUND, "{\"kvs\":[]}\n", "")
    );
}

#[test]
fn status_and_member_list_name_every_member() {
    let mut cluster = Cluster::start(3);
    let kvctl = cluster.node(0).kvctl();
    let listed: String = cluster
        .nodes()
        .iter()
        .map(|node| {
            format!(
                "{}  voter  127.0.0.1:{}  127.0.0.1:{}\n",
                node.name(),
                node.native_port(),
                node.http_port()
            )
        })
        .collect();
    assert_eq!(ok(kvctl.run(&["member", "list"])), listed);
    let members = json(kvctl.run(&["member", "list", "--output", "json"]));
    let address = |port: u16| format!("127.0.0.1:{port}");
    let (native, http) = (cluster.node(0).native_port(), cluster.node(0).http_port());
    assert_eq!(
        members["members"][0],
        serde_json::json!({"id": "n1", "address": address(native), "http": address(http), "voter": true})
    );

    ok(kvctl.run(&["member", "transfer-leader", "n1"]));
    cluster.node_mut(2).kill9();
    let text = ok(kvctl.run(&["status"]));
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 3, "{text}");
    assert!(
        lines[0].starts_with("n1") && lines[0].contains("leader") && lines[0].ends_with("ready"),
        "{text}"
    );
    assert!(
        lines[2].starts_with("n3") && lines[2].contains("unreachable"),
        "{text}"
    );
    let status = json(kvctl.run(&["status", "--output", "json"]));
    assert_eq!(status["members"][0]["role"], "leader", "{status}");
    assert_eq!(status["members"][0]["members"][1]["id"], "n2", "{status}");
    assert_eq!(status["members"][2]["reachable"], false, "{status}");
}

#[test]
fn a_client_that_hands_leadership_over_learns_who_leads() {
    let cluster = Cluster::start(3);
    cluster.wait_until_ready();
    let kvctl = cluster.node(0).kvctl();
    for name in ["n2", "n3", "n1"] {
        let reported = ok(kvctl.run(&["member", "transfer-leader", name]));
        assert_eq!(reported, format!("{name} leads\n"));
    }
}

#[test]
fn without_a_majority_each_command_says_that_there_is_no_leader() {
    let mut cluster = Cluster::start(3);
    cluster.wait_until_ready();
    let kvctl = cluster.kvctl();
    for k in [1, 2] {
        cluster.node_mut(k).kill9();
    }
    let commands: [&[&str]; 3] = [
        &["get", "k"],
        &["set", "k", "v"],
        &["lock", "l", "--no-wait", "--", "true"],
    ];
    for command in commands {
        let refused = kvctl.run(command);
        assert_eq!(refused.code, UNAVAILABLE, "{command:?}: {refused:?}");
        assert!(refused.stderr.contains("no leader"), "{command:?}: {refused:?}");
    }
    let waiting = kvctl.run(&["lock", "l", "--timeout", "3s", "--", "true"]);
    assert_eq!(waiting.code, UNAVAILABLE, "{waiting:?}");
    assert!(waiting.stderr.contains("no leader"), "{waiting:?}");
    let status = kvctl.run(&["status"]);
    assert_eq!(status.code, Some(0), "{status:?}");
    assert!(
        status.stderr.contains("no reachable node knows a leader"),
        "{status:?}"
    );
}

#[cfg(unix)]
#[test]
fn a_copy_whose_reader_ends_early_is_an_error() {
    let cluster = Cluster::start(1);
    cluster.wait_until_ready();
    let kvctl = cluster.node(0).kvctl();
    // The value is larger than the buffer of a pipe.
    ok(kvctl.run_with_input(&["set", "k", "-"], &vec![b'v'; 1 << 20]));
    for copy in ["backup", "export"] {
        let script = format!(r#"{{ "$KVCTL" {copy} -; echo "ended with $?" >&2; }} | head -c 5 >/dev/null"#);
        let printed = kvctl.run(&["lock", "l", "--", "sh", "-c", &script]);
        assert_eq!(
            printed.stderr,
            "kvctl: the copy is incomplete: the program that reads it closed the pipe early\nended with 3\n",
            "{copy}: {printed:?}"
        );
    }
}

/// Writes the keys `k000` to `k299` with the values `v0` to `v299`, at the revisions 2 to 301; then `other`.
fn fill(cluster: &Cluster) {
    for number in 0..300 {
        let reply = cluster
            .node(0)
            .http()
            .set(&format!("k{number:03}"), &format!("v{number}"));
        assert_eq!(reply.expect("an answer").status, 200);
    }
    ok(cluster.node(0).kvctl().run(&["set", "other", "x"]));
}

#[test]
fn get_lists_prefixes_and_ranges_a_line_per_key() {
    let cluster = Cluster::start(3);
    fill(&cluster);
    let kvctl = cluster.node(0).kvctl();
    let lines = |numbers: &mut dyn Iterator<Item = usize>| -> String {
        numbers
            .map(|number| format!("k{number:03}\tv{number}\n"))
            .collect()
    };
    let list = |arguments: &[&str]| ok(kvctl.run(&[&["get"][..], arguments].concat()));
    assert_eq!(list(&["--prefix", "k"]), lines(&mut (0..300)));
    assert_eq!(list(&["--prefix", "k29"]), lines(&mut (290..300)));
    assert_eq!(list(&["--prefix", "k", "--limit", "250"]), lines(&mut (0..250)));
    let reversed = list(&["--prefix", "k", "--reverse", "--limit", "2"]);
    assert_eq!(reversed, lines(&mut [299, 298].into_iter()));
    assert_eq!(list(&["--from", "k010", "--to", "k012"]), lines(&mut (10..12)));
    assert_eq!(list(&["--to", "k002"]), lines(&mut (0..2)));
    assert_eq!(list(&["--from", "k299", "--keys-only"]), "k299\nother\n");
    assert_eq!(list(&["--prefix", "", "--count-only"]), "301\n");
    assert_eq!(list(&["--prefix", "k", "--count-only", "--limit", "7"]), "7\n");
    assert_eq!(
        list(&["--prefix", "nothing"]),
        "",
        "an empty list is an answer, not a key that is missing"
    );
    assert_eq!(
        list(&["--prefix", "k00", "--consistency", "stale", "--limit", "1"]),
        "k000\tv0\n"
    );
}

#[test]
fn get_reports_how_it_was_at_a_revision_that_is_kept() {
    let cluster = Cluster::start(1);
    fill(&cluster);
    let kvctl = cluster.node(0).kvctl();
    ok(kvctl.run(&["set", "k000", "later"]));
    ok(kvctl.run(&["delete", "k001"]));
    assert_eq!(ok(kvctl.run(&["get", "k000", "--at-revision", "2"])), "v0\n");
    let then = ok(kvctl.run(&["get", "--prefix", "k", "--at-revision", "3"]));
    assert_eq!(then, "k000\tv0\nk001\tv1\n");
    let now = ok(kvctl.run(&["get", "--prefix", "k00", "--limit", "2"]));
    assert_eq!(now, "k000\tlater\nk002\tv2\n");
    let before = kvctl.run(&["get", "k001", "--at-revision", "2"]);
    assert_eq!(before.code, NOT_FOUND, "{before:?}");
    let future = kvctl.run(&["get", "--prefix", "k", "--at-revision", "999999"]);
    assert_eq!(future.code, USAGE, "{future:?}");
    assert!(
        future.stderr.contains("304"),
        "expected the newest revision: {future:?}"
    );
}

#[test]
fn listings_as_json_are_one_document() {
    let cluster = Cluster::start(1);
    fill(&cluster);
    let kvctl = cluster.node(0).kvctl();
    let list = |arguments: &[&str]| json(kvctl.run(&[&["get", "--output", "json"][..], arguments].concat()));
    let all = list(&["--prefix", "k"]);
    assert_eq!(all["kvs"].as_array().map(Vec::len), Some(300), "{all}");
    assert_eq!(all["kvs"][299]["key"], "k299", "{all}");
    assert_eq!(all["kvs"][299]["value"], "v299", "{all}");
    assert_eq!(all["revision"], 302, "{all}");
    let keys = list(&["--prefix", "k", "--keys-only", "--limit", "1"]);
    assert_eq!(keys["kvs"][0]["mod_revision"], 2, "{keys}");
    assert_eq!(keys["kvs"][0].get("value"), None, "{keys}");
    assert_eq!(list(&["--prefix", "k", "--count-only"])["count"], 300);
    assert_eq!(list(&["--prefix", "nothing"])["kvs"], serde_json::json!([]));
}

#[test]
fn what_can_not_be_listed_or_watched_is_a_usage_error_with_a_sentence() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    let cases: [(&[&str], &str); 12] = [
        (&["get", "k", "--prefix", "k"], "--prefix"),
        (&["get", "k", "--limit", "3"], "--limit"),
        (&["get", "--limit", "3"], "--prefix"),
        (&["get", "--prefix", "k", "--limit", "0"], "--limit"),
        (
            &["get", "--prefix", "k", "--count-only", "--keys-only"],
            "--keys-only",
        ),
        (
            &["get", "--from", "b", "--to", "a"],
            "--to must be greater than --from",
        ),
        (
            &["get", "--from", "a", "--to", "a"],
            "--to must be greater than --from",
        ),
        (&["get", "--prefix", "k", "--at-revision", "then"], "then"),
        (&["get"], "--prefix"),
        (&["watch"], "--prefix"),
        (&["watch", ""], "the key is empty"),
        (
            &["watch", "k", "--snapshot", "--from-revision", "2"],
            "--from-revision",
        ),
    ];
    for (arguments, expected) in cases {
        let printed = kvctl.run(arguments);
        assert_eq!(printed.code, USAGE, "{arguments:?}: {printed:?}");
        assert!(
            printed.stderr.contains(expected) && printed.stdout.is_empty(),
            "{arguments:?} should mention {expected}: {printed:?}"
        );
    }
}

/// Deadline for operations that take less than a second on an idle machine.
fn soon() -> Deadline {
    Deadline::seconds(60)
}

#[track_caller]
fn assert_lines(watch: &RunningKvctl, expected: &[&str]) {
    for line in expected {
        assert_eq!(watch.line(soon()), *line);
    }
}

#[test]
fn watch_prints_a_line_per_event_until_it_is_interrupted() {
    let mut cluster = Cluster::start(3);
    let kvctl = cluster.node(0).kvctl();
    ok(kvctl.run(&["set", "a/1", "one"]));
    let snapshot = kvctl.start(&["watch", "--prefix", "a/", "--snapshot"]);
    assert_lines(
        &snapshot,
        &["snapshot_begin", "put\t2\ta/1\tone", "snapshot_end\t2"],
    );
    ok(kvctl.run(&["set", "b", "not watched"]));
    ok(kvctl.run(&["set", "a/2", "two"]));
    ok(kvctl.run(&["delete", "a/1"]));
    assert_lines(&snapshot, &["put\t4\ta/2\ttwo", "delete\t5\ta/1"]);
    // The watch survives the stop of the only node in its endpoints.
    assert_eq!(cluster.node_mut(0).stop(), Exit::Code(0));
    let others = Kvctl::new(&cluster.native_ports()[1..]);
    ok(others.run(&["set", "a/3", "three"]));
    assert_lines(&snapshot, &["put\t6\ta/3\tthree"]);
    let ended = snapshot.interrupt(soon());
    assert_eq!(
        (ended.code, ended.stdout.as_str(), ended.stderr.as_str()),
        (Some(0), "", "")
    );
    let one_key = others.start(&["watch", "a/1", "--from-revision", "1"]);
    assert_lines(&one_key, &["put\t2\ta/1\tone", "delete\t5\ta/1"]);
}

#[test]
fn watch_as_json_is_a_document_per_line() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    let watch = kvctl.start(&["watch", "k", "--snapshot", "--output", "json"]);
    let next = || -> Value { serde_json::from_str(&watch.line(soon())).expect("a document") };
    assert_eq!(next()["event"], "snapshot_begin");
    assert_eq!(next()["event"], "snapshot_end");
    ok(kvctl.run(&["set", "k", "two\nlines"]));
    ok(kvctl.run(&["delete", "k"]));
    let put = next();
    assert_eq!(
        (&put["event"], &put["value"]),
        (&"put".into(), &"two\nlines".into())
    );
    assert_eq!(put["mod_revision"], 2, "{put}");
    let delete = next();
    let expected = serde_json::json!({"event": "delete", "key": "k", "mod_revision": 3});
    assert_eq!(delete, expected);
}
