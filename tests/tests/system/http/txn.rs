//! Transactions, leases and idempotency keys, over real sockets.

use raftkv_harness::{Cluster, agent, delete, eventually, get, metric, post};
use serde_json::{Value, json};

use crate::start_nodes;

fn txn(cluster: &Cluster, body: &Value) -> Value {
    let answer = post(&cluster.url(0, "/v1/txn"), &body.to_string());
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.body
}

fn named(url: &str, name: &str, body: &str) -> (u16, Value) {
    let request = agent().post(url).header("Idempotency-Key", name);
    let mut response = request.send(body).expect("an answer");
    let text = response.body_mut().read_to_string().expect("a body");
    (
        response.status().as_u16(),
        serde_json::from_str(&text).expect("JSON"),
    )
}

#[test]
fn a_transaction_happens_whole_or_not_at_all() {
    let cluster = start_nodes(3);
    let claim = json!({
        "compare": [{"key": "seat", "exists": false}],
        "then": [
            {"put": {"key": "seat", "value": "alice"}},
            {"increment": {"key": "sold"}},
            {"get": {"key": "seat"}},
        ],
        "else": [{"get": {"key": "seat"}}],
    });
    let first = txn(&cluster, &claim);
    assert_eq!(first["succeeded"], true);
    assert_eq!(first["results"][1]["increment"]["value"], 1);
    let seen = &first["results"][2]["get"]["kvs"][0];
    assert_eq!(
        (&seen["value"], &seen["mod_revision"]),
        (&json!("alice"), &first["revision"])
    );
    // Both keys have the same revision.
    let sold = get(&cluster.url(1, "/get?key=sold")).body;
    assert_eq!(
        (&sold["value"], &sold["revision"]),
        (&json!("1"), &first["revision"])
    );

    let second = txn(&cluster, &claim);
    assert_eq!(second["succeeded"], false);
    assert_eq!(second["results"][0]["get"]["kvs"][0]["value"], "alice");
    assert_eq!(second["revision"], first["revision"], "nothing changed");

    let swap = json!({
        "then": [
            {"put": {"key": "seat", "value": "bob", "previous": true}},
            {"delete": {"key": "sold", "previous": true}},
            {"txn": {"compare": [{"key": "seat", "value": "bob"}], "then": [{"put": {"key": "nested", "value": "y"}}]}},
        ],
    });
    let swapped = txn(&cluster, &swap);
    assert_eq!(swapped["results"][0]["put"]["previous"]["value"], "alice");
    assert_eq!(swapped["results"][1]["delete"]["deleted"], 1);
    assert_eq!(swapped["results"][2]["txn"]["succeeded"], true);
    assert_eq!(cluster.get(2, "nested").body["revision"], swapped["revision"]);

    // A failed transaction has changed nothing.
    let broken = json!({"then": [{"put": {"key": "x", "value": "1"}}, {"increment": {"key": "seat"}}]});
    let refused = post(&cluster.url(0, "/v1/txn"), &broken.to_string());
    assert_eq!(refused.body["code"], "not_a_number", "{}", refused.body);
    let twice = json!({"then": [{"put": {"key": "x", "value": "1"}}, {"delete": {"key": "x"}}]});
    let refused = post(&cluster.url(0, "/v1/txn"), &twice.to_string());
    assert_eq!(
        (refused.status, &refused.body["code"]),
        (400, &json!("bad_request"))
    );
    assert_eq!(cluster.get(0, "x").status, 404);
    let added = post(&cluster.url(1, "/v1/increment"), r#"{"key":"n","by":-5.0}"#);
    assert_eq!(added.body["value"], -5);
    // Beyond 2^53 a client with floating-point numbers sends and receives strings.
    let added = post(
        &cluster.url(1, "/v1/increment"),
        r#"{"key":"n","by":"9007199254740998"}"#,
    );
    assert_eq!(added.body["value_string"], "9007199254740993", "{}", added.body);
}

#[test]
fn keys_live_as_long_as_their_lease() {
    let cluster = start_nodes(3);
    let granted = post(&cluster.url(0, "/v1/leases"), r#"{"ttl_seconds":60}"#).body;
    let id = granted["id"].as_str().expect("an id").to_owned();
    for key in ["a", "b"] {
        let body = json!({"key": key, "value": "v", "lease": id});
        assert_eq!(post(&cluster.url(1, "/set"), &body.to_string()).status, 200);
    }
    let lease = get(&cluster.url(2, &format!("/v1/leases/{id}"))).body;
    assert_eq!(lease["keys"], json!([{"key": "a"}, {"key": "b"}]));
    assert!(
        lease["remaining_seconds"]
            .as_f64()
            .is_some_and(|left| left > 50.0 && left <= 60.0)
    );
    let renewed = post(&cluster.url(1, &format!("/v1/leases/{id}/renew")), "");
    assert_eq!(renewed.body["ttl_seconds"], 60);
    let all = get(&cluster.url(0, "/v1/leases")).body;
    assert_eq!(all["leases"][0]["key_count"], 2);
    assert_eq!(all["cursor"], json!(null), "there is no further page");
    // Written without the lease, a key is no longer attached to it.
    assert_eq!(cluster.set(0, "b", "free").status, 200);
    let revoked = delete(&cluster.url(0, &format!("/v1/leases/{id}")));
    assert_eq!(revoked.body["deleted"], 1, "{}", revoked.body);
    assert_eq!(cluster.get(0, "a").status, 404);
    assert_eq!(cluster.get(0, "b").status, 200);
    let gone = get(&cluster.url(0, &format!("/v1/leases/{id}")));
    assert_eq!(
        (gone.status, &gone.body["code"]),
        (404, &json!("lease_not_found"))
    );

    let short = post(&cluster.url(0, "/v1/leases"), r#"{"ttl_seconds":0.2}"#).body;
    let body = json!({"key": "c", "value": "v", "lease": short["id"]});
    assert_eq!(post(&cluster.url(0, "/set"), &body.to_string()).status, 200);
    eventually("the lease ends, and its key with it", || {
        cluster.get(1, "c").status == 404
    });
    let late = post(&cluster.url(0, "/set"), &body.to_string());
    assert_eq!(late.body["code"], "lease_not_found", "{}", late.body);
}

#[test]
fn a_write_is_applied_once_under_its_name() {
    let cluster = start_nodes(3);
    let url = |k| cluster.url(k, "/v1/increment");
    let body = r#"{"key":"n"}"#;
    let first = named(&url(0), "once", body);
    assert_eq!((first.0, &first.1["value"]), (200, &json!(1)));
    // A repeated request gets the first answer, from any node.
    assert_eq!(named(&url(1), "once", body), first);
    assert_eq!(named(&url(2), "twice", body).1["value"], 2);
    let other = named(&url(0), "once", r#"{"key":"m"}"#);
    assert_eq!(
        (other.0, &other.1["code"]),
        (409, &json!("idempotency_conflict")),
        "{}",
        other.1
    );
    assert_eq!(cluster.get(0, "n").body["value"], "2");
    assert_eq!(cluster.get(0, "m").status, 404);
}

#[test]
fn a_retry_finds_its_answer_on_disk() {
    let mut cluster = start_nodes(1);
    let increment = |cluster: &Cluster| named(&cluster.url(0, "/v1/increment"), "once", r#"{"key":"n"}"#);
    let first = increment(&cluster);
    // A backup starts with a flush.
    let backup = agent().get(cluster.url(0, "/v1/backup")).call();
    backup
        .expect("an answer")
        .into_body()
        .read_to_vec()
        .expect("all of it");
    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    assert_eq!((first.0, increment(&cluster)), (200, first));
    let metrics = cluster.node(0).metrics();
    assert_eq!(metric(&metrics, "raftkv_idempotency_keys"), Some(1.0));
    assert_eq!(
        metric(&metrics, "raftkv_idempotency_window_seconds"),
        Some(86_400.0)
    );
}

fn count(cluster: &Cluster, k: usize, prefix: &str) -> Value {
    get(&cluster.url(k, &format!("/v1/kv?prefix={prefix}&count_only"))).body["count"].clone()
}

#[test]
fn ranges_are_compared_read_and_deleted_in_one_transaction() {
    let cluster = start_nodes(3);
    for key in ["job/1", "job/2", "job/3", "jobs", "k"] {
        assert_eq!(cluster.set(0, key, "idle").status, 200);
    }
    let clear = json!({
        "compare": [{"prefix": "job/", "value": "idle"}, {"from": "x", "exists": false}],
        "then": [
            {"put": {"key": "cleared", "value": "yes"}},
            {"get": {"prefix": "job", "keys_only": true, "limit": 2}},
            {"delete": {"from": "job/", "to": "job/3", "previous": true}},
            {"txn": {
                "compare": [{"prefix": "job/", "version": 1}],
                "then": [{"delete": {"prefix": "job/"}}],
            }},
            {"get": {"prefix": "job", "count_only": true}},
        ],
        "else": [{"get": {"prefix": ""}}],
    });
    let done = txn(&cluster, &clear);
    assert_eq!(done["succeeded"], true, "{done}");
    let results = &done["results"];
    let shown = results[1]["get"]["kvs"].as_array().expect("a list");
    assert_eq!(
        (shown.len(), &shown[0]["key"], &shown[0]["value"]),
        (2, &json!("job/1"), &Value::Null)
    );
    assert_eq!(results[1]["get"]["count"], 4, "whatever the limit");
    let deleted = &results[2]["delete"];
    assert_eq!(
        (&deleted["deleted"], &deleted["previous"][1]["key"]),
        (&json!(2), &json!("job/2"))
    );
    assert_eq!(results[3]["txn"]["results"][0]["delete"]["deleted"], 1);
    assert_eq!(
        results[4]["get"]["count"], 1,
        "it sees what was deleted before it"
    );
    assert_eq!(cluster.get(1, "cleared").body["revision"], done["revision"]);

    // The comparison then has no value, as for a key that does not exist.
    let again = txn(&cluster, &clear);
    assert_eq!(again["succeeded"], false);
    assert_eq!(again["results"][0]["get"]["count"], 3);

    for (body, expected) in [
        (
            json!({"then": [{"put": {"key": "job/9", "value": ""}}, {"delete": {"prefix": "job/"}}]}),
            "at most once",
        ),
        (
            json!({"then": [{"delete": {"prefix": "job/"}}, {"increment": {"key": "job/9"}}]}),
            "at most once",
        ),
        (
            json!({"then": [{"delete": {"from": "a", "prefix": "b"}}]}),
            "missing keys",
        ),
        (json!({"compare": [{"prefix": "a"}]}), "missing comparison"),
        (
            json!({"then": [{"get": {"prefix": "a", "keys_only": true, "count_only": true}}]}),
            "exclude each other",
        ),
    ] {
        let refused = post(&cluster.url(2, "/v1/txn"), &body.to_string());
        assert_eq!(
            (refused.status, &refused.body["code"]),
            (400, &json!("bad_request"))
        );
        let error = refused.body["error"].as_str().expect("a sentence");
        assert!(error.contains(expected), "{body}: {error}");
    }
    assert_eq!(count(&cluster, 0, ""), 3, "what was refused changed nothing");
}

#[test]
fn a_prefix_of_any_size_is_deleted_at_once() {
    let cluster = start_nodes(3);
    let fill = || {
        for half in 0..2 {
            let puts: Vec<Value> = (0..5_001)
                .map(|number| json!({"put": {"key": format!("p/{half}/{number:04}"), "value": "v"}}))
                .collect();
            txn(&cluster, &json!({ "then": puts }));
        }
    };
    let url = |k, path: &str| cluster.url(k, path);
    fill();
    let all = delete(&url(1, "/v1/kv?prefix=p/"));
    assert_eq!(
        (all.status, &all.body),
        (200, &json!({"deleted": 10_002, "revision": 4}))
    );
    assert_eq!(count(&cluster, 0, "p/"), 0);

    fill();
    let half = delete(&url(1, "/v1/kv?prefix=p/0/"));
    assert_eq!(
        (half.status, &half.body["deleted"]),
        (200, &json!(5_001)),
        "{}",
        half.body
    );
    let some = delete(&url(2, "/v1/kv?from=p/1/4990&to=p/1/4992&previous"));
    assert_eq!(some.body["deleted"], 2, "{}", some.body);
    assert_eq!(some.body["previous"][1]["key"], "p/1/4991");
    assert_eq!(
        some.body["revision"].as_u64(),
        half.body["revision"].as_u64().map(|before| before + 1)
    );
    let rest = delete(&url(0, "/v1/kv?prefix=p/"));
    assert_eq!(rest.body["deleted"], 4_999, "{}", rest.body);
    let nothing = delete(&url(0, "/v1/kv?prefix=p/"));
    assert_eq!(
        (&nothing.body["deleted"], &nothing.body["revision"]),
        (&json!(0), &rest.body["revision"])
    );
    for k in 0..3 {
        assert_eq!(count(&cluster, k, ""), 0);
    }

    for (path, expected) in [
        ("/v1/kv?prefix=p/&limit=5", "unknown query parameter \"limit\""),
        ("/v1/kv?prefix=a&to=b", "exclude each other"),
    ] {
        let refused = delete(&url(0, path));
        assert_eq!(refused.status, 400, "{path}");
        let error = refused.body["error"].as_str().expect("a sentence");
        assert!(error.contains(expected), "{path}: {error}");
    }
}

#[test]
fn a_transaction_can_have_the_documented_number_of_puts() {
    let cluster = crate::start_nodes(1);
    let puts = (0..50_000).map(|number| json!({"put": {"key": number.to_string(), "value": ""}}));
    let body = json!({ "then": Vec::from_iter(puts) }).to_string();
    let reply = raftkv_harness::post(&cluster.url(0, "/v1/txn"), &body);
    assert_eq!(
        (reply.status, reply.revision()),
        (200, Some(2)),
        "{}",
        reply.body["error"]
    );
}
