//! The users of the cluster, in all interfaces. `tests/etcd` compares the service `Auth` with that of etcd.

mod old_tokens;
mod starts;
mod streams;

use std::io::{Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use raftkv_client::{Client, ErrorCode, KeySpan};
use raftkv_etcd::Message;
use raftkv_etcd::messages::*;
use raftkv_harness::{Cluster, Deadline, PATIENCE, agent, block_on, wait_for};
use serde_json::Value;

use super::{DENIED, Etcd, filled, message, refusal};
use crate::start_nodes_with;

const INVALID_TOKEN: &str = "etcdserver: invalid auth token";
const WRONG_PASSWORD: &str = "etcdserver: authentication failed, invalid user ID or password";

impl Etcd {
    async fn auth(&self, method: &str, request: impl Message) {
        let done = self.call::<Done>(&format!("Auth/{method}"), request).await;
        done.expect(method);
    }

    /// Creates `root`, and `alice` with the role `app` for the keys that begin with `k`. Each password is the name.
    async fn add_users(&self) {
        self.auth("RoleAdd", AuthNameRequest { name: "app".into() }).await;
        let perm = Permission {
            perm_type: PermissionType::ReadWrite as i32,
            key: "k".into(),
            range_end: "l".into(),
        };
        self.auth(
            "RoleGrantPermission",
            AuthRoleGrantPermissionRequest {
                name: "app".into(),
                perm: Some(perm),
            },
        )
        .await;
        for (user, role) in [("root", "root"), ("alice", "app")] {
            self.auth(
                "UserAdd",
                message!(AuthUserAddRequest {
                    name: user,
                    password: user
                }),
            )
            .await;
            self.auth(
                "UserGrantRole",
                AuthUserGrantRoleRequest {
                    user: user.into(),
                    role: role.into(),
                },
            )
            .await;
        }
    }

    async fn log_in(&self, name: &str, password: &str) -> Result<String, String> {
        let request = AuthenticateRequest {
            name: name.into(),
            password: password.into(),
        };
        let response = self
            .call::<AuthenticateResponse>("Auth/Authenticate", request)
            .await;
        response
            .map(|response| response.token)
            .map_err(|status| status.to_string())
    }

    fn with_token(&self, token: &str) -> Etcd {
        let mut etcd = self.clone();
        etcd.0.metadata.insert("token", token.parse().expect("ASCII"));
        etcd
    }

    async fn as_user(&self, name: &str) -> Etcd {
        self.with_token(&self.log_in(name, name).await.expect("a login"))
    }
}

/// Enables authentication, and returns an anonymous client of the node.
async fn enable(cluster: &Cluster, node: usize) -> Etcd {
    let etcd = Etcd::of(cluster, node).await;
    etcd.add_users().await;
    etcd.auth("AuthEnable", Empty {}).await;
    etcd
}

fn get(cluster: &Cluster, node: usize, path: &str, pair: &str) -> (u16, Value) {
    let request = agent().get(cluster.url(node, path));
    let response = match pair {
        "" => request.call(),
        _ => request
            .header("authorization", format!("Basic {}", STANDARD.encode(pair)))
            .call(),
    };
    let (head, body) = response.expect("an answer").into_parts();
    (
        head.status.as_u16(),
        serde_json::from_reader(body.into_reader()).expect("JSON"),
    )
}

fn native(cluster: &Cluster, token: &str) -> Client {
    let builder = Client::builder().endpoints(cluster.endpoints()).timeout(PATIENCE);
    builder.token(token).build().expect("a client")
}

fn put(key: &'static str) -> PutRequest {
    message!(PutRequest { key: key })
}

#[test]
fn a_user_has_the_same_rights_on_all_nodes_and_interfaces_and_after_a_restart() {
    let mut cluster = start_nodes_with(3, &[]);
    let token = block_on(async {
        let token = enable(&cluster, 0).await.log_in("alice", "alice").await.unwrap();
        for node in 0..3 {
            let anonymous = Etcd::of(&cluster, node).await;
            let alice = anonymous.with_token(&token);
            alice.put("k", "v").await;
            assert_eq!(refusal(&alice, "KV/Put", put("other")).await, DENIED);
            assert_eq!(refusal(&alice, "Auth/UserList", Empty {}).await, DENIED);
            assert_eq!(
                refusal(&anonymous, "KV/Put", put("k")).await,
                "etcdserver: user name is empty"
            );
            let statuses = [
                ("k9", "alice:alice"),
                ("other", "alice:alice"),
                ("k9", "alice:root"),
                ("k9", ""),
            ]
            .map(|(key, pair)| get(&cluster, node, &format!("/v1/kv/{key}"), pair).0);
            assert_eq!(statuses, [404, 403, 401, 401]);
        }
        let alice = native(&cluster, &token);
        alice.set("k1", "v").await.unwrap();
        assert_eq!(
            alice.set("other", "v").await.unwrap_err().code(),
            Some(ErrorCode::PermissionDenied)
        );
        token
    });
    let (_, identity) = get(&cluster, 1, "/v1/whoami", "alice:alice");
    assert_eq!(
        (&identity["method"], &identity["roles"][0]),
        (&"password".into(), &"app".into())
    );
    let status = get(&cluster, 1, "/status", "").1.to_string();
    assert!(status.contains("can pose as a node"), "{status}");
    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    block_on(async {
        let anonymous = Etcd::of(&cluster, 2).await;
        let (alice, root) = (anonymous.with_token(&token), anonymous.as_user("root").await);
        assert_eq!(alice.range(filled()).await.count, 2);
        let change = message!(AuthUserChangePasswordRequest {
            name: "alice",
            password: "new"
        });
        root.auth("UserChangePassword", change).await;
        for node in 0..3 {
            let alice = Etcd::of(&cluster, node).await.with_token(&token);
            assert_eq!(refusal(&alice, "KV/Put", put("k")).await, INVALID_TOKEN);
            assert_eq!(get(&cluster, node, "/v1/kv/k9", "alice:alice").0, 401);
            assert_eq!(get(&cluster, node, "/v1/kv/k9", "alice:new").0, 404);
        }
    });
    let logs = String::from_iter(cluster.nodes().iter().map(|node| node.output()));
    assert!(!logs.contains("$2b$") && !logs.contains(&token), "{logs}");
}

#[test]
fn a_node_that_missed_a_revocation_lets_nothing_through() {
    let cluster = start_nodes_with(3, &[]);
    block_on(async {
        enable(&cluster, 0).await;
        let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
        let behind = (leader + 1) % 3;
        let root = Etcd::of(&cluster, leader).await.as_user("root").await;
        let alice = Etcd::of(&cluster, behind).await.as_user("alice").await;
        let mut watch = alice.watch(message!(WatchCreateRequest { key: "k" })).await;
        cluster.node(behind).pause();
        root.auth(
            "UserRevokeRole",
            AuthUserRevokeRoleRequest {
                name: "alice".into(),
                role: "app".into(),
            },
        )
        .await;
        root.put("k", "secret").await;
        // The requests reach the node together with the log entries.
        let resume = async {
            tokio::task::yield_now().await;
            cluster.node(behind).resume();
        };
        let (write, read) = (
            alice.call::<Done>("KV/Put", put("k")),
            alice.call::<Done>("KV/Range", filled()),
        );
        let only_reads = message!(TxnRequest {
            success: vec![message!(RequestOp {
                request_range: filled()
            })]
        });
        let txn = alice.call::<Done>("KV/Txn", only_reads);
        let (write, read, txn, ()) = tokio::join!(write, read, txn, resume);
        assert!(
            write.is_err() && read.is_err() && txn.is_err(),
            "{write:?} {read:?} {txn:?}"
        );
        watch.next::<WatchResponse>().await.unwrap_err();
        assert_eq!(root.range(filled()).await.kvs[0].value, "secret");
    });
}

#[test]
fn a_condition_needs_the_right_to_read_and_a_new_right_holds_at_once() {
    let cluster = start_nodes_with(3, &[]);
    block_on(async {
        let root = enable(&cluster, 0).await.as_user("root").await;
        let alice = Etcd::of(&cluster, 1).await.as_user("alice").await;
        let txn = message!(TxnRequest {
            compare: vec![message!(Compare { key: "w" })]
        });
        for kind in [PermissionType::Write, PermissionType::ReadWrite] {
            let perm = message!(Permission {
                perm_type: kind as i32,
                key: "w"
            });
            root.auth(
                "RoleGrantPermission",
                message!(AuthRoleGrantPermissionRequest {
                    name: "app",
                    perm: perm
                }),
            )
            .await;
            alice.put("w", "v").await;
            let refused = alice.call::<Done>("KV/Txn", txn.clone()).await.err();
            assert_eq!(
                refused.map(|status| status.to_string()),
                (kind == PermissionType::Write).then(|| DENIED.to_owned())
            );
        }
    });
}

#[test]
fn a_restarted_node_without_a_leader_serves_no_stale_read() {
    let mut cluster = start_nodes_with(2, &[]);
    block_on(async {
        let root = enable(&cluster, 0).await.as_user("root").await;
        root.put("k", "secret").await;
    });
    cluster.kill9_all();
    cluster.node_mut(0).start();
    let url = cluster.url(0, "/v1/kv/k?consistency=stale");
    let mut response = wait_for("an answer", Deadline::after(PATIENCE), || {
        agent().get(&url).call()
    });
    let body = response.body_mut().read_to_string().unwrap();
    assert!(response.status() != 200 && response.status() != 400, "{body}");
}

#[test]
fn leases_survive_the_start_of_authentication_and_open_streams_do_not() {
    let cluster = start_nodes_with(1, &[]);
    block_on(async {
        let anonymous = Etcd::of(&cluster, 0).await;
        let (own, other) = (anonymous.grant().await, anonymous.grant().await);
        for (key, id) in [("k", own), ("secret", other)] {
            anonymous
                .call::<Done>("KV/Put", message!(PutRequest { key: key, lease: id }))
                .await
                .unwrap();
        }
        let mut watch = anonymous
            .watch(message!(WatchCreateRequest { key: "secret" }))
            .await;
        let client = Client::builder().endpoints(cluster.endpoints()).build().unwrap();
        let mut native_watch = client.mirror_range(KeySpan::all()).await.unwrap();
        let alice = enable(&cluster, 0).await.as_user("alice").await;
        watch.next::<WatchResponse>().await.unwrap_err();
        let ended = native_watch.changed().await.unwrap_err();
        assert_eq!(ended.code(), Some(ErrorCode::PermissionDenied));

        let mut stream = alice.keep_alive(own).await;
        assert_eq!(stream.next::<LeaseResponse>().await.unwrap().unwrap().ttl, 600);
        stream.send(&Lease { id: other }).unwrap();
        assert_eq!(stream.next::<LeaseResponse>().await.unwrap_err().message, DENIED);
        assert_eq!(
            refusal(&alice, "Lease/LeaseRevoke", Lease { id: other }).await,
            DENIED
        );
        assert_eq!(refusal(&alice, "Lease/LeaseLeases", Empty {}).await, DENIED);
        let grant = || message!(LeaseGrantRequest { id: -5, ttl: 600 });
        alice.call::<Done>("Lease/LeaseGrant", grant()).await.unwrap();
        assert_eq!(
            refusal(&alice, "Lease/LeaseGrant", grant()).await,
            "etcdserver: lease already exists"
        );
        alice
            .call::<Done>("Lease/LeaseRevoke", Lease { id: own })
            .await
            .unwrap();
    });
}

#[test]
fn a_lost_root_password_is_replaced_with_a_file_in_the_data_directory() {
    let cluster = start_nodes_with(1, &[]);
    block_on(async {
        let (etcd, temporary) = (enable(&cluster, 0).await, "a temporary password");
        assert_eq!(etcd.log_in("root", temporary).await.unwrap_err(), WRONG_PASSWORD);
        let file = cluster.data_directory(0).join("root.password");
        std::fs::write(&file, format!("{temporary}\n")).unwrap();
        let root = etcd.with_token(&etcd.log_in("root", temporary).await.unwrap());
        let change = message!(AuthUserChangePasswordRequest {
            name: "root",
            password: "new"
        });
        root.auth("UserChangePassword", change).await;
        std::fs::remove_file(file).unwrap();
        assert_eq!(etcd.log_in("root", temporary).await.unwrap_err(), WRONG_PASSWORD);
        etcd.log_in("root", "new").await.unwrap();
    });
}

#[test]
fn failed_logins_are_limited_without_locking_out_others() {
    let cluster = start_nodes_with(1, &[]);
    block_on(async {
        let etcd = enable(&cluster, 0).await;
        let root = etcd.as_user("root").await;
        for _ in 0..200 {
            assert_eq!(etcd.log_in("alice", "old").await.unwrap_err(), WRONG_PASSWORD);
        }
        let guess = async |number| etcd.log_in("root", &format!("wrong {number}")).await.unwrap_err();
        let errors = join_all((0..100).map(guess)).await;
        let (checked, refused): (Vec<_>, Vec<_>) =
            errors.into_iter().partition(|error| error == WRONG_PASSWORD);
        assert!(checked.len() >= 10 && !refused.is_empty());
        assert!(
            refused
                .iter()
                .all(|error| error == "etcdserver: too many requests")
        );
        // The limit is used up again, and the right password waits for it.
        assert_eq!(guess(100).await, WRONG_PASSWORD);
        etcd.log_in("root", "root").await.unwrap();
        root.put("k", "v").await;
        etcd.as_user("alice").await.put("k", "v").await;
    });
}

#[test]
fn an_administrator_logs_in_while_a_user_has_all_connections() {
    let cluster = start_nodes_with(1, &["--max-connections=4"]);
    block_on(async {
        enable(&cluster, 0).await;
        let mut watches = Vec::new();
        while watches.len() < 4 {
            let alice = Etcd::of(&cluster, 0).await.as_user("alice").await;
            // A very recent connection of the test's start does not give way.
            if alice
                .call::<PutResponse>("KV/Put", message!(PutRequest { key: "k" }))
                .await
                .is_ok()
            {
                watches.push(alice.watch(message!(WatchCreateRequest { key: "k" })).await);
            }
        }
        let root = Etcd::of(&cluster, 0).await.as_user("root").await;
        root.put("k", "v").await;
    });
}

#[test]
fn a_hash_of_etcd_stays_valid_and_a_long_password_is_refused() {
    let cluster = start_nodes_with(1, &[]);
    block_on(async {
        let etcd = enable(&cluster, 0).await;
        let root = etcd.as_user("root").await;
        // Made by crypt(3), in the version that etcd writes.
        let hash = STANDARD.encode("$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW");
        let change = message!(AuthUserChangePasswordRequest {
            name: "alice",
            hashed_password: hash
        });
        root.auth("UserChangePassword", change).await;
        etcd.log_in("alice", "U*U").await.unwrap();
        let long = message!(AuthUserAddRequest {
            name: "bob",
            password: "x".repeat(73)
        });
        assert!(
            refusal(&root, "Auth/UserAdd", long)
                .await
                .contains("at most 72 bytes")
        );
    });
}

#[test]
fn a_refused_call_of_the_gateway_leaves_its_connection_open() {
    let cluster = start_nodes_with(1, &[]);
    block_on(enable(&cluster, 0));
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).unwrap();
    // The body is too large to arrive together with its header.
    let body = format!("{{}}{}", " ".repeat(1 << 20));
    for (path, connection) in [
        ("kv/range", "keep-alive"),
        ("unknown", "keep-alive"),
        ("kv/range", "close"),
    ] {
        let fields = format!("Host: a\r\nAuthorization: ended\r\nConnection: {connection}");
        let length = body.len();
        let request =
            format!("POST /v3/{path} HTTP/1.1\r\n{fields}\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap();
    }
    let mut answers = String::new();
    stream.read_to_string(&mut answers).unwrap();
    let statuses: Vec<_> = answers
        .split("HTTP/1.1 ")
        .skip(1)
        .map(|answer| &answer[..3])
        .collect();
    assert_eq!(statuses, ["401", "404", "401"]);
}
