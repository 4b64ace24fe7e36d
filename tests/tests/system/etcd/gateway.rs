//! The JSON gateway and etcd's pages.

use std::io::{BufRead, BufReader};

use raftkv_etcd::Json;
use raftkv_etcd::messages::{Done, TxnRequest};
use raftkv_harness::{agent, block_on, get, post};
use serde_json::{Value, json};

use super::{Etcd, wait_for_metric};
use crate::start_nodes;

#[test]
fn a_watch_of_the_gateway_sees_native_writes_and_ends_with_its_client() {
    let cluster = start_nodes(1);
    let answer = agent()
        .post(cluster.url(0, "/v3/watch"))
        .send(r#"{"create_request":{"key":"aw=="}}"#)
        .unwrap();
    let mut lines = BufReader::new(answer.into_body().into_reader()).lines();
    let mut next =
        || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap()["result"].take();
    assert_eq!(next()["created"], true);
    cluster.set(0, "k", "v");
    let kv =
        json!({"key": "aw==", "value": "dg==", "create_revision": "2", "mod_revision": "2", "version": "1"});
    assert_eq!(next()["events"], json!([{"kv": kv}]));
    drop(lines);
    wait_for_metric(&cluster, "raftkv_watches 0");
}

#[test]
fn errors_name_the_cause_or_the_command_to_use() {
    let cluster = start_nodes(1);
    for (path, body, status, text) in [
        ("/v3/kv/put", "{", 400, "invalid JSON"),
        (
            "/v3beta/kv/put",
            r#"{"key":"plain text"}"#,
            400,
            "key: expected bytes in base64",
        ),
        ("/v3/kv/put", "", 400, "etcdserver: key is not provided"),
        ("/v3/cluster/member/add", "{}", 400, "member URLs are invalid"),
        ("/v3/auth/user/add", "{}", 400, "etcdserver: user name is empty"),
    ] {
        let reply = post(&cluster.url(0, path), body);
        assert!(
            reply.status == status && reply.body["message"].as_str().unwrap().contains(text),
            "{path}: {reply:?}"
        );
    }
    let foreign = agent()
        .post(cluster.url(0, "/v3/kv/put"))
        .header("sec-fetch-site", "cross-site")
        .send(r#"{"key":"aw=="}"#);
    assert_eq!(foreign.unwrap().status(), 403);
    assert_eq!(get(&cluster.url(0, "/version")).body["etcdcluster"], "3.6.0");
    let labels =
        r#"grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_code="InvalidArgument""#;
    wait_for_metric(&cluster, &format!("grpc_server_handled_total{{{labels}}} 3"));
    wait_for_metric(&cluster, "etcd_server_has_leader 1");
}

#[test]
fn a_whole_number_has_many_spellings_and_is_never_rounded() {
    let cluster = start_nodes(1);
    for (number, id) in [
        (r#""1e3""#, Some("1000")),
        ("1.0e+17", Some("100000000000000000")),
        ("1250e-1", Some("125")),
        (r#""1.23456789012345678e17""#, Some("123456789012345678")),
        ("1.23456789012345678e17", None),
        ("1.5", None),
        ("1e19", None),
        (r#""1e999999999""#, None),
    ] {
        let reply = post(
            &cluster.url(0, "/v3/lease/grant"),
            &format!(r#"{{"TTL":60,"ID":{number}}}"#),
        );
        assert_eq!(reply.body["ID"].as_str(), id, "{number}: {reply:?}");
    }
}

#[test]
fn both_encodings_refuse_deep_nesting_and_an_operation_with_two_requests() {
    let cluster = start_nodes(1);
    let key = json!({"key": "aw=="});
    let nested = |levels| {
        let innermost = json!({"success": [{"request_put": key}]});
        (1..levels).fold(innermost, |inner, _| json!({"success": [{"request_txn": inner}]}))
    };
    let too_deep = Some("raftkv: transactions are nested more than 40 deep");
    for (txn, error) in [
        (nested(40), None),
        (nested(41), too_deep),
        (nested(60), too_deep),
        (
            json!({"success": [{"request_put": key, "request_range": null}]}),
            None,
        ),
        (
            json!({"success": [{"request_put": key, "request_txn": {}}]}),
            Some("raftkv: request_put and request_txn exclude each other; send them separately"),
        ),
    ] {
        let reply = post(&cluster.url(0, "/v3/kv/txn"), &txn.to_string());
        assert_eq!(reply.body["message"].as_str(), error);
        let txn = TxnRequest::read(&txn).unwrap();
        let outcome = block_on(async { Etcd::of(&cluster, 0).await.call::<Done>("KV/Txn", txn).await });
        assert_eq!(outcome.err().map(|status| status.message).as_deref(), error);
    }
}

#[test]
fn a_client_of_the_api_v2_gets_an_error_in_its_own_form() {
    let cluster = start_nodes(1);
    let reply = get(&cluster.url(0, "/v2/keys/a"));
    assert!(reply.status == 404 && reply.body["errorCode"] == 300, "{reply:?}");
    assert!(reply.body["message"].as_str().unwrap().contains("API v2"));
}
