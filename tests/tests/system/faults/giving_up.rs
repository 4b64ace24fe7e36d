//! A write that its client has given up is never applied later, in any interface.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use raftkv_harness::{Binaries, Cluster, PATIENCE, eventually};
use raftkv_protocol::{ErrorCode, Speaker};
use raftkv_tests::outages::Program;
use raftkv_tests::sick_node::giving_up::{Cell, Row, run};

use crate::protocols::native_input::{Connection, put};
use crate::{start_nodes, start_nodes_with};

/// The time after which the clients of these tests give up.
const TIMEOUT: Duration = Duration::from_millis(500);

fn harmed(cells: &[Cell]) -> Vec<String> {
    let harm = |cell: &Cell| Some(format!("{}: {}", cell.name, cell.harm.as_ref()?));
    Vec::from_iter(cells.iter().filter_map(harm))
}

fn run_on_raftkv(row: Row) -> Vec<Cell> {
    run(
        row,
        Program::Raftkv(Binaries::get().server.clone()),
        &std::env::temp_dir(),
    )
}

fn assert_harmless(row: Row) {
    let harmed = harmed(&run_on_raftkv(row));
    assert!(harmed.is_empty(), "{harmed:#?}");
}

#[test]
fn at_a_frozen_follower() {
    assert_harmless(Row::FrozenFollower);
}

#[test]
fn at_a_frozen_leader() {
    assert_harmless(Row::FrozenLeader);
}

#[test]
fn beside_a_frozen_leader() {
    assert_harmless(Row::BesideFrozenLeader);
}

#[test]
fn at_a_follower_that_is_cut_off() {
    assert_harmless(Row::CutOffFollower);
}

#[test]
fn at_a_leader_that_is_cut_off() {
    assert_harmless(Row::CutOffLeader);
}

#[test]
fn at_a_starting_node() {
    assert_harmless(Row::Starting);
}

#[test]
#[ignore = "tests/etcd/giving-up.sh runs it, and names etcd in ETCD"]
fn beside_etcd() {
    let etcd = Program::Etcd(std::env::var_os("ETCD").expect("the path of etcd").into());
    println!("| row | cells | harmed with raftkv | harmed with etcd |\n|---|---|---|---|");
    let mut lost = Vec::new();
    for row in Row::ALL {
        let (mut ours, theirs) = (run_on_raftkv(row), run(row, etcd.clone(), &std::env::temp_dir()));
        let counts = [&ours, &theirs].map(|cells| harmed(cells).len());
        println!("| {row:?} | {} | {} | {} |", ours.len(), counts[0], counts[1]);
        if row == Row::JustCutOffFollower {
            let mut theirs = theirs.iter();
            ours.retain(|_| theirs.next().unwrap().harm.is_none());
        }
        lost.extend(harmed(&ours).iter().map(|cell| format!("{row:?} {cell}")));
    }
    assert!(lost.is_empty(), "{lost:#?}");
}

/// Sends a write of the HTTP API on a new connection.
fn sent(cluster: &Cluster, node: usize, fields: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.node(node).http_port())).expect("a connection");
    let body = r#"{"key":"k","value":"late"}"#;
    let length = body.len();
    write!(
        stream,
        "POST /set HTTP/1.1\r\nHost: localhost\r\n{fields}Content-Length: {length}\r\n\r\n{body}"
    )
    .expect("a connection");
    stream
}

/// Sends such a write, and gives it up. The node sees the same as after a close, and the test can still learn when it has dealt
/// with the call.
fn given_up(cluster: &Cluster, node: usize, fields: &str) -> TcpStream {
    let stream = sent(cluster, node, fields);
    stream.set_read_timeout(Some(TIMEOUT)).expect("a connection");
    stream.peek(&mut [0]).expect_err("no answer");
    stream.shutdown(Shutdown::Write).expect("a connection");
    stream
}

fn assert_unanswered(mut stream: TcpStream) {
    stream.set_read_timeout(Some(PATIENCE)).expect("a connection");
    let mut answer = String::new();
    let _ = stream.read_to_string(&mut answer);
    assert_eq!(answer, "");
}

/// After a long pause, the idempotency key of such a write can have expired.
#[test]
fn a_paused_node_drops_the_writes_of_the_http_api_that_were_given_up() {
    let cluster = start_nodes(1);
    assert_eq!(cluster.set(0, "k", "first").status, 200);
    cluster.node(0).pause();
    let calls =
        ["", "Idempotency-Key: a\r\nIdempotency-TTL: 1\r\n"].map(|fields| given_up(&cluster, 0, fields));
    cluster.node(0).resume();
    calls.into_iter().for_each(assert_unanswered);
    assert_eq!(cluster.set(0, "other", "").status, 200);
    assert_eq!(cluster.get(0, "k").body["value"], "first");
}

/// Its client may have vanished, and its key may have expired.
#[test]
fn a_pause_counts_against_the_time_out_of_a_write_with_an_idempotency_key() {
    let cluster = start_nodes_with(1, &["--request-timeout-ms", "1500"]);
    cluster.node(0).pause();
    let mut waiting = sent(&cluster, 0, "Idempotency-Key: a\r\nConnection: close\r\n");
    waiting.set_read_timeout(Some(TIMEOUT * 4)).unwrap();
    waiting.peek(&mut [0]).unwrap_err();
    cluster.node(0).resume();
    waiting.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut answer = String::new();
    waiting.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
}

/// The node needs longer for these connections than it lets writes wait after a pause.
#[test]
#[cfg(target_os = "linux")]
fn a_paused_node_drops_a_long_backlog_of_such_writes() {
    let cluster = start_nodes(1);
    cluster.node(0).pause();
    let mut calls = Vec::from_iter((0..500).map(|_| sent(&cluster, 0, "")));
    calls
        .iter()
        .for_each(|call| call.shutdown(Shutdown::Write).unwrap());
    calls.push(given_up(&cluster, 0, ""));
    cluster.node(0).resume();
    calls.into_iter().for_each(assert_unanswered);
    assert_eq!(cluster.set(0, "other", "").status, 200);
    assert_eq!(cluster.get(0, "k").status, 404);
}

#[test]
fn a_write_that_waits_for_an_election_is_dropped_when_its_client_leaves() {
    let mut cluster = start_nodes_with(
        2,
        &["--election-timeout-ms", "3000", "--request-timeout-ms", "60000"],
    );
    let leader = cluster.leader().unwrap();
    let follower = 1 - leader;
    cluster.node_mut(leader).kill9();
    let mut native = Connection::open(SocketAddr::from((
        [127, 0, 0, 1],
        cluster.node(follower).native_port(),
    )));
    native.welcome(Speaker::Client);
    native.ask_within(1, &put("k", b"late"), 60_000);
    let http = given_up(&cluster, follower, "");
    drop(native);
    assert_unanswered(http);
    cluster.node_mut(leader).start();
    eventually("a write succeeds", || {
        cluster.set(follower, "other", "").status == 200
    });
    assert_eq!(cluster.get(follower, "k").status, 404);
}

#[test]
fn a_pause_counts_against_the_time_out_of_a_native_write() {
    let cluster = start_nodes(1);
    let mut native = Connection::open(SocketAddr::from(([127, 0, 0, 1], cluster.node(0).native_port())));
    let welcome = native.welcome(Speaker::Client);
    cluster.node(0).pause();
    native.ask_within(1, &put("late", b""), 400);
    native.ask_within(2, &put("awaited", b""), 60_000);
    // This call takes longer than the first time-out.
    let _call = given_up(&cluster, 0, "");
    cluster.node(0).resume();
    let mut outcomes = [(); 2].map(|()| native.response(&welcome));
    outcomes.sort_by_key(|(id, _)| *id);
    let codes = outcomes.map(|(_, response)| response.outcome.err().map(|failure| failure.code));
    assert_eq!(codes, [Some(ErrorCode::NoLeader), None]);
    assert_eq!(cluster.get(0, "late").status, 404);
}
