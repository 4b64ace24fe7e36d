//! The audit trail in the log.

use raftkv_harness::{Cluster, agent, eventually, get, ok, post};
use serde_json::Value;

use super::rate_limits::{as_root, run};
use crate::start_nodes_with;

const JSON: &[&str] = &["--log-format=json"];

/// The fields of the lines with this message, joined by `|`.
fn lines(cluster: &Cluster, node: usize, message: &str, fields: &[&str]) -> Vec<String> {
    let output = cluster.node(node).output();
    let lines = output
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let text = |line: Value| Vec::from_iter(fields.iter().filter_map(|field| line[field].as_str())).join("|");
    lines
        .filter(|line| line["message"] == message)
        .map(text)
        .collect()
}

fn requests(cluster: &Cluster, node: usize) -> Vec<String> {
    lines(
        cluster,
        node,
        "audit: request",
        &["caller", "address", "outcome", "action", "name", "detail"],
    )
}

fn automatic(cluster: &Cluster, node: usize) -> Vec<String> {
    lines(cluster, node, "audit: automatic change", &["action", "name"])
}

#[test]
fn each_change_and_backup_has_one_line_without_secrets() {
    let mut cluster = start_nodes_with(1, JSON);
    let kvctl = cluster.kvctl();
    let add = ["user", "add", "root", "--role", "root", "--timeout=60s"];
    ok(kvctl.run_with_input(&add, b"hunter2\n"));
    let token = ok(run(&kvctl, "token issue root --name t")).trim().to_owned();
    ok(run(&kvctl, "auth enable"));
    let root = |line: &str| run(&kvctl, &format!("--token {token} {line}"));
    let http = |path: &str, body: &str| {
        let request = agent()
            .post(cluster.url(0, path))
            .header("authorization", format!("Bearer {token}"));
        let answer = request.send(body).expect("an answer");
        assert_eq!(answer.status(), 200, "{path}");
        answer.into_body().read_to_vec().expect("a body");
    };
    http("/v3/auth/user/add", r#"{"name":"eve","password":"hunter2"}"#);
    http("/v3/auth/role/add", r#"{"name":"app"}"#);
    ok(root("role grant app read --prefix a/"));
    // A mistaken change has no effect, and so no line.
    assert_eq!(root(&format!("token revoke {token}x --force")).code, Some(1));
    ok(root("user delete eve"));
    ok(root("set k v"));
    http("/v3/kv/compaction", r#"{"revision":2}"#);
    http("/v1/limits", r#"{"prefix":"p","rate":5,"for_seconds":0.001}"#);
    ok(root("cluster-version raise"));
    ok(root(&format!(
        "backup {}",
        cluster.directory().join("backup").display()
    )));
    http("/v3/maintenance/snapshot", "{}");
    ok(root("auth disable"));

    cluster.node_mut(0).log_until("disable authentication");
    let expected = [
        ("", "add user|root|with a password"),
        ("", "grant role|root|root"),
        ("", "add token|t|user root"),
        ("", "enable authentication"),
        ("root", "add user|eve|with a password"),
        ("root", "add role|app"),
        ("root", "grant permission|app|read prefix a/"),
        ("root", "delete user|eve"),
        ("root", "compact history|before revision 2"),
        ("root", "set limit|prefix p|5 calls per second, for 1 ms"),
        ("root", "raise cluster version|8"),
        ("root", "begin backup"),
        ("root", "begin backup"),
        ("root", "disable authentication"),
    ];
    assert_eq!(
        requests(&cluster, 0),
        expected.map(|(caller, rest)| format!("{caller}|127.0.0.1|done|{rest}"))
    );
    eventually("the end of the limit", || {
        automatic(&cluster, 0) == ["remove limit|prefix p"]
    });
    let output = cluster.node(0).output();
    assert!(
        ["hunter2", &token, "$2"]
            .iter()
            .all(|secret| !output.contains(secret)),
        "{output}"
    );
}

#[test]
fn the_node_of_the_client_logs_a_change_of_members_and_the_leader_an_automatic_one() {
    let mut cluster = start_nodes_with(1, JSON);
    let second = cluster.prepare_joining(0);
    let url = format!("http://{}", cluster.endpoints()[second]);
    let reserve = format!(r#"{{"peerURLs":["{url}"]}}"#);
    assert_eq!(
        post(&cluster.url(0, "/v3/cluster/member/add"), &reserve).status,
        200
    );
    cluster.start_node(second);
    eventually("the promotion", || automatic(&cluster, 0).len() == 2);
    cluster.wait_until_ready();
    let transfer = cluster.url(second, "/v1/members/transfer-leader");
    eventually("a transfer", || post(&transfer, r#"{"to":"n2"}"#).status == 200);
    let third = cluster.start_joining(second);
    let add = r#"{"name":"n3","learner":true}"#;
    eventually("a learner", || {
        post(&cluster.url(0, "/v1/members"), add).status == 200
    });
    ok(run(&cluster.node(second).kvctl(), "member remove n3"));
    cluster.node_mut(third).kill9();
    cluster.node_mut(0).log_until(r#""learner""#);
    cluster.node_mut(second).log_until("remove member");

    let [reserved, added] = &requests(&cluster, 0)[..] else {
        panic!("{:?}", requests(&cluster, 0));
    };
    assert!(
        reserved.contains("done|reserve member|") && reserved.ends_with(&url),
        "{reserved}"
    );
    assert_eq!(added, "|127.0.0.1|done|add member|n3|learner");
    assert_eq!(
        requests(&cluster, second),
        [
            "|127.0.0.1|done|transfer leadership|n2",
            "|127.0.0.1|done|remove member|n3"
        ]
    );
    assert_eq!(automatic(&cluster, 0), ["add member|n2", "promote member|n2"]);
    assert_eq!(automatic(&cluster, second), [""; 0]);
}

#[test]
fn failed_logins_and_denied_calls_of_each_protocol_have_a_bounded_number_of_lines() {
    let mut cluster = start_nodes_with(1, JSON);
    cluster.enable_users();
    let (kvctl, url) = (cluster.kvctl(), |path: &str| cluster.url(0, path));
    let with = |field: &str, path: &str| {
        let request = agent().post(url(path)).header("authorization", field);
        request.send("{}").expect("an answer").status()
    };
    assert_eq!(run(&kvctl, "--user root:hunter2 get k").code, Some(2));
    assert_eq!(run(&kvctl, "--token rkv_hunter2 get k").code, Some(2));
    // The name is `root`, and the password `hunter2`.
    assert_eq!(with("Basic cm9vdDpodW50ZXIy", "/set"), 401);
    assert_eq!(with("Bearer rkv_hunter2", "/v3/kv/put"), 401);
    let swapped = r#"{"name":"hunter2","password":"root"}"#;
    assert_eq!(post(&url("/v3/auth/authenticate"), swapped).status, 400);
    assert_eq!(run(&kvctl, "get native").code, Some(2));
    assert_eq!(run(&kvctl, "user list").code, Some(2));
    assert_eq!(post(&url("/v3/kv/range"), r#"{"key":"ZXRjZA=="}"#).status, 400);
    (0..50).for_each(|_| assert_eq!(get(&url("/get?key=http")).status, 401));

    let denied = || lines(&cluster, 0, "audit: a call was denied", &["address", "reason"]);
    let left_out = || {
        let output = cluster.node(0).output();
        let lines = output
            .lines()
            .filter(|line| line.contains("about denied calls were left out"));
        let count = |line| serde_json::from_str::<Value>(line).ok()?["lines"].as_u64();
        lines.filter_map(count).sum::<u64>()
    };
    eventually("a line or a count for each call", || {
        denied().len() as u64 + left_out() == 53
    });
    assert!(left_out() > 0);
    for (line, what) in denied()
        .iter()
        .zip(["\"native\"", "administrators", "\"etcd\"", "\"http\""])
    {
        assert!(line.starts_with("127.0.0.1|") && line.ends_with(what), "{line}");
    }
    assert_eq!(
        lines(&cluster, 0, "audit: a login has failed", &["caller", "address"]),
        ["root", "", "root", "", ""].map(|caller| format!("{caller}|127.0.0.1"))
    );
    assert!(!cluster.node(0).output().contains("hunter2"));
}

#[test]
fn a_login_has_one_line_however_often_it_is_repeated() {
    let mut cluster = start_nodes_with(1, JSON);
    let kvctl = cluster.kvctl();
    for name in ["native", "basic", "etcd"] {
        ok(kvctl.run_with_input(&["user", "add", name, "--timeout=60s"], b"hunter2\n"));
    }
    cluster.enable_users();
    ok(as_root(&cluster, "whoami"));
    for _ in 0..2 {
        ok(run(&kvctl, "--user native:hunter2 whoami"));
        // The name is `basic`, and the password `hunter2`.
        let basic = agent().get(cluster.url(0, "/v1/whoami"));
        let basic = basic.header("authorization", "Basic YmFzaWM6aHVudGVyMg==");
        assert_eq!(basic.call().expect("an answer").status(), 200);
        let etcd = r#"{"name":"etcd","password":"hunter2"}"#;
        assert_eq!(post(&cluster.url(0, "/v3/auth/authenticate"), etcd).status, 200);
    }
    ok(as_root(&cluster, "role add last"));
    let output = cluster.node_mut(0).log_until("add role");
    assert!(!output.contains("hunter2"), "{output}");
    assert_eq!(
        lines(
            &cluster,
            0,
            "audit: login",
            &["address", "caller", "method", "token"]
        ),
        [
            "root|token|tests",
            "native|password",
            "basic|password",
            "etcd|password"
        ]
        .map(|line| format!("127.0.0.1|{line}"))
    );
}

#[test]
fn a_name_stays_text_in_the_log_and_in_kvctl() {
    let name = "eve\nINFO forged\x1b[2J\u{9b}\u{202e}";
    for flags in [&[], JSON] {
        let mut cluster = start_nodes_with(1, flags);
        let kvctl = cluster.kvctl();
        let run = |arguments: &[&str]| kvctl.run(&[arguments, &["--timeout=60s"]].concat());
        ok(run(&["user", "add", name, "--no-password"]));
        let printed = [
            run(&["limit", "set", "--for-user", name, "--rate", "1"]),
            run(&["limit", "list"]),
            run(&["limit", "list", "-o", "json"]),
            run(&["user", "list"]),
        ];
        let log = cluster.node_mut(0).log_until("set limit");
        for text in printed
            .map(|printed| printed.stdout + &printed.stderr)
            .into_iter()
            .chain([log])
        {
            assert!(text.contains("eve\\nINFO forged"), "{text}");
            assert!(
                !text.contains("\nINFO forged") && !text.contains(['\x1b', '\u{9b}', '\u{202e}']),
                "{text:?}"
            );
        }
    }
}
