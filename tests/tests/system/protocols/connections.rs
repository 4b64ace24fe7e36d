//! The threads and connections that carry the native protocol.

use std::fs;

use raftkv_client::connection::Connection;
use raftkv_harness::{Cluster, Links, PATIENCE, block_on, eventually};
use raftkv_protocol::{
    Address, Answer, ErrorCode, KeySpan, PartKind, Request, RequestId, WatchControl, WatchPart, WatchRequest,
    WatchStart,
};

use crate::{start_nodes, start_nodes_with};

async fn connect(cluster: &Cluster) -> Connection {
    let address = Address::from(format!("127.0.0.1:{}", cluster.node(0).native_port()).as_str());
    Connection::open(address, None, PATIENCE)
        .await
        .expect("the node listens")
}

fn send(connection: &mut Connection, requests: impl IntoIterator<Item = Request>) {
    for request in requests {
        connection
            .enqueue(RequestId(1), PATIENCE, &request)
            .expect("a small request");
    }
    connection.send().expect("the node reads");
}

async fn next_part(connection: &mut Connection) -> WatchPart {
    loop {
        match connection.next_response().expect("a valid frame") {
            Some((_, response)) => match response.outcome {
                Ok(Answer::Watch(part)) => return part,
                other => panic!("{other:?}"),
            },
            None => {
                let driven = tokio::time::timeout(PATIENCE, connection.drive()).await;
                driven.expect("a part arrives").expect("the connection stays");
            }
        }
    }
}

fn watch(key: &str, credit_bytes: u32) -> WatchRequest {
    WatchRequest {
        credit_bytes,
        ..WatchRequest::new(KeySpan::one(key.as_bytes()))
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the times of threads")]
fn the_node_thread_does_not_send_the_events_of_hundreds_of_connections() {
    let cluster = start_nodes_with(1, &["--threads=1"]);
    let seconds = |thread| {
        let metric = format!("raftkv_thread_cpu_seconds_total{{thread=\"{thread}\"}}");
        cluster.node(0).metric(&metric).expect("the thread runs")
    };
    block_on(async {
        let mut connections = Vec::new();
        for _ in 0..400 {
            let mut connection = connect(&cluster).await;
            send(&mut connection, [Request::Watch(watch("k", 1 << 20))]);
            assert_eq!(next_part(&mut connection).await.kind, PartKind::Progress);
            connections.push(connection);
        }
        let before = ["node", "http"].map(seconds);
        for _ in 0..100 {
            assert_eq!(cluster.set(0, "k", "v").status, 200);
            for connection in &mut connections {
                assert_eq!(next_part(connection).await.events.len(), 1);
            }
        }
        let (node, http) = (seconds("node") - before[0], seconds("http") - before[1]);
        assert!(2.0 * node < http, "node: {node} s, http: {http} s");
    });
}

#[test]
fn credit_and_a_cancellation_count_before_their_watch_has_begun() {
    let cluster = start_nodes(1);
    assert_eq!(cluster.set(0, "state", "v").status, 200);
    let credit = || Request::WatchControl(WatchControl::Credit { bytes: 1000 });
    let snapshot = WatchRequest {
        start: WatchStart::Snapshot,
        ..watch("state", 0)
    };
    block_on(async {
        let mut connection = connect(&cluster).await;
        let cancel = Request::WatchControl(WatchControl::Cancel);
        send(
            &mut connection,
            [
                Request::Watch(watch("other", 1000)),
                cancel,
                Request::Watch(snapshot),
                credit(),
            ],
        );
        assert_eq!(next_part(&mut connection).await.kind, PartKind::SnapshotEnd);
        eventually("one watch", || {
            cluster.node(0).metric("raftkv_watches") == Some(1.0)
        });
        for key in ["other", "state"] {
            assert_eq!(cluster.set(0, key, "w").status, 200);
        }
        assert_eq!(next_part(&mut connection).await.events[0].key(), "state");
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the table of sockets")]
fn each_node_can_forward_to_each_voter_before_the_first_write() {
    const ESTABLISHED: &str = "01";
    let cluster = start_nodes(3);
    for node in cluster.nodes() {
        let port = format!(":{:04X}", node.native_port());
        eventually("two connections from each other node", || {
            let sockets = fs::read_to_string("/proc/net/tcp").expect("a table");
            let is_accepted = |line: &&str| {
                let fields = Vec::from_iter(line.split_whitespace());
                fields[1].ends_with(&port) && fields[3] == ESTABLISHED
            };
            let clients = node.metric(r#"raftkv_connections{protocol="native"}"#);
            sockets.lines().filter(is_accepted).count() == 4 && clients == Some(0.0)
        });
    }
}

#[test]
fn a_connection_from_before_the_cluster_ends_with_a_refusal() {
    let mut cluster = Cluster::prepare(3, Links::Direct);
    cluster.node_mut(0).start();
    eventually("it listens", || {
        cluster.node(0).http().get_path("/status").is_ok()
    });
    block_on(async {
        let mut connection = connect(&cluster).await;
        (1..3).for_each(|node| cluster.node_mut(node).start());
        cluster.wait_until_ready();
        send(&mut connection, [Request::Status]);
        let response = loop {
            match connection.next_response().expect("a valid frame") {
                Some((_, response)) => break response,
                None => connection.drive().await.expect("an answer precedes the end"),
            }
        };
        assert_eq!(
            response.outcome.expect_err("a refusal").code,
            ErrorCode::NotServing
        );
        let end = tokio::time::timeout(PATIENCE, connection.drive()).await;
        assert!(end.expect("the connection ends").is_err());
    });
}
