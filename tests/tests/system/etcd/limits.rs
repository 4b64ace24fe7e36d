//! The settings for the size of requests, and nodes whose settings differ.

use std::io::{BufRead, BufReader};
use std::process::Command;

use bytes::Bytes;
use raftkv_client::{Client, KeySpan, Operation, Revision, Transaction, WatchEvent, WatchItem};
use raftkv_etcd::messages::*;
use raftkv_harness::{Binaries, Cluster, Deadline, LONG_PATIENCE, agent, block_on, ok};
use raftkv_protocol::MAX_VALUE_BYTES;

use super::{Etcd, filled, message, next};
use crate::start_nodes_with;

const TOO_LARGE: &str = "etcdserver: request is too large";
const TOO_MANY: &str = "etcdserver: too many operations in txn request";

/// Timeouts for large requests on a busy machine.
const PATIENT: [&str; 2] = ["--request-timeout-ms=60s", "--election-timeout-ms=10s"];

fn puts(numbers: std::ops::Range<usize>) -> Vec<RequestOp> {
    let put = |number| {
        message!(PutRequest {
            key: format!("k{number:05}")
        })
    };
    numbers
        .map(|number| {
            message!(RequestOp {
                request_put: put(number)
            })
        })
        .collect()
}

fn nested(txn: TxnRequest) -> RequestOp {
    message!(RequestOp { request_txn: txn })
}

async fn refusal(etcd: &Etcd, method: &str, request: impl raftkv_etcd::Message) -> Option<String> {
    let outcome = etcd.call::<Done>(method, request).await;
    outcome.err().map(|status| status.message.into_owned())
}

#[test]
fn low_settings_limit_etcd_clients_as_in_etcd() {
    let flags = [
        "--max-txn-ops=4",
        "--max-request-bytes=100",
        "--watch-progress-notify-interval=100ms",
    ];
    let cluster = start_nodes_with(1, &flags);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let within = |inner| {
            [
                puts(8..9),
                vec![nested(message!(TxnRequest {
                    failure: puts(0..inner)
                }))],
            ]
            .concat()
        };
        for (ops, error) in [
            (puts(0..4), None),
            (puts(0..5), Some(TOO_MANY)),
            (within(2), None),
            (within(3), Some(TOO_MANY)),
        ] {
            let txn = message!(TxnRequest {
                success: ops,
                failure: puts(0..2)
            });
            assert_eq!(refusal(&etcd, "KV/Txn", txn).await.as_deref(), error);
        }
        for (bytes, error) in [
            (95, None),
            (96, Some(TOO_LARGE)),
            (
                600_000,
                Some("grpc: received message larger than max (600007 vs. 524388)"),
            ),
        ] {
            let put = message!(PutRequest {
                key: "k",
                value: vec![0; bytes]
            });
            assert_eq!(refusal(&etcd, "KV/Put", put).await.as_deref(), error);
        }
        let mut watch = etcd
            .watch(message!(WatchCreateRequest {
                key: "z",
                progress_notify: true
            }))
            .await;
        // At the default interval this would take 100 s.
        let reports = async {
            for _ in 0..20 {
                assert!(next(&mut watch).await.events.is_empty());
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(60), reports)
            .await
            .unwrap();
    });
    assert_eq!(cluster.set(0, "native", &"v".repeat(1000)).status, 200);
}

#[test]
fn each_list_of_a_transaction_has_up_to_10_000_operations() {
    let cluster = start_nodes_with(1, &["--max-txn-ops=10000", "--request-timeout-ms=60s"]);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let absent = |number| {
            message!(Compare {
                key: format!("k{number:05}")
            })
        };
        let mut txn = TxnRequest {
            compare: Vec::from_iter((0..10_000).map(absent)),
            success: puts(0..10_000),
            failure: puts(0..10_000),
        };
        let done: TxnResponse = etcd.call("KV/Txn", txn.clone()).await.unwrap();
        assert_eq!((done.succeeded, done.responses.len()), (true, 10_000));
        let stored = etcd.range(filled()).await;
        assert_eq!((stored.count, stored.header.unwrap().revision), (10_000, 2));

        txn.failure[9_999] = txn.failure[0].clone();
        let duplicate = refusal(&etcd, "KV/Txn", txn.clone()).await;
        assert_eq!(
            duplicate.unwrap(),
            "etcdserver: duplicate key given in txn request"
        );
        txn.failure = puts(0..10_001);
        assert_eq!(refusal(&etcd, "KV/Txn", txn).await.unwrap(), TOO_MANY);
        let wide = nested(message!(TxnRequest {
            success: vec![RequestOp::default(); 9000]
        }));
        let all = refusal(
            &etcd,
            "KV/Txn",
            message!(TxnRequest {
                success: vec![wide; 6]
            }),
        )
        .await;
        assert!(all.unwrap().contains("up to 50000 elements"));
    });
}

fn client(cluster: &Cluster, node: usize) -> Client {
    let builder = Client::builder().endpoints(&cluster.endpoints()[node..=node]);
    builder.timeout(LONG_PATIENCE).build().expect("a client")
}

fn download(cluster: &Cluster, node: usize, path: &str) -> Vec<u8> {
    let mut answer = agent().get(cluster.url(node, path)).call().expect("an answer");
    let body = answer.body_mut().with_config().limit(u64::MAX).read_to_vec();
    body.expect("a body")
}

/// The value exceeds the frames of the default limits. With `FULL_SIZE` it is as large as any setting permits.
#[test]
fn nodes_with_the_default_limits_store_and_serve_what_another_one_admits() {
    let bytes = std::env::var_os("FULL_SIZE").map_or(9 << 20, |_| MAX_VALUE_BYTES - 10);
    let values = [b'a', b'b'].map(|byte| Bytes::from(vec![byte; bytes]));
    let mut cluster = start_nodes_with(
        3,
        &[PATIENT[0], PATIENT[1], "--overlay-mib=1", "--log-tail-mib=0"],
    );
    let leader = cluster.wait_for_leader(Deadline::seconds(60));
    let (generous, absent) = ((leader + 1) % 3, (leader + 2) % 3);
    let refused = block_on(async {
        client(&cluster, leader)
            .set("k", values[0].clone())
            .await
            .unwrap_err()
    });
    assert!(
        refused.to_string().contains("the limit is 8388608 bytes"),
        "{refused}"
    );
    cluster.stop(generous);
    let mut command = Command::new(&Binaries::get().server);
    command.env("RAFTKV_MAX_REQUEST_BYTES", MAX_VALUE_BYTES.to_string());
    cluster.node_mut(generous).start_with(command);
    cluster.wait_until_ready();
    cluster.stop(absent);
    block_on(async {
        let etcd = Etcd::of(&cluster, generous).await;
        etcd.put("k", values[0].clone()).await;
        let put = message!(PutRequest {
            key: "k",
            value: values[1].clone(),
            prev_kv: true
        });
        let replaced: PutResponse = etcd.call("KV/Put", put).await.unwrap();
        assert!(replaced.prev_kv.unwrap().value == values[0]);

        let native = client(&cluster, leader);
        assert!(native.get("k").await.unwrap().unwrap().value == values[1]);
        let read = native
            .transact(Transaction::new().then([Operation::get("k")]))
            .await;
        assert!(read.unwrap().read(0)[0].record.value == values[1]);
        let watch = native.watch(KeySpan::one(b"k")).from_revision(Revision(3));
        let Some(Ok(WatchItem::Change(WatchEvent::Put { kv, previous }))) =
            watch.with_previous().stream().next().await
        else {
            panic!("expected the second put");
        };
        assert!(previous.unwrap().value == values[0] && kv.record.value == values[1]);
    });
    assert!(download(&cluster, leader, "/v1/diff?prefix=k&from_revision=2").len() > 2 * bytes);
    let watch = agent()
        .get(cluster.url(leader, "/v1/watch?key=k&start_revision=3"))
        .call();
    let mut lines = BufReader::new(watch.unwrap().into_body().into_reader()).lines();
    assert!(lines.any(|line| line.unwrap().len() > bytes));
    drop(lines);
    cluster.start_node(absent);
    cluster.wait_until_caught_up();
    assert!(download(&cluster, absent, "/v1/kv/k") == values[1]);
    block_on(async {
        let found = Etcd::of(&cluster, absent).await.range(filled()).await;
        assert!(found.kvs[0].value == values[1]);
    });

    let backup = cluster.directory().join("backup");
    let kvctl = cluster.node(leader).kvctl();
    ok(kvctl.run(&["backup", backup.to_str().unwrap(), "--timeout=60s"]));
    let mut copy = start_nodes_with(1, &PATIENT[..1]);
    copy.stop(0);
    copy.restore(0, backup);
    copy.start_node(0);
    copy.wait_until_ready();
    assert!(download(&copy, 0, "/v1/kv/k") == values[1]);
}

#[test]
fn export_import_and_migrate_follow_the_limit_of_the_destination() {
    let start = |limit| start_nodes_with(1, &[PATIENT[0], "--max-request-bytes", limit]);
    let (from, narrow, wide) = (start("3000000"), start("2200000"), start("3000000"));
    let value = "v".repeat(2_500_000);
    assert_eq!(from.set(0, "k", &value).status, 200);
    let source = from.url(0, "");
    let migrate = ["migrate", "--finish", "--quiet-for=0s", "--from-etcd", &source];
    let refused = narrow.kvctl().run(&migrate);
    for text in [
        "cannot copy \"k\"",
        "the limit is 2200000 bytes",
        "--max-request-bytes",
    ] {
        assert!(
            refused.code == Some(2) && refused.stderr.contains(text),
            "{refused:?}"
        );
    }
    let kvctl = wide.kvctl();
    let copied = kvctl.run(&migrate);
    assert!(
        copied.code == Some(0) && !copied.stderr.contains("warning"),
        "{copied:?}"
    );
    let exported = ok(kvctl.run(&["export"]));
    ok(kvctl.run(&["delete", "k"]));
    ok(kvctl.run_with_input(&["import"], exported.as_bytes()));
    assert!(wide.get(0, "k").body["value"] == value);
}
