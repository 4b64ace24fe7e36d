//! Each series that the alerts and panels of etcd's mixin read (`contrib/mixin` of etcd 3.6) shows real activity.

use raftkv_etcd::Channel;
use raftkv_etcd::messages::{PutRequest, PutResponse, WatchRequest};
use raftkv_harness::{Cluster, Deadline, PATIENCE, block_on, eventually, post};

use crate::start_nodes_with;

/// Names of series, each with a part of the labels that the mixin selects or groups by.
const POSITIVE: [(&str, &str); 17] = [
    ("etcd_server_has_leader", ""),
    ("etcd_server_leader_changes_seen_total", ""),
    ("etcd_server_quota_backend_bytes", ""),
    ("etcd_mvcc_db_total_size_in_bytes", ""),
    ("etcd_mvcc_db_total_size_in_use_in_bytes", ""),
    ("etcd_disk_wal_fsync_duration_seconds_bucket", "le="),
    ("etcd_disk_backend_commit_duration_seconds_bucket", "le="),
    ("etcd_network_peer_round_trip_time_seconds_bucket", "To="),
    ("etcd_network_peer_sent_bytes_total", "To="),
    ("etcd_network_peer_received_bytes_total", "From="),
    ("etcd_network_client_grpc_sent_bytes_total", ""),
    ("etcd_network_client_grpc_received_bytes_total", ""),
    ("grpc_server_started_total", r#"grpc_type="unary""#),
    (
        "grpc_server_started_total",
        r#"grpc_type="bidi_stream",grpc_service="etcdserverpb.Watch""#,
    ),
    ("grpc_server_handled_total", r#"grpc_code="OK""#),
    (
        "grpc_server_handling_seconds_bucket",
        r#"grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put""#,
    ),
    ("process_resident_memory_bytes", ""),
];

/// Sum of the series of a node with this name and these labels; `None`: there is none.
fn sum(cluster: &Cluster, node: usize, name: &str, labels: &str) -> Option<f64> {
    let text = cluster.node(node).metrics();
    let lines = text
        .lines()
        .filter(|line| line.split(['{', ' ']).next() == Some(name) && line.contains(labels));
    lines
        .map(|line| {
            line.rsplit(' ')
                .next()
                .expect("a value")
                .parse::<f64>()
                .expect("a number")
        })
        .reduce(|sum, value| sum + value)
}

#[test]
fn the_counts_of_calls_start_at_zero() {
    let cluster = start_nodes_with(1, &[]);
    for (name, labels) in [
        ("grpc_server_started_total", r#"grpc_method="LeaseKeepAlive"}"#),
        (
            "grpc_server_handled_total",
            r#"grpc_method="LeaseKeepAlive",grpc_code="OK""#,
        ),
        (
            "grpc_server_handled_total",
            r#"grpc_method="Txn",grpc_code="Unavailable""#,
        ),
    ] {
        assert_eq!(sum(&cluster, 0, name, labels), Some(0.0), "{name} {labels}");
    }
}

#[test]
fn each_series_of_the_mixin_follows_the_cluster() {
    let mut cluster = start_nodes_with(3, &["--overlay-mib", "1"]);
    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
    block_on(async {
        let tcp = tokio::net::TcpStream::connect(("127.0.0.1", cluster.node(leader).http_port())).await;
        let etcd = Channel::new(tcp.unwrap(), cluster.url(leader, "")).await.unwrap();
        let create = WatchRequest {
            create_request: Some(Default::default()),
            ..Default::default()
        };
        let _watch = etcd.stream("/etcdserverpb.Watch/Watch", &create).await.unwrap();
        for key in 0..10 {
            let put = PutRequest {
                key: format!("key{key}").into(),
                value: vec![7; 100_000].into(),
                ..Default::default()
            };
            etcd.call::<PutResponse>("/etcdserverpb.KV/Put", &put)
                .await
                .unwrap();
        }
    });
    for (name, labels) in POSITIVE {
        eventually(name, || sum(&cluster, leader, name, labels) > Some(0.0));
    }
    assert!(sum(&cluster, leader, "etcd_server_proposals_failed_total", "").is_some());
    let received = sum(
        &cluster,
        leader,
        "etcd_network_client_grpc_received_bytes_total",
        "",
    )
    .unwrap();
    assert!((1_000_000.0..1_001_000.0).contains(&received), "{received}");

    let stopped = (leader + 1) % 3;
    let status = post(&cluster.url(stopped, "/v3/maintenance/status"), "{}").body;
    let id: u64 = status["header"]["member_id"].as_str().unwrap().parse().unwrap();
    let to = format!(r#"To="{id:x}""#);
    cluster.node_mut(stopped).kill9();
    eventually("messages to the stopped member fail", || {
        let failures = |node| sum(&cluster, node, "etcd_network_peer_sent_failures_total", &to);
        [leader, (leader + 2) % 3]
            .into_iter()
            .any(|node| failures(node) > Some(2.0))
    });
}
