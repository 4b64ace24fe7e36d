//! Writes with the metadata `idempotency-key`.

use raftkv_etcd::messages::*;
use raftkv_etcd::{Code, Status};
use raftkv_harness::{Deadline, agent, block_on, eventually, ok, post};
use serde_json::Value;

use super::{Etcd, filled, message};
use crate::start_nodes;

impl Etcd {
    /// A client that sends this key with each call.
    pub(super) fn with_key(&self, key: &str) -> Etcd {
        let mut etcd = self.clone();
        etcd.0
            .metadata
            .insert("idempotency-key", key.parse().expect("a valid key"));
        etcd
    }

    pub(super) async fn check_idempotency(&self) -> Result<Empty, Status> {
        self.0.call("/raftkv.Idempotency/Check", &Empty {}).await
    }
}

fn put(key: &'static str) -> RequestOp {
    message!(RequestOp {
        request_put: message!(PutRequest { key: key })
    })
}

fn read(range: RangeRequest) -> RequestOp {
    message!(RequestOp { request_range: range })
}

/// Makes one write of each kind. Returns the responses, of whose headers only the revision is left.
async fn write_all(etcd: &Etcd) -> (PutResponse, TxnResponse, DeleteRangeResponse, i64, i64) {
    let revision = |header: Option<ResponseHeader>| {
        Some(message!(ResponseHeader {
            revision: header.expect("a header").revision
        }))
    };
    let grant = message!(LeaseGrantRequest { ttl: 600 });
    let lease: LeaseResponse = etcd
        .with_key("1")
        .call("Lease/LeaseGrant", grant)
        .await
        .expect("a response");
    let leased = message!(PutRequest {
        key: "a",
        lease: lease.id,
        prev_kv: true
    });
    let mut replaced: PutResponse = etcd
        .with_key("2")
        .call("KV/Put", leased)
        .await
        .expect("a response");
    let create = message!(TxnRequest {
        compare: [message!(Compare { key: "b" })],
        success: [put("b")]
    });
    let mut created: TxnResponse = etcd
        .with_key("3")
        .call("KV/Txn", create)
        .await
        .expect("a response");
    etcd.with_key("4").put("c", "").await;
    let delete = message!(DeleteRangeRequest {
        key: "c",
        prev_kv: true
    });
    let mut deleted: DeleteRangeResponse = etcd
        .with_key("5")
        .call("KV/DeleteRange", delete)
        .await
        .expect("a response");
    let revoker = etcd.with_key("6");
    let revoked: Done = revoker
        .call("Lease/LeaseRevoke", Lease { id: lease.id })
        .await
        .expect("a response");
    for header in [&mut replaced.header, &mut created.header, &mut deleted.header] {
        *header = revision(header.take());
    }
    let revoked_at = revoked.header.expect("a header").revision;
    (replaced, created, deleted, lease.id, revoked_at)
}

#[test]
fn another_node_gives_a_repeated_write_its_first_response_after_the_loss_of_the_leader() {
    let mut cluster = start_nodes(3);
    let leader = cluster.wait_for_leader(Deadline::seconds(60));
    let first = block_on(async {
        let etcd = Etcd::of(&cluster, leader).await;
        etcd.check_idempotency().await.unwrap();
        etcd.put("a", "old").await;
        write_all(&etcd).await
    });
    assert!(first.0.prev_kv.is_some() && first.1.succeeded && first.2.deleted == 1);
    cluster.node_mut(leader).kill9();
    let next = cluster.wait_for_leader(Deadline::seconds(60));
    block_on(async {
        let etcd = Etcd::of(&cluster, 3 - leader - next).await;
        assert_eq!(write_all(&etcd).await, first);
        let other = message!(PutRequest { key: "other" });
        let refused = etcd.with_key("4").call::<Done>("KV/Put", other).await;
        assert_eq!(refused.unwrap_err().code, Code::FailedPrecondition);
        assert_eq!(etcd.put("z", "").await, first.4 + 1, "nothing was written again");
    });
}

#[test]
fn the_gateway_takes_a_key_and_its_time_in_both_spellings() {
    let cluster = start_nodes(1);
    let put = |prefix: &str, key: &str, seconds: &str| {
        let request = agent()
            .post(cluster.url(0, "/v3/kv/put"))
            .header(format!("{prefix}Idempotency-Key"), key)
            .header(format!("{prefix}Idempotency-TTL"), seconds);
        let mut response = request.send(r#"{"key":"aw=="}"#).unwrap();
        let body: Value = serde_json::from_slice(&response.body_mut().read_to_vec().unwrap()).unwrap();
        body["header"]["revision"].as_str().unwrap().to_owned()
    };
    assert_eq!(post(&cluster.url(0, "/v3/idempotency/check"), "{}").status, 200);
    assert_eq!(put("", "long", "600"), "2");
    assert_eq!(put("Grpc-Metadata-", "short", "1"), "3");
    eventually("the short key expires", || put("", "short", "600") == "4");
    assert_eq!(put("Grpc-Metadata-", "long", "600"), "2");
}

#[test]
fn a_repeated_write_whose_response_is_lost_gets_a_final_error_which_says_only_what_is_known() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.fill(10, 10_000).await;
        let old = etcd.put("a", "old").await;
        let past = message!(RangeRequest {
            key: "a",
            revision: old
        });
        // Two responses are too large to store. The other two need history, which is compacted below.
        // The key `a` exists, so a transaction that expects it to be absent writes nothing.
        let unknown = ["which branch ran", "its result was too large to keep"];
        let writes = [
            ("absent", filled(), unknown),
            ("a", filled(), unknown),
            ("absent", past.clone(), ["changed keys", "the success branch ran"]),
            ("a", past, ["changed nothing", "the failure branch ran"]),
        ];
        let writes = writes.map(|(absent, range, texts)| {
            let keyed = etcd.with_key(&format!("{absent}-{}", range.revision));
            let txn = message!(TxnRequest {
                compare: [message!(Compare { key: absent })],
                success: [put("b"), read(range.clone())],
                failure: [read(range)]
            });
            (keyed, txn, texts)
        });
        for (keyed, txn, _) in &writes {
            keyed.call::<TxnResponse>("KV/Txn", txn.clone()).await.unwrap();
        }
        let last = etcd.put("a", "new").await;
        let compaction = message!(CompactionRequest { revision: last });
        etcd.call::<Done>("KV/Compact", compaction).await.unwrap();
        for (keyed, txn, [middle, end]) in writes {
            let status = keyed.call::<TxnResponse>("KV/Txn", txn).await.unwrap_err();
            assert_eq!(status.code, Code::Unknown, "{status}");
            assert!(
                status.message.starts_with("raftkv: the request has run once"),
                "{status}"
            );
            assert!(
                status.message.contains(middle) && status.message.ends_with(end),
                "{status}"
            );
            assert!(!status.message.contains("applied"), "{status}");
        }
        assert_eq!(etcd.put("z", "").await, last + 1, "nothing was written again");
    });
}

#[test]
fn a_client_without_a_login_can_check_and_send_a_key_with_a_transaction_that_only_reads() {
    let mut cluster = start_nodes(1);
    ok(cluster.kvctl().run(&["auth", "public", "p/"]));
    cluster.enable_users();
    block_on(async {
        let stranger = Etcd::of(&cluster, 0).await.with_key("k");
        stranger.check_idempotency().await.unwrap();
        let txn = message!(TxnRequest {
            success: [read(message!(RangeRequest { key: "p/a" }))]
        });
        let response: TxnResponse = stranger.call("KV/Txn", txn).await.unwrap();
        assert!(response.succeeded);
        let refused = stranger.call::<Done>("KV/Put", message!(PutRequest { key: "p/a" }));
        assert_eq!(
            refused.await.unwrap_err().message,
            "etcdserver: user name is empty"
        );
    });
}
