//! Many connections, several threads, and large responses.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use raftkv_etcd::messages::*;
use raftkv_etcd::{Channel, Json};
use raftkv_harness::{agent, block_on, eventually, get, skip};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::net::TcpStream;

use super::{Etcd, filled, message, metrics, next};
use crate::program::Program;
use crate::{start_nodes, start_nodes_with};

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

/// The CPU time of the threads whose name begins with `http`.
fn http_threads(metrics: &str) -> Vec<(&str, f64)> {
    let of_line = |line| {
        let rest = str::strip_prefix(line, "raftkv_thread_cpu_seconds_total{thread=\"")?;
        let (name, seconds) = rest.split_once("\"} ")?;
        name.starts_with("http")
            .then(|| (name, seconds.parse().expect("a number")))
    };
    metrics.lines().filter_map(of_line).collect()
}

#[test]
fn one_thread_needs_no_pool() {
    let metrics = metrics(&start_nodes_with(1, &["--threads=1"]));
    assert!(matches!(http_threads(&metrics)[..], [("http", _)]), "{metrics}");
}

#[test]
fn the_calls_of_one_connection_use_several_threads_and_all_are_counted() {
    let cluster = start_nodes_with(1, &["--threads=4"]);
    let calls = block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let mut watch = etcd
            .watch(message!(WatchCreateRequest {
                key: "k",
                range_end: "l"
            }))
            .await;
        let (mut calls, mut seen) = (0, Vec::new());
        let busy = || {
            http_threads(&metrics(&cluster))
                .iter()
                .filter(|(_, seconds)| *seconds > 0.0)
                .count()
        };
        while calls == 0 || busy() < 3 {
            let client = async |number: i64| {
                let key = format!("k{number}");
                let revision = etcd.put(key.clone(), "v").await;
                let found = etcd.range(message!(RangeRequest { key: key })).await;
                assert_eq!(found.kvs[0].mod_revision, revision);
            };
            join_all((calls..calls + 500).map(client)).await;
            calls += 500;
        }
        while seen.len() < calls as usize {
            let events = next(&mut watch).await.events;
            seen.extend(events.into_iter().map(|event| event.kv.unwrap().mod_revision));
        }
        assert!(seen.into_iter().eq(2..calls + 2));
        calls
    });
    let metrics = metrics(&cluster);
    let names = http_threads(&metrics).into_iter().map(|(name, _)| name);
    assert!(
        names.eq(["http", "http 1", "http 2", "http 3", "http 4"]),
        "{metrics}"
    );
    for counter in ["started_total", "handled_total", "handling_seconds_count"] {
        let is_of_puts =
            |line: &&str| line.starts_with(&format!("grpc_server_{counter}")) && line.contains("\"Put\"");
        let counts = metrics
            .lines()
            .filter(is_of_puts)
            .filter_map(|line| line.rsplit(' ').next())
            .filter(|count| *count != "0");
        assert_eq!(Vec::from_iter(counts), [calls.to_string()], "{counter}");
    }
}
