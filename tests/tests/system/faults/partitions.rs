//! Tests of an isolated node: its answers during the isolation, and its behaviour afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raftkv_harness::{Cluster, Deadline, HttpClient, Links, wait_for};

const GENEROUS: u64 = 60;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Duration of an isolation: several election timeouts.
const LONG_AWAY: Duration = Duration::from_secs(2);

/// Read that returned a value.
#[derive(Debug)]
struct Seen {
    began: Instant,
    value: String,
}

/// Reader that reads one key repeatedly at one node.
struct Reader {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Seen>>,
}

impl Reader {
    fn start(port: u16, consistency: &str) -> Reader {
        let is_over = Arc::new(AtomicBool::new(false));
        let path = format!("/get?key=k&consistency={consistency}");
        let thread = std::thread::spawn({
            let is_over = Arc::clone(&is_over);
            move || read_until(&is_over, &HttpClient::new(port, REQUEST_TIMEOUT), &path)
        });
        Reader { is_over, thread }
    }

    fn end(self) -> Vec<Seen> {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().expect("the reader does not panic")
    }
}

fn read_until(is_over: &AtomicBool, node: &HttpClient, path: &str) -> Vec<Seen> {
    let mut seen = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let began = Instant::now();
        let Ok(reply) = node.get_path(path) else { continue };
        if let (200, Some(value)) = (reply.status, reply.body["value"].as_str()) {
            seen.push(Seen {
                began,
                value: value.to_owned(),
            });
        }
    }
    seen
}

/// Waits until this leader serves reads under its lease. Otherwise the rest of the test would also pass
/// without leases.
fn wait_for_lease(leader: &HttpClient) {
    wait_for("a read by lease", Deadline::seconds(GENEROUS), || {
        match leader.get_path("/get?key=k&consistency=leader_lease") {
            Ok(reply) if reply.headers["raftkv-read-basis"] == "leader_lease" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

fn start_with_leases(links: Links) -> Cluster {
    let mut cluster = Cluster::prepare_with(3, links, &["--leader-leases-max-drift-ppm", "1000"]);
    cluster.start_all();
    cluster.wait_until_ready();
    cluster
}

/// Returns the leader, after it has committed the old value and serves reads under its lease.
fn leader_with_lease(cluster: &Cluster) -> usize {
    let leader = cluster.wait_for_leader(Deadline::seconds(GENEROUS));
    let http = cluster.node(leader).http();
    assert_eq!(http.set("k", "old").expect("an answer").status, 200);
    wait_for_lease(http);
    leader
}

/// Writes to any other node that accepts the write, and returns the time of the acknowledgement.
fn write_elsewhere(cluster: &Cluster, away: usize, value: &str) -> Instant {
    let others: Vec<_> = (0..3).filter(|&node| node != away).collect();
    let mut turn = 0;
    wait_for("the others to take a write", Deadline::seconds(GENEROUS), || {
        turn += 1;
        let node = others[turn % others.len()];
        match cluster.node(node).http().set("k", value) {
            Ok(reply) if reply.status == 200 => Ok(Instant::now()),
            other => Err(format!("{other:?}")),
        }
    })
}

/// Checks that the isolated leader never returned the old value to a read that began after other nodes
/// acknowledged a newer one.
fn assert_never_old(seen: &[Seen], acknowledged: Instant) {
    let old: Vec<_> = seen
        .iter()
        .filter(|read| read.began > acknowledged && read.value == "old")
        .collect();
    assert!(
        old.is_empty(),
        "{} reads returned a value that was already overwritten: {:?}",
        old.len(),
        old.first()
    );
}

#[test]
fn isolated_leader_serves_no_read_that_others_have_overtaken() {
    let cluster = start_with_leases(Links::Proxied);
    for _ in 0..3 {
        let leader = leader_with_lease(&cluster);
        let port = cluster.node(leader).http_port();
        let by_lease = Reader::start(port, "leader_lease");
        let by_index = Reader::start(port, "linearizable");
        cluster.network().isolate(leader);
        let acknowledged = write_elsewhere(&cluster, leader, "new");
        std::thread::sleep(LONG_AWAY / 2);
        cluster.network().heal();
        cluster.wait_until_ready();
        let (by_lease, by_index) = (by_lease.end(), by_index.end());
        assert_never_old(&by_lease, acknowledged);
        assert_never_old(&by_index, acknowledged);
    }
}

#[test]
fn leader_that_stood_still_serves_no_read_that_others_have_overtaken() {
    let cluster = start_with_leases(Links::Direct);
    let leader = leader_with_lease(&cluster);
    let by_lease = Reader::start(cluster.node(leader).http_port(), "leader_lease");
    cluster.node(leader).pause();
    let acknowledged = write_elsewhere(&cluster, leader, "new");
    cluster.node(leader).resume();
    cluster.wait_until_ready();
    assert_never_old(&by_lease.end(), acknowledged);
}

#[test]
fn follower_that_returns_does_not_depose_the_leader() {
    let cluster = Cluster::start_with_proxies(3);
    let leader = cluster.wait_for_leader(Deadline::seconds(GENEROUS));
    let term = cluster.node(leader).status().term;
    for follower in (0..3).filter(|&node| node != leader) {
        cluster.network().isolate(follower);
        wait_for(
            "the node to notice the missing leader",
            Deadline::seconds(GENEROUS),
            || match cluster.node(follower).http().status() {
                Ok(status) if status.leader.is_none() => Ok(()),
                other => Err(format!("{other:?}")),
            },
        );
        // The node has time for several campaigns. Pre-vote must prevent it from raising its term.
        std::thread::sleep(LONG_AWAY);
        cluster.network().heal();
        cluster.wait_until_ready();
        assert_eq!(
            cluster
                .node(leader)
                .http()
                .set("k", "v")
                .expect("an answer")
                .status,
            200
        );
    }
    let status = cluster.node(leader).status();
    assert_eq!((status.role.as_str(), status.term), ("leader", term));
}

#[test]
fn kvctl_writes_although_its_first_endpoint_is_cut_off() {
    let cluster = Cluster::start_with_proxies(3);
    cluster.network().isolate(0);
    wait_for("a leader beside node 0", Deadline::seconds(GENEROUS), || {
        let is_other = cluster.leader()? != 0 && cluster.node(0).ready().is_err();
        is_other.then_some(()).ok_or("node 0 still takes part".to_owned())
    });
    assert_eq!(cluster.set(1, "k", "1").status, 200);
    let printed = cluster.kvctl().run(&["set", "k", "2"]);
    assert_eq!(printed.code, Some(0), "{printed:?}");
}
