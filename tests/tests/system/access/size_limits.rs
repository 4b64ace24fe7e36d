//! Size limits in all protocols and at all nodes.

use raftkv_harness::{Cluster, Kvctl, Reply, delete, eventually, get, ok, post};
use serde_json::json;

use super::rate_limits::{as_root, run};
use crate::start_nodes;

const REFUSAL: &str = r#"the size limit of prefix "shop/" is 1024 bytes"#;

fn set(cluster: &Cluster, node: usize, key: &str, bytes: usize) -> Reply {
    let body = json!({ "key": key, "value": "v".repeat(bytes - key.len()) });
    post(&cluster.url(node, "/set"), &body.to_string())
}

fn assert_kvctl_is_refused(kvctl: &Kvctl, line: &str) {
    let printed = run(kvctl, line);
    assert!(
        printed.code == Some(3) && printed.stderr.contains(REFUSAL),
        "{line}: {printed:?}"
    );
}

#[test]
fn a_full_prefix_is_refused_everywhere_and_stops_nothing_else() {
    let cluster = start_nodes(3);
    let kvctl = cluster.kvctl();
    let lease = ok(run(&kvctl, "lease grant 1h"));
    let lease = lease.trim();
    ok(run(&kvctl, &format!("set shop/held 1 --lease {lease}")));
    assert_eq!(set(&cluster, 0, "shop/a", 1014).status, 200);
    let printed = ok(run(&kvctl, "limit set --prefix shop/ --size 1KiB"));
    assert_eq!(printed, "prefix \"shop/\": size 1.0 KiB, 1.0 KiB used\n");
    let usage = get(&cluster.url(0, "/v1/usage?prefix=shop/"));
    assert_eq!(usage.body["bytes"], 1024);

    for node in 0..3 {
        assert_kvctl_is_refused(&cluster.node(node).kvctl(), "set shop/b 1");
        let refused = set(&cluster, node, "shop/a", 1015);
        assert_eq!(refused.code(), Some("no_space"));
        assert!(
            refused.body["error"]
                .as_str()
                .is_some_and(|text| text.contains(REFUSAL))
        );
        for (path, body) in [
            ("/v3/kv/put", json!({ "key": "c2hvcC9i" })),
            ("/v3/lock/lock", json!({ "name": "c2hvcC9i" })),
        ] {
            let refused = post(&cluster.url(node, path), &body.to_string());
            let message = refused.body["message"].as_str().unwrap_or_default();
            assert!(
                message.starts_with("etcdserver: mvcc: database space exceeded: "),
                "{refused:?}"
            );
            assert!(
                message.contains(REFUSAL) && refused.body["code"] == 8,
                "{refused:?}"
            );
        }
        assert_eq!(set(&cluster, node, "shop/a", 1014).status, 200);
        assert_eq!(set(&cluster, node, "pay/a", 5000).status, 200);
        assert_eq!(get(&cluster.url(node, "/health")).status, 200);
    }
    assert_kvctl_is_refused(&kvctl, "increment shop/count");
    assert_kvctl_is_refused(&kvctl, "lock shop/lock -- true");
    let alarms = post(&cluster.url(0, "/v3/maintenance/alarm"), "{}");
    assert!(
        alarms.status == 200 && alarms.body["alarms"].is_null(),
        "{alarms:?}"
    );

    ok(run(&kvctl, &format!("lease renew {lease}")));
    ok(run(&kvctl, &format!("lease revoke {lease}")));
    assert_eq!(set(&cluster, 1, "shop/b", 10).status, 200);
}

#[test]
fn an_idle_node_knows_the_size_after_a_restart_and_so_does_a_new_leader() {
    let mut cluster = start_nodes(3);
    ok(run(&cluster.kvctl(), "limit set --prefix shop/ --size 1024"));
    assert_eq!(set(&cluster, 0, "shop/a", 1024).status, 200);
    for node in 0..3 {
        cluster.stop(node);
        cluster.node_mut(node).start();
        let metric = |name: &str| cluster.node(node).metric(&format!("{name}{{prefix=\"shop/\"}}"));
        ok(run(&cluster.node(node).kvctl(), "get shop/a"));
        eventually("the size", || metric("raftkv_prefix_bytes") == Some(1024.0));
        assert_eq!(metric("raftkv_prefix_limit_bytes"), Some(1024.0));
        ok(run(&cluster.kvctl(), "status --wait 60s"));
    }
    assert_kvctl_is_refused(&cluster.kvctl(), "set shop/b 1");
}

#[test]
fn the_size_limit_and_the_rate_limit_of_a_prefix_are_independent() {
    let cluster = start_nodes(1);
    let kvctl = cluster.kvctl();
    let listed = |path: &str, field: &str| get(&cluster.url(0, path)).body[field].take();
    let sizes = || listed("/v1/size-limits", "size_limits");
    let rates = || listed("/v1/limits", "limits");
    let size = json!([{ "prefix": "shop/", "max_bytes": 1024, "bytes": 0 }]);
    let answer = post(
        &cluster.url(0, "/v1/size-limits"),
        r#"{"prefix":"shop/","max_bytes":1024}"#,
    );
    assert_eq!(answer.body["size_limits"], size);

    ok(run(&kvctl, "limit set --prefix shop/ --rate 5 --for 1ms"));
    eventually("the end of the rate limit", || rates() == json!([]));
    ok(run(&kvctl, "limit set --prefix shop/ --rate 5"));
    let list = ok(run(&kvctl, "limit list"));
    assert!(
        list.contains("5 calls per second") && list.contains("size 1.0 KiB, 0 B used"),
        "{list}"
    );
    let removed = run(&kvctl, "limit remove --prefix shop/");
    assert!(
        removed.code == Some(0) && removed.stderr.contains("add --size"),
        "{removed:?}"
    );
    assert_eq!((sizes(), rates()), (size, json!([])));

    ok(run(&kvctl, "limit set --prefix shop/ --rate 5"));
    ok(run(&kvctl, "limit remove --prefix shop/ --size"));
    assert_eq!(
        (sizes(), rates()),
        (json!([]), json!([{ "prefix": "shop/", "rate": 5 }]))
    );
    assert_eq!(run(&kvctl, "limit remove --prefix shop/ --size").code, Some(1));
    assert_eq!(
        delete(&cluster.url(0, "/v1/size-limits?prefix=shop/")).status,
        404
    );
    for line in [
        "--for-user shop --size 1MB",
        "--prefix shop/ --size 1MB --for 1h",
        "--prefix= --size 1MB",
    ] {
        assert_eq!(run(&kvctl, &format!("limit set {line}")).code, Some(2), "{line}");
    }
}

#[test]
fn only_an_administrator_sees_or_changes_size_limits() {
    let mut cluster = start_nodes(1);
    cluster.enable_users();
    ok(as_root(&cluster, "user add shop --no-password"));
    let token = ok(as_root(&cluster, "token issue shop --name shop"));
    ok(as_root(&cluster, "limit set --prefix shop/ --size 1KiB"));
    for line in [
        "list",
        "set --prefix shop/ --size 1GB",
        "remove --prefix shop/ --size",
    ] {
        let refused = run(
            &cluster.kvctl(),
            &format!("--token {} limit {line}", token.trim()),
        );
        assert!(
            refused.code == Some(2) && refused.stderr.contains("administrator"),
            "{line}: {refused:?}"
        );
    }
    assert_eq!(get(&cluster.url(0, "/v1/size-limits")).status, 401);
}
