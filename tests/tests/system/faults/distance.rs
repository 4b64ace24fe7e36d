//! Nodes that are far apart: the time limits between them follow the election timeout.

use std::time::Duration;

use raftkv_harness::{Certificates, Cluster, Deadline, Links, TLS_FLAGS, wait_for};

const ROUND_TRIP: Duration = Duration::from_millis(900);
const PATIENT: [&str; 2] = ["--election-timeout-ms=5s", "--request-timeout-ms=30s"];

#[test]
fn the_first_write_at_a_distant_follower_succeeds() {
    let mut cluster = Cluster::prepare_with(3, Links::Proxied, &PATIENT);
    cluster.start_all();
    cluster.wait_until_ready();
    let follower = (cluster.wait_for_leader(Deadline::seconds(60)) + 1) % 3;
    cluster.network().set_round_trip(ROUND_TRIP);
    let reply = cluster.set(follower, "k", "v");
    assert_eq!(reply.status, 200, "{reply:?}");
}

#[test]
fn distant_nodes_with_tls_form_a_cluster_and_each_one_serves() {
    let mut cluster = Cluster::prepare_with(3, Links::Proxied, &[&TLS_FLAGS[..], &PATIENT].concat());
    let certificates = Certificates::make(&cluster.directory().join("certificates"));
    cluster.network().set_round_trip(ROUND_TRIP);
    cluster.start_all();
    let serve = |port| {
        let call = |asked, body| match certificates.https(Some("client"), port, asked, body)? {
            (status, body) if status.contains(" 20") => Ok(body),
            (status, body) => Err(format!("{status}: {body}")),
        };
        wait_for("a ready node", Deadline::seconds(90), || call("GET /readyz", ""));
        call("PUT /v1/kv/k", "distant").unwrap();
        call("GET /v1/kv/k", "").unwrap();
        let members = call("GET /v1/cluster", "").unwrap();
        assert!(!members.contains("no answer within"), "{members}");
    };
    std::thread::scope(|threads| {
        for port in cluster.nodes().iter().map(raftkv_harness::Node::http_port) {
            threads.spawn(move || serve(port));
        }
    });
}
