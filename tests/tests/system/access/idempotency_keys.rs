//! Each idempotency key belongs to one user, and takes only the space and the time that it needs.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_harness::{Cluster, agent, eventually, ok};
use serde_json::{Value, json};

use super::quotas::with_users;
use super::rate_limits::as_root;

/// Sends a write that must succeed.
fn post(cluster: &Cluster, token: &str, fields: &[(&str, &str)], path: &str, body: &Value) -> Value {
    let request = agent()
        .post(cluster.url(0, path))
        .header("authorization", format!("Bearer {token}"));
    let request = fields
        .iter()
        .fold(request, |request, (name, value)| request.header(*name, *value));
    let mut response = request.send(body.to_string()).expect("an answer");
    let body = response.body_mut().read_to_string().expect("a body");
    assert_eq!(response.status(), 200, "{body}");
    serde_json::from_str(&body).expect("JSON")
}

fn increment(cluster: &Cluster, token: &str, fields: &[(&str, &str)]) -> Value {
    post(cluster, token, fields, "/v1/increment", &json!({"key": "app/n"}))["value"].take()
}

/// The row of a user in `kvctl quota list`.
fn holding(cluster: &Cluster, name: &str) -> Value {
    let listed: Value = serde_json::from_str(&ok(as_root(cluster, "quota list -o json"))).expect("JSON");
    let mut rows = listed["users"].as_array().expect("rows").iter();
    rows.find(|row| row["name"] == name).cloned().unwrap_or_default()
}

#[test]
fn a_key_belongs_to_its_user_whatever_the_roles_are() {
    let (cluster, [guest, billing]) = with_users();
    let key = [("idempotency-key", "nightly-1")];
    assert_eq!(increment(&cluster, &guest, &key), 1);
    ok(as_root(&cluster, "user grant guest root"));
    ok(as_root(&cluster, "user grant billing root"));
    assert_eq!(increment(&cluster, &guest, &key), 1, "a retry with a new role");
    assert_eq!(increment(&cluster, &billing, &key), 2, "another administrator");
    ok(as_root(&cluster, "user revoke billing root"));
    assert_eq!(increment(&cluster, &billing, &key), 2, "a retry without the role");
}

#[test]
fn a_key_of_the_etcd_api_belongs_to_its_user_whatever_the_token_is() {
    let (cluster, [guest, billing]) = with_users();
    let second = ok(as_root(&cluster, "token issue guest"));
    let grant = |token: &str| {
        let key = [("idempotency-key", "worker-1")];
        post(&cluster, token, &key, "/v3/lease/grant", &json!({"TTL": 3600}))["ID"].take()
    };
    let first = grant(&guest);
    assert_eq!(grant(second.trim()), first);
    assert_ne!(grant(&billing), first);
    assert_eq!(holding(&cluster, "guest")["idempotency_keys"], 1);
}

#[test]
fn a_key_can_have_a_shorter_time() {
    let (cluster, [guest, _]) = with_users();
    let [short, usual] = ["short", "usual"].map(|key| ("idempotency-key", key));
    assert_eq!(increment(&cluster, &guest, &[usual]), 1);
    assert_eq!(increment(&cluster, &guest, &[short, ("idempotency-ttl", "1")]), 2);
    eventually("the key expires", || increment(&cluster, &guest, &[short]) == 3);
    assert_eq!(increment(&cluster, &guest, &[usual]), 1);
}

#[test]
fn an_administrator_sees_and_drops_stored_answers_and_reads_and_locks_leave_none() {
    let (cluster, [guest, _]) = with_users();
    post(
        &cluster,
        &guest,
        &[],
        "/set",
        &json!({"key": "app/large", "value": "v".repeat(60_000)}),
    );
    let get = json!({"get": {"key": "app/large"}});
    let send = |key: &str, then: Value| {
        post(
            &cluster,
            &guest,
            &[("idempotency-key", key)],
            "/v1/txn",
            &json!({ "then": then }),
        )
    };
    send("read", json!([get]));
    post(
        &cluster,
        &guest,
        &[],
        "/v3/lease/grant",
        &json!({"ID": 7, "TTL": 3600}),
    );
    post(
        &cluster,
        &guest,
        &[],
        "/v3/lock/lock",
        &json!({"name": STANDARD.encode("app/lock"), "lease": 7}),
    );
    assert_eq!(holding(&cluster, "guest")["idempotency_keys"], 0);

    for number in 0..20 {
        send(
            &format!("write {number}"),
            json!([get, {"delete": {"key": "app/absent"}}]),
        );
    }
    let row = holding(&cluster, "guest");
    assert_eq!(
        row["answer_bytes"].as_u64().map(|bytes| bytes / 60_000),
        Some(20),
        "{row}"
    );
    assert!(
        as_root(&cluster, "du")
            .stderr
            .contains("answers for retries take 1.1")
    );
    assert!(ok(as_root(&cluster, "quota release guest")).ends_with(", 20 idempotency keys dropped\n"));
    assert_eq!(holding(&cluster, "guest"), Value::Null);
}
