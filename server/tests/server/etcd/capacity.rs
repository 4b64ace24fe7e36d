//! Many connections, and large responses.

use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use raftkv_etcd::messages::*;
use raftkv_etcd::{Channel, Json};
use raftkv_harness::{agent, block_on, eventually, get, skip};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::net::TcpStream;

use super::{Etcd, filled, message, next};
use crate::program::Program;
use crate::start_nodes;

fn start(before: &str, flags: &[&str]) -> Program {
    let server = Program::start(before, &[&["--log-segment-mib=1"], flags].concat());
    eventually("it is ready", || get(&server.url("/readyz")).status == 200);
    server
}

async fn connect(server: &Program) -> Etcd {
    let tcp = TcpStream::connect(server.http).await.expect("the node listens");
    tcp.set_nodelay(true).expect("a socket");
    Etcd(Channel::new(tcp, server.url("")).await.expect("HTTP/2"))
}

/// `CONNECTIONS=20000` sets another number.
#[test]
fn connections_are_limited_only_by_the_hard_limit_of_open_files() {
    let count = std::env::var("CONNECTIONS").map_or(4200, |count| count.parse().unwrap());
    let mut limit = getrlimit(Resource::Nofile);
    if limit.maximum.is_some_and(|files| files < count + 1984) {
        return skip("the hard limit of open files is too low");
    }
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
    let server = start("ulimit -Sn 1024", &["--request-timeout-ms=60s"]);
    block_on(async {
        let watch = async |_| {
            connect(&server)
                .await
                .watch(message!(WatchCreateRequest { key: "k" }))
                .await
        };
        let watches: Vec<_> = stream::iter(0..count)
            .map(watch)
            .buffer_unordered(64)
            .collect()
            .await;
        connect(&server).await.put("k", "v").await;
        for mut watch in watches {
            assert_eq!(next(&mut watch).await.events.len(), 1);
        }
    });
}

#[test]
fn the_flag_limits_connections() {
    let server = start(":", &["--max-connections=2"]);
    block_on(async {
        let mut watches = Vec::new();
        while watches.len() < 2 {
            let create = message!(WatchRequest {
                create_request: message!(WatchCreateRequest { key: "k" })
            });
            // The connection of the health check may still be open.
            let Ok(mut watch) = connect(&server).await.0.stream(super::WATCH, &create).await else {
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            };
            assert!(next(&mut watch).await.created);
            watches.push(watch);
        }
        let refused = get(&server.url("/get?key=k"));
        assert_eq!(
            (refused.status, refused.body["code"].as_str()),
            (429, Some("overloaded"))
        );
    });
}

#[test]
fn a_flag_above_the_open_files_gets_advice() {
    let mut server = start("ulimit -n 1024", &["--max-connections=20000"]);
    let warning = server.log_until("--max-connections is 20000");
    assert!(
        warning.contains("allows only 288; raise that limit to 21984"),
        "{warning}"
    );
}

#[test]
fn a_large_list_is_the_same_in_grpc_and_json() {
    let cluster = start_nodes(1);
    let listed = block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.fill(100, 4000).await;
        etcd.put("k1", vec![b'w'; 200_000]).await;
        etcd.range(filled()).await
    });
    let sizes = listed.kvs.iter().map(|kv| kv.value.len());
    assert_eq!((listed.count, sizes.sum::<usize>()), (101, 600_000));
    let request = agent().post(cluster.url(0, "/v3/kv/range"));
    let mut answer = request.send(r#"{"key":"aw==","range_end":"bA=="}"#).unwrap();
    assert_eq!(answer.headers()["transfer-encoding"], "chunked");
    let json = serde_json::from_reader(answer.body_mut().as_reader()).unwrap();
    assert!(RangeResponse::read(&json) == Ok(listed));
}
