//! Leases, locks and writes of clients with restricted permissions.

mod users;

use raftkv_client::{Client, ErrorCode, LeaseId};
use raftkv_etcd::messages::*;
use raftkv_harness::{Cluster, agent, block_on};
use raftkv_tls::token::TokenHash;
use tempfile::TempDir;

use super::availability::next_change;
use super::{Etcd, filled, message, next};
use crate::start_nodes_with;

const DENIED: &str = "etcdserver: permission denied";

/// A node with the clients `root`, `alice` and `writer`.
struct Restricted {
    cluster: Cluster,
    directory: TempDir,
}

fn token(name: &str) -> String {
    format!("secret-of-{name}")
}

fn rules(names: &[&str]) -> String {
    let line = |name: &&str| format!("{name} token {}\n", TokenHash::of(token(name).as_bytes()));
    "root admin\nalice read,write k\nwriter write k\n".to_owned() + &String::from_iter(names.iter().map(line))
}

impl Restricted {
    fn start() -> Restricted {
        let directory = tempfile::tempdir().expect("a directory");
        let access = directory.path().join("access");
        std::fs::write(&access, rules(&["root", "alice", "writer"])).expect("a file");
        let cluster = start_nodes_with(1, &["--access", access.to_str().expect("UTF-8")]);
        Restricted { cluster, directory }
    }

    async fn client(&self, name: &str) -> Etcd {
        let mut etcd = Etcd::of(&self.cluster, 0).await;
        etcd.0
            .metadata
            .insert("token", token(name).parse().expect("ASCII"));
        etcd
    }
}

async fn refusal(etcd: &Etcd, method: &str, request: impl raftkv_etcd::Message) -> String {
    etcd.call::<Done>(method, request)
        .await
        .expect_err(method)
        .to_string()
}

#[test]
fn unknown_and_foreign_leases_do_not_disturb_own_ones() {
    let node = Restricted::start();
    block_on(async {
        let (writer, alice) = (node.client("writer").await, node.client("alice").await);
        let (unknown, foreign, own) = (12345, writer.grant().await, alice.grant().await);
        let mut stream = alice.keep_alive(unknown).await;
        for id in [foreign, own, unknown, own] {
            stream.send(&Lease { id }).unwrap();
        }
        for expected in [(unknown, 0), (foreign, 0), (own, 600), (unknown, 0), (own, 600)] {
            let renewed: LeaseResponse = stream.next().await.unwrap().unwrap();
            assert_eq!((renewed.id, renewed.ttl), expected);
        }
        for (id, text) in [
            (unknown, "etcdserver: requested lease not found"),
            (foreign, DENIED),
        ] {
            assert_eq!(refusal(&alice, "Lease/LeaseRevoke", Lease { id }).await, text);
            assert_eq!(
                refusal(&alice, "KV/Put", message!(PutRequest { key: "k", lease: id })).await,
                text
            );
            assert_eq!(alice.lock(id).await.unwrap().unwrap_err().message, text);
        }
        let state = alice.call::<LeaseTimeToLiveResponse>("Lease/LeaseTimeToLive", Lease { id: unknown });
        assert_eq!(state.await.unwrap().ttl, -1);
        assert_eq!(
            refusal(&alice, "Lease/LeaseTimeToLive", Lease { id: foreign }).await,
            DENIED
        );
    });
}

#[test]
fn a_lease_without_an_owner_serves_whoever_may_write_its_keys() {
    let node = Restricted::start();
    block_on(async {
        let (root, alice) = (node.client("root").await, node.client("alice").await);
        // The second id has the form of one with an owner.
        let (open, closed) = (0x2345_6789_0000_0001, 7);
        for (id, key) in [(open, "k1"), (closed, "secret")] {
            let grant = message!(LeaseGrantRequest { id: id, ttl: 600 });
            alice.call::<Done>("Lease/LeaseGrant", grant).await.unwrap();
            root.call::<Done>("KV/Put", message!(PutRequest { key: key, lease: id }))
                .await
                .unwrap();
        }
        let mut stream = alice.keep_alive(closed).await;
        stream.send(&Lease { id: open }).unwrap();
        for expected in [(closed, 0), (open, 600)] {
            let renewed: LeaseResponse = stream.next().await.unwrap().unwrap();
            assert_eq!((renewed.id, renewed.ttl), expected);
        }
        let attach = |id: i64| message!(PutRequest { key: "k2", lease: id });
        assert_eq!(refusal(&alice, "KV/Put", attach(closed)).await, DENIED);
        assert_eq!(
            refusal(&alice, "Lease/LeaseRevoke", Lease { id: closed }).await,
            DENIED
        );
        alice.call::<Done>("KV/Put", attach(open)).await.unwrap();
        alice
            .call::<Done>("Lease/LeaseRevoke", Lease { id: open })
            .await
            .unwrap();
        assert_eq!(root.range(filled()).await.count, 0);
    });
}

#[test]
fn anonymous_clients_are_asked_to_log_in_and_only_administrators_defragment() {
    let node = Restricted::start();
    block_on(async {
        let anonymous = Etcd::of(&node.cluster, 0).await;
        for text in [
            refusal(&anonymous, "KV/Put", message!(PutRequest { key: "k" })).await,
            refusal(&anonymous, "Lease/LeaseTimeToLive", Lease { id: 1 }).await,
            refusal(&anonymous, "Maintenance/Defragment", Empty {}).await,
            anonymous
                .keep_alive(1)
                .await
                .next::<Done>()
                .await
                .unwrap_err()
                .to_string(),
        ] {
            assert_eq!(text, "etcdserver: user name is empty");
        }
        let (root, alice) = (node.client("root").await, node.client("alice").await);
        assert_eq!(refusal(&alice, "Maintenance/Defragment", Empty {}).await, DENIED);
        root.call::<Done>("Maintenance/Defragment", Empty {})
            .await
            .unwrap();
    });
}

#[test]
fn no_interface_shows_or_deletes_forbidden_keys_through_a_lease() {
    let node = Restricted::start();
    block_on(async {
        let (root, alice) = (node.client("root").await, node.client("alice").await);
        let id = alice.grant().await;
        for key in ["k-own", "secret"] {
            root.call::<Done>("KV/Put", message!(PutRequest { key: key, lease: id }))
                .await
                .unwrap();
        }
        let with_keys = LeaseTimeToLiveRequest { id, keys: true };
        assert_eq!(refusal(&alice, "Lease/LeaseTimeToLive", with_keys).await, DENIED);
        alice
            .call::<Done>("Lease/LeaseTimeToLive", Lease { id })
            .await
            .unwrap();
        assert_eq!(refusal(&alice, "Lease/LeaseRevoke", Lease { id }).await, DENIED);

        let url = node.cluster.url(0, &format!("/v1/leases/{id:x}"));
        let bearer = format!("Bearer {}", token("alice"));
        let mut shown = agent().get(&url).header("authorization", &bearer).call().unwrap();
        let shown = shown.body_mut().read_to_string().unwrap();
        assert!(shown.contains(r#""keys":[{"key":"k-own"}]"#), "{shown}");
        assert_eq!(
            agent()
                .delete(&url)
                .header("authorization", &bearer)
                .call()
                .unwrap()
                .status(),
            403
        );

        let native = Client::builder()
            .endpoints(node.cluster.endpoints())
            .token(token("alice"))
            .build()
            .unwrap();
        let id = LeaseId(id.cast_unsigned());
        assert_eq!(native.lease(id).await.unwrap().unwrap().keys, ["k-own"]);
        assert_eq!(
            native.revoke_lease(id).await.unwrap_err().code(),
            Some(ErrorCode::PermissionDenied)
        );
        root.put("secret", "without a lease").await;
        assert_eq!(native.revoke_lease(id).await.unwrap(), 1);
    });
}

#[test]
fn the_permission_to_write_suffices_for_ignore_value_and_large_deletes() {
    let node = Restricted::start();
    block_on(async {
        let (root, writer) = (node.client("root").await, node.client("writer").await);
        root.fill(10_100, 1).await;
        let touch = |key: &'static str, prev_kv: bool| {
            message!(PutRequest {
                key: key,
                ignore_value: true,
                prev_kv: prev_kv
            })
        };
        writer
            .call::<Done>("KV/Put", touch("k00000", false))
            .await
            .unwrap();
        let touched = root
            .range(message!(RangeRequest { key: "k00000" }))
            .await
            .kvs
            .remove(0);
        assert_eq!((touched.value, touched.version), ("v".into(), 2));
        assert_eq!(refusal(&writer, "KV/Put", touch("k00000", true)).await, DENIED);
        assert_eq!(refusal(&writer, "KV/Put", touch("absent", false)).await, DENIED);
        let delete = |prev_kv| DeleteRangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            prev_kv,
        };
        assert_eq!(refusal(&writer, "KV/DeleteRange", delete(true)).await, DENIED);
        let response: DeleteRangeResponse = writer.call("KV/DeleteRange", delete(false)).await.unwrap();
        assert_eq!((response.deleted, root.range(filled()).await.count), (10_100, 0));
    });
}

#[test]
fn a_waiter_whose_token_is_revoked_leaves_the_queue() {
    let node = Restricted::start();
    block_on(async {
        let (root, alice) = (node.client("root").await, node.client("alice").await);
        let (_, mut queue) = root.hold_lock().await;
        let waiter = alice.lock(alice.grant().await);
        next(&mut queue).await;
        std::fs::write(node.directory.path().join("access"), rules(&["root"])).unwrap();
        assert_eq!(next_change(&mut queue).await, EventType::Delete);
        waiter.await.unwrap().unwrap_err();
    });
}

#[test]
fn each_key_of_a_transaction_of_reads_needs_its_permission() {
    let node = Restricted::start();
    block_on(async {
        let (writer, alice) = (node.client("writer").await, node.client("alice").await);
        let txn = |keys: [&'static str; 3]| {
            let get = |key: &'static str| {
                message!(RangeRequest {
                    key: key,
                    keys_only: true
                })
            };
            message!(TxnRequest {
                success: keys.map(|key| message!(RequestOp {
                    request_range: get(key)
                }))
            })
        };
        alice
            .call::<TxnResponse>("KV/Txn", txn(["k1", "k2", "k3"]))
            .await
            .unwrap();
        assert_eq!(
            refusal(&alice, "KV/Txn", txn(["k1", "k2", "secret"])).await,
            DENIED
        );
        assert_eq!(refusal(&writer, "KV/Txn", txn(["k1", "k2", "k3"])).await, DENIED);
    });
}
