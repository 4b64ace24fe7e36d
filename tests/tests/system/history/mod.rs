//! History, diff and undo with whole servers: over HTTP, in the client library and in kvctl.

mod age;
mod prefix;
mod ranges;
mod undo;

use std::time::{Duration, SystemTime};

use raftkv_client::connection::Connection;
use raftkv_client::{Client, KeySpan, Operation, Revision, Transaction, UndoAction};
use raftkv_harness::{Cluster, PATIENCE, agent, delete, eventually, get, ok, post};
use raftkv_protocol::{Author, CheckedCommand, Command, Condition, Limits, Request, RequestId};
use raftkv_tls::token::TokenHash;
use serde_json::{Value, json};

use crate::client::{client, run};
use crate::{start_nodes, start_nodes_with};

pub(crate) fn read(cluster: &Cluster, node: usize, path: &str) -> Value {
    let answer = get(&cluster.url(node, path));
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.body
}

pub(crate) fn write(cluster: &Cluster, path: &str, body: &Value) -> Value {
    let answer = post(&cluster.url(0, path), &body.to_string());
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.body
}

/// One field of each item of a list.
pub(crate) fn column(list: &Value, pointer: &str) -> Value {
    let items = list.as_array().expect("a list").iter();
    items.map(|item| item.pointer(pointer).cloned()).collect()
}

#[test]
fn every_node_lists_changes_and_differences_in_pages() {
    let cluster = start_nodes(3);
    for (key, value) in [("a/1", "x"), ("a/2", "x"), ("a/1", "y"), ("a/3", "x"), ("b", "x")] {
        cluster.set(0, key, value);
    }
    delete(&cluster.url(0, "/delete?key=a/1"));
    let next = |path: &str, page: &Value| format!("{path}&cursor={}", page["cursor"].as_str().expect("more"));

    let path = "/v1/history?key=a/1&limit=2";
    let first = read(&cluster, 1, path);
    assert_eq!(column(&first["changes"], "/revision"), json!([7, 4]));
    assert_eq!(column(&first["changes"], "/deleted"), json!([true, false]));
    let last = read(&cluster, 2, &next(path, &first));
    let time = last["changes"][0]["time"].as_str().expect("a time");
    let created = json!({
        "revision": 2, "time": time, "deleted": false, "value": "x", "create_revision": 2, "version": 1,
    });
    assert_eq!(
        last,
        json!({"key": "a/1", "changes": [created], "oldest_revision": 1, "cursor": null})
    );

    let path = "/v1/diff?prefix=a/&from_revision=3&limit=1";
    let first = read(&cluster, 1, path);
    assert_eq!(column(&first["differences"], "/before/value"), json!(["x"]));
    cluster.set(0, "a/3", "later");
    let last = read(&cluster, 2, &next(path, &first));
    assert_eq!(column(&last["differences"], "/change/value"), json!(["x"]));
    assert_eq!((&last["to_revision"], &last["cursor"]), (&json!(7), &Value::Null));
    // A cursor does not widen the range for which permissions were checked.
    let other = read(&cluster, 2, &next("/v1/diff?prefix=b&from_revision=3", &first));
    assert_eq!(column(&other["differences"], "/key"), json!(["b"]));
    let all = read(&cluster, 1, "/v1/diff?prefix=&from_revision=1");
    assert_eq!(column(&all["differences"], "/key"), json!(["a/2", "a/3", "b"]));
}

#[test]
fn wrong_requests_and_trimmed_revisions_are_refused() {
    let cluster = start_nodes_with(1, &["--history-seconds", "1"]);
    cluster.set(0, "k", "1");
    cluster.set(0, "k", "2");
    let history = || read(&cluster, 0, "/v1/history?key=k");
    eventually("trimmed history", || history()["oldest_revision"] == 3);
    assert_eq!(column(&history()["changes"], "/value"), json!(["2"]));
    for (path, code) in [
        ("history", "bad_request"),
        ("history?key=", "bad_request"),
        ("history?key=k&limit=0", "bad_request"),
        ("history?key=k&cursor=AQMB", "bad_request"),
        ("history?key=k&revision=2", "compacted"),
        ("history?key=k&revision=9", "future_revision"),
        ("diff?prefix=", "bad_request"),
        ("diff?from_revision=3", "bad_request"),
        ("diff?key=k&from_revision=0", "bad_request"),
        ("diff?key=k&from_revision=3&to_revision=2", "bad_request"),
        ("diff?key=k&from_revision=2", "compacted"),
        ("diff?key=k&ago=1h", "compacted"),
        (
            "diff?prefix=&from_revision=18446744073709551615",
            "future_revision",
        ),
    ] {
        let answer = get(&cluster.url(0, &format!("/v1/{path}")));
        assert_eq!((answer.status, answer.code()), (400, Some(code)), "{path}");
    }
    let without_keys = post(&cluster.url(0, "/v1/undo"), r#"{"to_revision":3,"apply":true}"#);
    assert_eq!(without_keys.code(), Some("bad_request"));
}

#[test]
fn an_undo_skips_later_changes_leases_and_expired_values() {
    let cluster = start_nodes(1);
    let lease = write(&cluster, "/v1/leases", &json!({"ttl_seconds": 600}))["id"].clone();
    let set = |body: Value| write(&cluster, "/set", &body)["revision"].clone();
    cluster.set(0, "a", "old");
    cluster.set(0, "b", "old");
    set(json!({"key": "d", "value": "old", "lease": lease}));
    set(json!({"key": "e", "value": "old", "ttl_seconds": 600}));
    let to = set(json!({"key": "f", "value": "old", "ttl_seconds": 0.001}));
    eventually("the expiry", || cluster.get(0, "f").status == 404);
    delete(&cluster.url(0, "/v1/kv?prefix=&all"));
    cluster.set(0, "c", "new");
    cluster.set(0, "e", "old");
    let until = set(json!({"key": "g", "value": "lock", "lease": lease}));
    cluster.set(0, "b", "later");

    let undo = |apply: bool, force: bool| {
        let body = json!({
            "prefix": "", "all": true, "to_revision": to, "until_revision": until, "apply": apply, "force": force,
        });
        column(&write(&cluster, "/v1/undo", &body)["keys"], "/action")
    };
    let values = || column(&read(&cluster, 0, "/v1/kv")["kvs"], "/value");
    let actions = json!([
        "restore", "conflict", "delete", "leased", "restore", "expired", "leased"
    ]);
    assert_eq!(undo(false, false), actions);
    assert_eq!(values(), json!(["later", "new", "old", "lock"]));
    assert_eq!(undo(true, false), actions);
    assert_eq!(values(), json!(["old", "later", "old", "lock"]));
    let restored = read(&cluster, 0, "/v1/history?key=e");
    let remaining = restored["changes"][0]["remaining_seconds"].as_f64();
    assert!(remaining.is_some_and(|seconds| seconds < 600.0), "{restored}");
    assert_eq!(
        undo(true, true),
        json!(["none", "restore", "none", "leased", "none", "expired", "leased"])
    );
    assert_eq!(values(), json!(["old", "old", "old", "lock"]));
}

#[test]
fn the_library_restores_more_than_one_transaction_holds() {
    let cluster = start_nodes(1);
    run(async {
        let client = client(&cluster);
        let puts = (0..2100).map(|number| Operation::put(format!("k/{number}"), number.to_string()));
        client
            .transact(Transaction::new().then(puts))
            .await
            .expect("written");
        let mut good = Revision(0);
        for key in ["k/large1", "k/large2", "k/large3", "k/large4"] {
            good = client.set(key, vec![0xff; 2 << 20]).await.expect("written");
        }
        client.delete_prefix("k/").await.expect("deleted");
        client.set("k/large1", vec![0; 2 << 20]).await.expect("written");

        let diff = || client.diff(KeySpan::prefix(b"k/"), good);
        let (mut undo, mut sizes) = (diff().undo().apply(true), Vec::new());
        while let Some(page) = undo.next_page().await.expect("a page") {
            assert!(page.keys.iter().all(|(_, action)| *action == UndoAction::Restore));
            sizes.push(page.keys.len());
        }
        assert_eq!(sizes, [2103, 1]);
        let left = diff().next_page().await.expect("read").expect("a page");
        assert_eq!((left.differences.len(), left.cursor), (0, None));

        let page = client
            .history("k/7")
            .next_page()
            .await
            .expect("read")
            .expect("a page");
        assert_eq!(page.changes.len(), 3);
        let soon = SystemTime::now() + Duration::from_secs(2);
        let age = soon.duration_since(page.changes[0].time().expect("a time"));
        assert!(age.expect("it is past") < 2 * PATIENCE);
    });
}

#[test]
fn every_node_knows_the_author_of_each_write_also_after_a_crash() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let token = |name: &str| {
        format!(
            "{name} token {}\n",
            TokenHash::of(format!("rkv_{name}").as_bytes())
        )
    };
    let rules = [
        "app read,write k\nops admin\n* read k\n",
        &token("app"),
        &token("ops"),
    ];
    std::fs::write(&file, rules.concat()).expect("written");
    let mut cluster = start_nodes_with(3, &["--access", file.path().to_str().expect("UTF-8")]);
    // Each client writes its own name. Followers forward the writes over HTTP.
    std::thread::scope(|scope| {
        for (node, name) in (0..3).flat_map(|node| [(node, "app"), (node, "ops")]) {
            let (url, endpoints) = (cluster.url(node, "/v1/kv/k"), cluster.endpoints());
            scope.spawn(move || {
                let token = format!("rkv_{name}");
                let request = agent()
                    .put(url)
                    .header("Authorization", format!("Bearer {token}"));
                let request = request.header("Idempotency-Key", format!("{name}{node}"));
                assert_eq!(request.send(name).expect("an answer").status(), 200);
                let client = Client::builder()
                    .endpoints(endpoints)
                    .timeout(PATIENCE)
                    .token(token);
                run(client.build().expect("a client").set("k", name).into_future()).expect("written");
            });
        }
    });
    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    for node in 0..3 {
        let changes = &read(&cluster, node, "/v1/history?key=k")["changes"];
        assert_eq!(changes[0]["version"], 12);
        assert_eq!(column(changes, "/author"), column(changes, "/value"));
    }
    let printed = ok(cluster.kvctl().run(&["history", "k"]));
    assert_eq!(printed.matches(", by app\n").count(), 6, "{printed}");
    let undo = post(
        &cluster.url(0, "/v1/undo"),
        r#"{"key":"k","to_revision":1,"apply":true}"#,
    );
    assert!([401, 403].contains(&undo.status), "{}", undo.body);
    let reader = client(&cluster);
    let dry = run(reader.diff(KeySpan::one(b"k"), Revision(1)).undo().next_page());
    assert_eq!(
        dry.expect("a reader may try").expect("a page").keys[0].1,
        UndoAction::Delete
    );
}

#[test]
fn a_client_cannot_name_itself() {
    let cluster = start_nodes(1);
    let put = Command::Put {
        key: b"k",
        value: b"v",
        condition: Condition::Always,
        ttl_ms: None,
    };
    let mut command = CheckedCommand::new(&put, &Limits::default()).expect("a put");
    command.set_author(Author::new("ops"));
    run(async {
        let address = cluster.endpoints()[0].as_str().into();
        let mut connection = Connection::open(address, None, PATIENCE)
            .await
            .expect("a connection");
        connection
            .enqueue(RequestId(1), PATIENCE, &Request::Write(command))
            .expect("it is small");
        while connection.next_response().expect("a valid answer").is_none() {
            connection.drive().await.expect("an open connection");
        }
    });
    let changes = &read(&cluster, 0, "/v1/history?key=k")["changes"];
    assert_eq!(column(changes, "/author"), json!([null]));
}

/// Removes the times from the output of kvctl.
pub(crate) fn timeless(text: &str) -> String {
    let line = |line: &str| {
        let parts: Vec<_> = line.split(", ").filter(|part| !part.ends_with('Z')).collect();
        parts.join(", ") + "\n"
    };
    text.lines().map(line).collect()
}

#[test]
fn kvctl_shows_changes_and_takes_them_back() {
    let cluster = start_nodes(1);
    let kvctl = cluster.kvctl();
    let kvctl = |line: &str| kvctl.run(&line.split(' ').collect::<Vec<_>>());
    let text = |line| timeless(&ok(kvctl(line)));
    cluster.set(0, "a/1", "host\nport=1");
    cluster.set(0, "a/1", "host\nport=2");
    cluster.set(0, "a/2", "\x1b[2J");

    let lines = "    host\n  - port=1\n  + port=2\n";
    assert_eq!(
        text("history a/1 -n 1"),
        format!("changed at revision 3\n{lines}")
    );
    assert_eq!(
        text("history a/1 --until 2 --values"),
        "created at revision 2\n    host\n    port=1\n"
    );
    assert_eq!(kvctl("history never").code, Some(1));
    assert_eq!(
        text("diff --prefix a/ --from 2 --to 4"),
        format!("changed a/1 at revision 3\n{lines}created a/2 at revision 4\n  + \\x1b[2J\n")
    );
    assert_eq!(
        text("diff a/2 --ago 30m --keys-only"),
        "created a/2 at revision 4\n"
    );
    for (line, path) in [
        ("history a/1 --output json", "/v1/history?key=a/1"),
        (
            "diff -p a/ --from 2 --output json",
            "/v1/diff?prefix=a/&from_revision=2",
        ),
    ] {
        let mut printed: Value = serde_json::from_str(&ok(kvctl(line))).expect("JSON");
        printed["cursor"] = Value::Null;
        assert_eq!(printed, read(&cluster, 0, path));
    }

    let dry = kvctl("undo --prefix a/ --to 2");
    assert!(
        dry.stderr
            .contains("restore 1 key and delete 1 key, use kvctl undo --prefix a/ --to 2 --until 4 --apply"),
        "{dry:?}"
    );
    assert_eq!(cluster.set(0, "a/2", "later").revision(), Some(5));
    let applied = kvctl("undo --prefix a/ --to 2 --until 4 --apply");
    assert_eq!(applied.stdout, "restore a/1\nskip a/2: it has changed again\n");
    assert_eq!(applied.code, Some(4));
    text("undo --prefix a/ --to 2 --until 4 --apply --force");
    assert_eq!(text("get --prefix a/"), "a/1\thost\\nport=1\n");
}
