//! Each streamed answer is complete, or its transfer fails. All of them are begun, paused, disturbed, and read on.

#![allow(clippy::unwrap_used, reason = "a failed step of a test is a panic")]

use std::io::{self, Read};
use std::process::{Command, Stdio};
use std::sync::{RwLock, mpsc};
use std::thread;
use std::time::Duration;

use raftkv_etcd::messages::*;
use raftkv_etcd::{Channel, Message, Status};
use raftkv_harness::{Cluster, Deadline, Kvctl, eventually, incompressible, ok};
use rustix::process::{Pid, Signal, kill_process};

use crate::start_nodes;

/// The values exceed all buffers between a node and its client.
const KEYS: usize = 64;
const VALUE_BYTES: usize = 256 << 10;
const TOTAL: u64 = (KEYS * VALUE_BYTES) as u64;

/// The way to read an answer, with its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    Curl(&'static str),
    Kvctl(&'static str),
    Grpc(&'static str),
}

/// Keys `k...` in the gateway.
const GATEWAY_RANGE: &str = r#"/v3/kv/range -d {"key":"aw==","range_end":"bA=="}"#;
const GATEWAY_WATCH: &str =
    r#"/v3/watch -d {"create_request":{"key":"aw==","range_end":"bA==","start_revision":1}}"#;
const LISTING: Reader = Reader::Curl("/v1/kv?prefix=k");
const BACKUP: Reader = Reader::Kvctl("backup -");
const HISTORY: Reader = Reader::Kvctl("history --prefix k --limit 100 -o json");

/// They alternate between two nodes, each of which allows two backups.
const READERS: [Reader; 19] = [
    Reader::Curl("/v1/backup"),
    Reader::Curl("/v3/maintenance/snapshot -d {}"),
    Reader::Grpc("Maintenance/Snapshot"),
    BACKUP,
    LISTING,
    Reader::Curl("/v1/kv?prefix=k -H Accept:application/x-ndjson"),
    Reader::Curl("/v1/kv?prefix=k --http1.0"),
    Reader::Curl("/v1/kv?prefix=k --http2-prior-knowledge"),
    Reader::Curl("/v1/watch?prefix=k&snapshot=true"),
    Reader::Curl("/v1/watch?prefix=k&start_revision=1"),
    Reader::Curl(GATEWAY_RANGE),
    Reader::Curl(GATEWAY_WATCH),
    Reader::Grpc("KV/RangeStream"),
    Reader::Grpc("Watch/Watch"),
    Reader::Kvctl("get --prefix k"),
    Reader::Kvctl("export --prefix k"),
    Reader::Kvctl("diff --prefix k --from 1 -o json"),
    HISTORY,
    Reader::Kvctl("watch --prefix k --snapshot"),
];

/// A node with the token of its client.
struct Target {
    port: u16,
    kvctl: Kvctl,
    token: String,
    backup_bytes: u64,
}

impl Reader {
    /// Returns the number of bytes that are missing although the transfer has succeeded, or its error.
    fn read(self, target: &Target, pause: &dyn Fn()) -> Result<u64, String> {
        let (Reader::Curl(line) | Reader::Kvctl(line) | Reader::Grpc(line)) = self;
        let is_backup = line.contains("backup");
        let bytes = if is_backup { target.backup_bytes } else { TOTAL };
        let wanted = if line.starts_with("/v3") {
            bytes / 3 * 4
        } else {
            bytes
        };
        let mut command = match self {
            Reader::Grpc(method) => {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                let read = read_grpc(target, method, wanted, pause);
                return runtime
                    .unwrap()
                    .block_on(read)
                    .map_err(|status| status.to_string());
            }
            Reader::Kvctl(_) => target.kvctl.command(&["--timeout=10s", "--token", &target.token]),
            Reader::Curl(_) => Command::new("curl"),
        };
        if let Reader::Curl(_) = self {
            command.args(["-sSfN", "--noproxy", "*", "--oauth2-bearer", &target.token]);
            command.args(format!("http://127.0.0.1:{}{line}", target.port).split(' '));
        } else {
            command.args(line.split(' '));
        }
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut output, mut text) = (child.stdout.take().unwrap().take(1000), Vec::new());
        output.read_to_end(&mut text).unwrap();
        pause();
        let is_watch = line.contains("watch");
        output.set_limit(if is_watch { wanted - 1000 } else { u64::MAX });
        output.read_to_end(&mut text).unwrap();
        let missing = wanted.saturating_sub(text.len() as u64);
        if is_watch && missing == 0 {
            child.kill().unwrap();
            child.wait().unwrap();
            return Ok(0);
        }
        let ended = child.wait_with_output().unwrap();
        // A watch of changes has no regular end, and says why it has ended.
        let end = String::from_utf8_lossy(&text[text.len().saturating_sub(500)..]);
        match ended.status.success() && !(line.contains("start_revision") && end.contains("error")) {
            true => Ok(missing),
            false => Err(String::from_utf8_lossy(&ended.stderr).into_owned() + &end),
        }
    }
}

async fn read_grpc(target: &Target, method: &str, wanted: u64, pause: &dyn Fn()) -> Result<u64, Status> {
    let tcp = tokio::net::TcpStream::connect(("127.0.0.1", target.port)).await;
    let mut channel = Channel::new(tcp.unwrap(), "http://node".into()).await.unwrap();
    channel.metadata.insert("token", target.token.parse().unwrap());
    let (key, range_end) = ("k".into(), "l".into());
    match method {
        "KV/RangeStream" => {
            let range = RangeRequest {
                key,
                range_end,
                ..Default::default()
            };
            let size = |part: RangeStreamResponse| Some(part.range_response?.kvs.len() * VALUE_BYTES);
            read_messages(&channel, (method, &range), wanted, size, pause).await
        }
        "Watch/Watch" => {
            let create = WatchCreateRequest {
                key,
                range_end,
                start_revision: 1,
                ..Default::default()
            };
            let watch = WatchRequest {
                create_request: Some(create),
                ..Default::default()
            };
            let size = |part: WatchResponse| (!part.canceled).then_some(part.events.len() * VALUE_BYTES);
            read_messages(&channel, (method, &watch), wanted, size, pause).await
        }
        _ => {
            let size = |part: SnapshotResponse| Some(part.blob.len());
            read_messages(&channel, (method, &Empty {}), wanted, size, pause).await
        }
    }
}

/// `size` returns `None` for a message that reports an error.
async fn read_messages<R: Message>(
    channel: &Channel,
    (method, request): (&str, &impl Message),
    mut missing: u64,
    size: fn(R) -> Option<usize>,
    pause: &dyn Fn(),
) -> Result<u64, Status> {
    let mut stream = channel
        .stream(&format!("/etcdserverpb.{method}"), request)
        .await?;
    let mut next = stream.next().await?;
    pause();
    while let Some(message) = next {
        missing = missing.saturating_sub(size(message).ok_or(raftkv_etcd::COMPACTED)? as u64);
        if missing == 0 {
            break;
        }
        next = stream.next().await?;
    }
    Ok(missing)
}

fn as_root(cluster: &Cluster, line: &str) -> String {
    let flags = ["--timeout=60s", "--token", cluster.token().unwrap()];
    ok(cluster
        .node(0)
        .kvctl()
        .run(&Vec::from_iter(line.split(' ').chain(flags))))
}

/// Starts three nodes with the keys, and returns the last two as the user `app` sees them.
fn start() -> (Cluster, [Target; 2]) {
    let mut cluster = start_nodes(3);
    cluster.enable_users();
    as_root(&cluster, "user add app --no-password --role root");
    let token = as_root(&cluster, "token issue app --name reader")
        .trim()
        .to_owned();
    let value = incompressible(VALUE_BYTES);
    for key in 0..KEYS {
        assert_eq!(cluster.set(0, &format!("k{key:02}"), &value).status, 200);
    }
    cluster.wait_until_caught_up();
    let backup = raftkv_harness::agent().get(cluster.url(0, "/v1/backup"));
    let backup = backup
        .header("Authorization", format!("Bearer {token}"))
        .call()
        .unwrap();
    let size = io::copy(&mut backup.into_body().into_reader(), &mut io::sink()).unwrap();
    let targets = [1, 2].map(|node| Target {
        port: cluster.node(node).http_port(),
        kvctl: cluster.node(node).kvctl(),
        token: token.clone(),
        // The backups of two nodes differ a little.
        backup_bytes: size - VALUE_BYTES as u64 / 2,
    });
    (cluster, targets)
}

/// Runs `cut` while all readers pause, unless it lets them read on earlier. Returns those whose transfer has failed.
fn read_across(
    readers: &[Reader],
    cut: impl FnOnce(&mut Cluster, Box<dyn FnOnce() + '_>),
) -> Vec<(Reader, String)> {
    let (mut cluster, targets) = start();
    let (gate, (paused, pauses)) = (RwLock::new(()), mpsc::channel());
    let outcomes: Vec<_> =
        thread::scope(|scope| {
            let closed = gate.write().unwrap();
            let threads = Vec::from_iter(readers.iter().zip(targets.iter().cycle()).map(
                |(reader, target)| {
                    let (gate, paused) = (&gate, paused.clone());
                    scope.spawn(move || {
                        reader.read(target, &|| {
                            paused.send(()).unwrap();
                            drop(gate.read());
                        })
                    })
                },
            ));
            for _ in readers {
                pauses
                    .recv_timeout(Deadline::seconds(60).left())
                    .expect("each answer begins");
            }
            cut(&mut cluster, Box::new(move || drop(closed)));
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
    let outcomes = readers.iter().copied().zip(outcomes);
    let partial = Vec::from_iter(outcomes.clone().filter(|(_, outcome)| matches!(outcome, Ok(1..))));
    assert!(partial.is_empty(), "these parts look whole: {partial:#?}");
    outcomes
        .filter_map(|(reader, outcome)| Some((reader, outcome.err()?)))
        .collect()
}

#[track_caller]
fn assert_listing_failed(failed: &[(Reader, String)], reason: &str) {
    let is_expected = |(reader, error): &(Reader, String)| *reader == LISTING && error.contains(reason);
    assert!(failed.iter().any(is_expected), "{failed:#?}");
}

fn all_but(other: Reader) -> Vec<Reader> {
    READERS.into_iter().filter(|reader| *reader != other).collect()
}

#[test]
fn a_stop_leaves_no_part_that_looks_whole() {
    read_across(&READERS, |cluster, read_on| {
        for node in &cluster.nodes()[1..] {
            let process = node.process_id().and_then(|id| Pid::from_raw(id.cast_signed()));
            kill_process(process.unwrap(), Signal::TERM).unwrap();
        }
        eventually("the stop", || {
            cluster.nodes()[1..].iter().all(|node| node.ready().is_err())
        });
        read_on();
        for node in [1, 2] {
            cluster.node_mut(node).wait_for_exit();
        }
        // kvctl waits for the nodes.
        cluster.start_all();
    });
}

#[test]
fn a_crash_leaves_no_part_that_looks_whole() {
    let failed = read_across(&READERS, |cluster, _paused| {
        cluster.kill9_all();
        cluster.start_all();
    });
    assert_listing_failed(&failed, "curl");
}

fn remove_the_nodes(cluster: &Cluster) {
    for node in &cluster.nodes()[1..] {
        as_root(cluster, &format!("member remove --force {}", node.name()));
        eventually("the node knows it", || node.ready().is_err());
    }
}

#[test]
fn a_removal_leaves_no_part_that_looks_whole() {
    let failed = read_across(&all_but(BACKUP), |cluster, _paused| remove_the_nodes(cluster));
    assert_listing_failed(&failed, "curl");
}

#[test]
#[ignore = "kvctl waits two minutes for the node of a backup"]
fn a_removal_fails_a_backup_of_kvctl() {
    assert_eq!(
        read_across(&[BACKUP], |cluster, _paused| remove_the_nodes(cluster)).len(),
        1
    );
}

fn compact(cluster: &Cluster) {
    let revision = cluster.set(0, "later", "").revision().unwrap();
    let request = format!(r#"{{"revision":{revision}}}"#);
    let compacted = cluster
        .node(0)
        .http()
        .post("/v3/kv/compaction", request.as_bytes());
    assert_eq!(compacted.unwrap().status, 200);
    cluster.wait_until_caught_up();
}

#[test]
fn a_history_that_a_compaction_overtakes_names_its_true_beginning() {
    let (cluster, [target, _]) = start();
    let mut command = target.kvctl.command(&["--timeout=10s", "--token", &target.token]);
    command.args(["history", "--prefix", "k", "-o", "json"]);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let (mut output, mut text) = (child.stdout.take().unwrap(), vec![0; 1000]);
    output.read_exact(&mut text).unwrap();
    compact(&cluster);
    output.read_to_end(&mut text).unwrap();
    assert!(child.wait().unwrap().success());
    let history: serde_json::Value = serde_json::from_slice(&text).unwrap();
    let changes = history["changes"].as_array().unwrap();
    assert!(changes.len() < KEYS);
    assert_eq!(history["oldest_revision"], changes.last().unwrap()["revision"]);
}

#[test]
fn a_compaction_leaves_no_part_that_looks_whole() {
    let failed = read_across(&all_but(HISTORY), |cluster, _paused| compact(cluster));
    for (reader, error) in &failed {
        assert!(
            *reader != Reader::Grpc("KV/RangeStream") || error.contains("compacted"),
            "{error}"
        );
    }
    assert_listing_failed(&failed, r#""code":"compacted""#);
}

#[test]
fn a_revoked_right_leaves_no_part_that_looks_whole() {
    let failed = read_across(&READERS, |cluster, _paused| {
        as_root(cluster, "user revoke app root");
        cluster.wait_until_caught_up();
    });
    assert_listing_failed(&failed, "curl");
}

#[test]
#[ignore = "takes three minutes"]
fn readers_that_pause_for_minutes_get_everything() {
    let failed = read_across(&READERS, |_, _paused| thread::sleep(Duration::from_secs(150)));
    assert!(failed.is_empty(), "{failed:#?}");
}
