//! Logins by password: empty passwords, and the brief logins of the console.

use std::io::{ErrorKind, Read};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use raftkv_harness::{Cluster, agent, eventually};
use serde_json::{Value, json};

use super::users_http::{Caller, add_users};
use crate::{start_nodes, start_nodes_with};

/// The bcrypt hash of the empty password, from the test vectors of Openwall.
const EMPTY_HASH: &str = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.7uG0VCzI2bS7j6ymqJi9CdcdxiRTWNy";

fn whoami(cluster: &Cluster, node: usize, token: &Value) -> u16 {
    let token = token.as_str().expect("a token");
    Caller::new(cluster, node, Some(token)).get("/v1/whoami").status
}

fn log_in(cluster: &Cluster, user: &str, ttl_seconds: Option<u64>) -> Value {
    let body = json!({"user": user, "password": user, "ttl_seconds": ttl_seconds});
    Caller::new(cluster, 0, None).done("/v1/login", &body)
}

/// Returns the new tokens, or the status of the refusal.
fn renew(cluster: &Cluster, node: usize, token: &Value) -> Result<Value, u16> {
    let reply = Caller::new(cluster, node, None).post("/v1/login/renew", &json!({"renewal_token": token}));
    (reply.status == 200).then_some(reply.body).ok_or(reply.status)
}

#[test]
fn an_empty_password_logs_nobody_in() {
    let cluster = start_nodes(1);
    let root = Caller::new(&cluster, 0, Some(&add_users(&cluster)));
    root.done("/v3/auth/user/add", &json!({"name": "new", "password": ""}));
    let stored = json!({"name": "old", "hashedPassword": STANDARD.encode(EMPTY_HASH)});
    root.done("/v3/auth/user/add", &stored);
    for (name, password) in [("old", ""), ("old", "\0"), ("new", "")] {
        assert!(Caller::log_in(&cluster, 0, name, password).is_none(), "{name}");
        let basic = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
        let request = agent().get(cluster.url(0, "/v1/whoami"));
        let answer = request.header("authorization", basic).call().expect("an answer");
        assert_eq!(answer.status(), 401, "{name}");
    }
    assert_eq!(
        root.get("/v1/users").body["users"][1],
        json!({"name": "new", "roles": [], "has_password": false})
    );
}

#[test]
fn a_brief_login_ends_with_its_streams_at_all_nodes_unless_it_is_renewed() {
    let cluster = start_nodes(2);
    add_users(&cluster);
    let first = log_in(&cluster, "alice", Some(3));
    let second = renew(&cluster, 1, &first["renewal_token"]).expect("renewed");
    let bearer = format!("Bearer {}", first["token"].as_str().expect("a token"));
    let watch = agent().get(cluster.url(1, "/v1/watch?prefix=app/"));
    let events = watch.header("authorization", bearer).call().expect("an answer");
    assert_eq!(events.status(), 200);
    let ended = events.into_body().into_reader().read_to_end(&mut Vec::new());
    assert_eq!(ended.expect_err("broken off").kind(), ErrorKind::UnexpectedEof);
    for node in 0..2 {
        assert_eq!(whoami(&cluster, node, &first["token"]), 401);
        assert_eq!(renew(&cluster, node, &first["renewal_token"]), Err(401));
        assert_eq!(whoami(&cluster, node, &second["token"]), 200);
    }
}

#[test]
fn each_token_of_a_brief_login_has_one_use_and_ends_with_the_password() {
    let cluster = start_nodes(1);
    let root = Caller::new(&cluster, 0, Some(&add_users(&cluster)));
    let [of_root, of_alice] = ["root", "alice"].map(|user| log_in(&cluster, user, None));
    assert_eq!(renew(&cluster, 0, &of_root["token"]), Err(401));
    assert_eq!(whoami(&cluster, 0, &of_root["renewal_token"]), 401);
    let too_long = json!({"renewal_token": of_root["renewal_token"], "ttl_seconds": 301});
    assert_eq!(root.post("/v1/login/renew", &too_long).status, 400);

    // The last five bytes are the kind and the end.
    let (prefix, encoded) = of_root["token"].as_str().expect("a token").split_at("rkl_".len());
    let bytes = URL_SAFE_NO_PAD.decode(encoded).expect("base64");
    let (signed, kind) = bytes.split_at(bytes.len() - 5);
    let with = |kind: &[u8]| json!(prefix.to_owned() + &URL_SAFE_NO_PAD.encode([signed, kind].concat()));
    let statuses = [kind, b"", b"B\xff\0\0\0"].map(|kind| whoami(&cluster, 0, &with(kind)));
    assert_eq!(statuses, [200, 401, 401]);
    assert_eq!(renew(&cluster, 0, &with(&[b"R", &kind[1..]].concat())), Err(401));

    root.done("/v3/auth/user/delete", &json!({"name": "alice"}));
    root.done(
        "/v3/auth/user/add",
        &json!({"name": "alice", "password": "alice"}),
    );
    root.done("/v1/users/password", &json!({"user": "root", "password": "new"}));
    for login in [of_root, of_alice] {
        assert_eq!(whoami(&cluster, 0, &login["token"]), 401);
        assert_eq!(renew(&cluster, 0, &login["renewal_token"]), Err(401));
    }
}

#[test]
fn renewals_prolong_neither_the_lifetime_nor_the_idle_time_of_a_login() {
    for period in ["--login-lifetime-seconds=2", "--login-idle-seconds=2"] {
        let cluster = start_nodes_with(1, &[period]);
        add_users(&cluster);
        let mut login =
            renew(&cluster, 0, &log_in(&cluster, "alice", None)["renewal_token"]).expect("renewed");
        eventually("the login ends", || {
            let renewed = renew(&cluster, 0, &login["renewal_token"]);
            renewed.map(|renewed| login = renewed) == Err(401)
        });
        assert_eq!(whoami(&cluster, 0, &login["token"]), 401);
    }
}
