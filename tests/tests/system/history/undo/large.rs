//! An undo of several transactions finishes without history, or is refused before its first write.

use std::fs;
use std::io::Read;
use std::process::Child;

use raftkv_client::{KeySpan, Revision};
use raftkv_harness::{Cluster, Deadline, PATIENCE, agent, delete, ok, post};
use raftkv_tls::token::TokenHash;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{advice, command, compact, shell};
use crate::client::{client, run};
use crate::history::{read, write};
use crate::{start_nodes, start_nodes_with};

/// Enough keys for three transactions, which have each key twice.
const KEYS: u64 = 2650;

/// Creates the keys at revision 2. They are so long that the output for one page does not fit into a pipe.
fn creation() -> Value {
    let put = |number| json!({"put": {"key": format!("p/{number:04}{}", "x".repeat(3000)), "value": "old"}});
    json!({ "then": (0..KEYS).map(put).collect::<Value>() })
}

/// Starts a cluster whose keys were deleted at revision 3.
fn emptied(nodes: usize) -> Cluster {
    let cluster = start_nodes(nodes);
    write(&cluster, "/v1/txn", &creation());
    delete(&cluster.url(0, "/v1/kv?prefix=p/"));
    cluster
}

fn count(cluster: &Cluster) -> u64 {
    run(client(cluster).range(KeySpan::prefix(b"p/")).count()).expect("counted")
}

fn request() -> Value {
    json!({"prefix": "p/", "to_revision": 2, "until_revision": 3, "apply": true})
}

/// Starts an undo, which waits after its first page until its output is read.
fn start_undo(cluster: &Cluster, flags: &str) -> Child {
    let line = format!("kvctl undo --timeout 60s -p p/ --to 2 --apply {flags}");
    let mut child = command(cluster, &line).spawn().expect("bash runs");
    child
        .stdout
        .as_mut()
        .expect("a pipe")
        .read_exact(&mut [0])
        .expect("output");
    child
}

#[test]
fn the_library_finishes_without_history_and_with_another_leader() {
    let mut cluster = emptied(3);
    run(async {
        let client = client(&cluster);
        let mut undo = client
            .diff(KeySpan::prefix(b"p/"), Revision(2))
            .undo()
            .apply(true);
        undo.next_page().await.expect("the first page");
        compact(&cluster);
        cluster.stop(cluster.wait_for_leader(Deadline::after(PATIENCE)));
        while undo.next_page().await.expect("a page").is_some() {}
    });
    assert_eq!(count(&cluster), KEYS);
}

#[test]
fn http_finishes_without_history_also_after_a_lost_answer_and_on_another_node() {
    let cluster = emptied(2);
    let undo = |node, cursor: &Value| {
        let mut body = request();
        body["cursor"] = cursor.clone();
        post(&cluster.url(node, "/v1/undo"), &body.to_string()).body
    };
    let first = write(&cluster, "/v1/undo", &request());
    let second = undo(1, &first["cursor"]);
    compact(&cluster);
    assert_eq!(write(&cluster, "/v1/undo", &request())["restored"], 0);
    let last = undo(0, &second["cursor"]);
    assert_eq!(count(&cluster), KEYS);
    let restored = [&first, &second, &last].map(|page| page["restored"].as_u64());
    assert_eq!(restored.into_iter().sum::<Option<u64>>(), Some(KEYS));
    assert_eq!(undo(1, &second["cursor"])["keys"][0]["action"], "none");
    assert_eq!(
        undo(0, &first["cursor"])["code"],
        "compacted",
        "the plan is deleted"
    );
}

#[test]
fn the_way_back_of_a_large_undo_names_only_its_own_revisions() {
    let cluster = emptied(1);
    let dry = shell(&cluster, "kvctl undo --revision 3 --keys-only");
    assert!(
        dry.stderr.contains("does not fit into one transaction"),
        "{}",
        dry.stderr
    );
    let over_http = write(&cluster, "/v1/undo", &json!({"revisions": "3"}));
    assert!(over_http["atomic"] == false && over_http["cursor"].is_string());

    let child = start_undo(&cluster, "");
    cluster.set(0, "p/other", "kept");
    let output = child.wait_with_output().expect("it ends");
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(advice(&message), "kvctl undo --revision 4,6-7 --apply\n");
    ok(shell(&cluster, advice(&message)));
    assert_eq!(ok(shell(&cluster, "kvctl ls p/")), "p/other\n");

    let (mut body, mut written) = (json!({"revisions": "8,9-10", "apply": true}), Vec::new());
    while written.is_empty() || body["cursor"].is_string() {
        let page = write(&cluster, "/v1/undo", &body);
        written.push(page["revisions_written"].clone());
        body["cursor"] = page["cursor"].clone();
        compact(&cluster);
    }
    assert_eq!(
        (written, count(&cluster)),
        (["11", "13", "15"].map(Value::from).into(), KEYS + 1)
    );
}

#[test]
fn a_node_keeps_eight_plans() {
    let cluster = start_nodes(1);
    let puts =
        (0..KEYS / 2).map(|number| json!({"put": {"key": format!("12345678/{number:3500}"), "value": ""}}));
    write(&cluster, "/v1/txn", &json!({ "then": puts.collect::<Value>() }));
    for length in 0..=8 {
        let body = json!({"prefix": "12345678"[..length], "to_revision": 1, "until_revision": 2, "apply": true, "all": true});
        let answer = post(&cluster.url(0, "/v1/undo"), &body.to_string());
        assert_eq!(answer.code(), (length == 8).then_some("overloaded"));
    }
}

#[test]
fn an_interrupted_kvctl_names_the_command_that_finishes_without_history() {
    let cluster = emptied(1);
    let child = start_undo(&cluster, "");
    compact(&cluster);
    kill_process(Pid::from_child(&child), Signal::INT).expect("it runs");
    let output = child.wait_with_output().expect("it ends");
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(5), "{message}");
    assert!(
        message.contains(&format!("after restoring {} keys", count(&cluster))),
        "{message}"
    );
    assert!(
        message.contains("to take this back, use kvctl undo --revision 4"),
        "{message}"
    );
    ok(shell(&cluster, advice(&message)));
    assert_eq!(count(&cluster), KEYS);
    assert_eq!(ok(shell(&cluster, "find . -maxdepth 1 -name 'kvctl-undo-*'")), "");
}

#[test]
fn the_plan_of_a_killed_kvctl_serves_only_the_same_undo() {
    let (cluster, other) = (emptied(1), start_nodes(1));
    let mut child = start_undo(&cluster, "--plan plan");
    child.kill().and_then(|()| child.wait()).expect("it ends");
    compact(&cluster);
    let notes = cluster.directory().join("notes");
    fs::write(&notes, "text").expect("written");
    let elsewhere = format!("-p p/ --to 2 --plan plan --endpoints {}", other.endpoints()[0]);
    for (flags, reason) in [
        ("-p p/ --to 2 --plan notes", "not the plan of an undo"),
        ("-p p/ --to 2 --plan missing/plan", "cannot write missing/plan"),
        ("-p p/ --to 1 --plan plan", "from revision 3 to 2"),
        ("-p q/ --to 2 --plan plan", "another key or prefix"),
        ("-p p/ --revision 3 --plan plan", "other revisions"),
        (&elsewhere, "another cluster"),
    ] {
        let refused = shell(&cluster, &format!("kvctl undo --apply {flags}"));
        assert!(
            refused.code == Some(2) && refused.stderr.contains(reason),
            "{refused:?}"
        );
    }
    assert_eq!(fs::read(notes).expect("it is kept"), b"text");
    ok(shell(&cluster, "kvctl undo -p p/ --to 2 --apply --plan plan"));
    assert_eq!(count(&cluster), KEYS);
}

#[test]
fn permissions_are_checked_before_the_first_write_and_for_each_use_of_a_plan() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let mut rules = "ops admin\napp read p/\napp write p/0 p/1\n* read q/\n".to_owned();
    for name in ["app", "ops"] {
        rules += &format!(
            "{name} token {}\n",
            TokenHash::of(format!("rkv_{name}").as_bytes())
        );
    }
    fs::write(&file, rules).expect("written");
    let cluster = start_nodes_with(1, &["--access", file.path().to_str().expect("UTF-8")]);
    let status = |name: &str, path: &str, body: &Value| {
        let request = agent()
            .post(cluster.url(0, path))
            .header("Authorization", format!("Bearer rkv_{name}"));
        request.send(body.to_string()).expect("an answer").status()
    };
    assert_eq!(status("ops", "/v1/txn", &creation()), 200);
    let body = json!({"prefix": "p/", "to_revision": 1, "until_revision": 2, "apply": true});
    assert_eq!(status("app", "/v1/undo", &body), 403);
    let refused = shell(&cluster, "kvctl undo --token rkv_app -p p/ --to 1 --apply");
    assert!(
        refused.stderr.contains("may not write the key \"p/2000"),
        "{refused:?}"
    );
    assert_eq!(read(&cluster, 0, "/status")["revision"], 2);

    assert_eq!(status("ops", "/v1/undo", &body), 200);
    let anonymous = post(&cluster.url(0, "/v1/undo"), &body.to_string());
    assert!([401, 403].contains(&anonymous.status) && !anonymous.body.to_string().contains("p/000"));
}

#[test]
fn a_client_with_many_unfinished_undos_gives_way_to_another() {
    let mut cluster = emptied(1);
    cluster.enable_users();
    let root = cluster.token().expect("a token").to_owned();
    let as_root = |line: &[&str]| ok(cluster.kvctl().run(&[line, &["--token", &root]].concat()));
    as_root(&["user", "add", "script", "--role", "root", "--no-password"]);
    let script = as_root(&["token", "issue", "script"]).trim().to_owned();
    let begin = |token: &str| {
        // Each undo ends at another revision, so it needs a plan of its own.
        as_root(&["set", "other", "value"]);
        let body = json!({"prefix": "p/", "to_revision": 2, "apply": true, "force": true}).to_string();
        let request = agent()
            .post(cluster.url(0, "/v1/undo"))
            .header("authorization", format!("Bearer {token}"));
        let status = request.send(body).expect("an answer").status().as_u16();
        let request = agent()
            .delete(cluster.url(0, "/v1/kv?prefix=p/"))
            .header("authorization", format!("Bearer {root}"));
        assert_eq!(request.call().expect("an answer").status(), 200);
        status
    };
    assert_eq!(
        [(); 9].map(|()| begin(&script)),
        [200, 200, 200, 200, 200, 200, 200, 200, 429]
    );
    assert_eq!(begin(&root), 200);
}
