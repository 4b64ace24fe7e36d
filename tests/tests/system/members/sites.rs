//! Six nodes at two sites that are 80 ms apart, with TLS between them, users, and clients of all protocols.

use std::fs;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_client::Client;
use raftkv_harness::{Certificates, Cluster, Deadline, Links, TLS_FLAGS, block_on, ok, recover, wait_for};
use raftkv_tests::linearizability::Action;
use raftkv_tests::workload::{
    self, Ended, EtcdWatchers, Interface, Keys, Mix, NativeInterface, Workload, assert_linearizable,
};
use serde_json::Value;

use super::GENEROUS;

const ONE_WAY: Duration = Duration::from_millis(40);
const FIRST: [usize; 3] = [0, 1, 2];
const SECOND: [usize; 3] = [3, 4, 5];

struct Sites {
    cluster: Cluster,
    certificates: Certificates,
}

struct MustAnswer(Box<dyn Interface>);

impl Interface for MustAnswer {
    fn execute(&mut self, key: &Bytes, action: &Action) -> Ended {
        let ended = self.0.execute(key, action);
        assert!(matches!(ended, Ended::Answered(_)), "{action:?}: {ended:?}");
        ended
    }
}

fn deadline() -> Deadline {
    Deadline::seconds(GENEROUS)
}

fn set_distance(cluster: &Cluster, one_way: Duration) {
    for (near, far) in FIRST.into_iter().flat_map(|near| SECOND.map(|far| (near, far))) {
        cluster.network().delay(near, far, one_way);
        cluster.network().delay(far, near, one_way);
    }
}

impl Sites {
    /// The first site has the voters.
    fn start() -> Sites {
        // A node that is scheduled late must cause no election, and must not count as lagging. The time limit for
        // handshakes grows with this timeout too.
        let mut cluster = Cluster::prepare_with(6, Links::Proxied, &["--election-timeout-ms=5s"]);
        cluster.start_all();
        cluster.wait_until_ready();
        ok(cluster
            .kvctl()
            .run(&["member", "voters", "n1", "n2", "n3", "--timeout", "60s"]));
        cluster.enable_users();
        cluster.kill9_all();
        fs::write(
            cluster.directory().join("token"),
            cluster.token().expect("a token"),
        )
        .expect("a file");
        let certificates = Certificates::make(&cluster.directory().join("certificates"));
        for node in 0..6 {
            let http = cluster.url(node, "");
            cluster.node_mut(node).remove_flag("--http");
            cluster.node_mut(node).add_flags(&TLS_FLAGS);
            cluster
                .node_mut(node)
                .add_flags(&["--http", &http, "--tls-client-certificates", "optional"]);
            // Otherwise each node asks all others about the certificate, until it has reached one of them.
            cluster.node_mut(node).add_flags(&["--tls-node-names", "node"]);
        }
        // Nodes probe all silent members with new connections. If six start together on a busy machine, these
        // handshakes take the time that those of their links need, and the members stay silent.
        for nodes in [&[0, 1][..], &[2], &[3], &[4], &[5]] {
            nodes.iter().for_each(|&node| cluster.node_mut(node).start());
            nodes
                .iter()
                .for_each(|&node| cluster.node(node).wait_until_ready(deadline()));
        }
        // This also introduces the new processes to the proxies.
        cluster.wait_until_ready();
        set_distance(&cluster, ONE_WAY);
        Sites {
            cluster,
            certificates,
        }
    }

    fn kvctl(&self, line: &str) -> raftkv_harness::Printed {
        let token = self.cluster.directory().join("token");
        let more = [
            "--token-file",
            token.to_str().expect("a text"),
            "--timeout",
            "20s",
        ];
        let arguments = Vec::from_iter(line.split(' ').chain(more));
        self.certificates
            .kvctl(&self.cluster.native_ports(), None, &arguments)
    }

    fn client(&self) -> Client {
        let builder = Client::builder()
            .endpoints(self.cluster.endpoints())
            .timeout(Duration::from_secs(GENEROUS));
        let builder = builder
            .tls(self.certificates.files(None))
            .token(self.cluster.token().expect("a token"));
        builder.build().expect("valid settings")
    }

    fn lag(&self, node: usize) -> Option<f64> {
        // On a busy machine the connections can exceed their 2 s.
        let printed = wait_for("a status", deadline(), || {
            match self.kvctl("status --output json") {
                printed if printed.code == Some(0) => Ok(printed.stdout),
                printed => Err(printed.stdout),
            }
        });
        let status: Value = serde_json::from_str(&printed).expect("JSON");
        let mut members = status["members"].as_array()?.iter();
        members.find(|member| member["id"] == self.cluster.node(node).name())?["lag_seconds"].as_f64()
    }

    fn wait_until_led_by(&self, node: usize) {
        wait_for("the preferred leader", deadline(), || {
            match self.cluster.leader() {
                Ok(leader) if leader == node => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
}

#[test]
fn a_switch_and_the_way_back_fail_no_call_and_keep_watches_and_locks() {
    let sites = Sites::start();
    let cluster = &sites.cluster;
    ok(sites.kvctl("member prefer n2 n6"));
    sites.wait_until_led_by(1);
    let watchers = EtcdWatchers::start(cluster);
    let plan = workload::Plan {
        clients: 6,
        keys: Keys::Shared(4),
        mix: Mix::EVERYTHING,
        value_bytes: 0,
        seed: 1,
    };
    let load = Workload::start(plan, |client| {
        let interfaces = match client.0 % 3 {
            1 => vec![Box::new(NativeInterface::of(sites.client())) as Box<dyn Interface>],
            _ => workload::interfaces(cluster, client, Duration::from_secs(GENEROUS)),
        };
        interfaces
            .into_iter()
            .map(|interface| Box::new(MustAnswer(interface)) as Box<dyn Interface>)
            .collect()
    });
    for (voters, leader) in [("n4 n5 n6", 5), ("n1 n2 n3", 1)] {
        load.wait_for_answers(40, deadline());
        let burst = load.burst();
        let members = ok(sites.kvctl(&format!("member voters {voters}")));
        let voting = members
            .lines()
            .filter(|line| line.contains("voter"))
            .map(|line| &line[..2]);
        assert_eq!(Vec::from_iter(voting).join(" "), voters);
        sites.wait_until_led_by(leader);
        drop(burst);
    }
    load.wait_for_answers(40, deadline());
    let history = load.finish().history();
    assert_linearizable(&history);
    watchers.assert_consistent(&history);

    block_on(async {
        let client = sites.client();
        let lock = client.lock("lock").ttl(Duration::from_secs(5));
        let guard = lock.acquire().await.unwrap();
        for voters in [["n4", "n5", "n6"], ["n1", "n2", "n3"]] {
            client.set_voters(voters.map(Into::into).into()).await.unwrap();
            assert!(lock.acquire_within(Duration::from_secs(3)).await.is_err());
        }
        assert!(guard.is_held());
        assert_eq!(lock.holder().await.unwrap().unwrap().0, *guard.token());
    });
}

#[test]
fn the_http_status_has_the_fields_of_kvctl() {
    let sites = Sites::start();
    ok(sites.kvctl("member prefer n2 n6"));
    // These describe the call of kvctl, and not the node.
    let of_kvctl = ["endpoint", "reachable", "in_another_cluster"];
    let fields = |status: &Value| -> Vec<String> {
        let all = status.as_object().into_iter().flatten();
        let given = all.filter(|(_, value)| !value.is_null() && **value != serde_json::json!([]));
        given
            .map(|(name, _)| name.clone())
            .filter(|name| !of_kvctl.contains(&name.as_str()))
            .collect()
    };
    let learner = sites.cluster.node(4);
    wait_for("the same fields in both", deadline(), || {
        let http = raftkv_harness::get(&sites.cluster.url(4, "/status")).body;
        let printed: Value =
            serde_json::from_str(&sites.kvctl("status --output json").stdout).unwrap_or_default();
        let mut members = printed["members"].as_array().into_iter().flatten();
        let kvctl = members
            .find(|member| member["id"] == learner.name())
            .unwrap_or(&Value::Null);
        let is_complete =
            http["preferred_leaders"] == serde_json::json!(["n2", "n6"]) && http["lag_seconds"].is_number();
        (is_complete && fields(&http) == fields(kvctl))
            .then_some(())
            .ok_or_else(|| format!("{http} {kvctl}"))
    });
}

#[test]
fn the_second_site_shows_its_lag_and_each_recovery_begins_above_the_one_before() {
    let mut sites = Sites::start();
    wait_for("a small lag", deadline(), || {
        sites.lag(4).filter(|lag| *lag < 1.0).ok_or("none")
    });
    let leader = sites.cluster.wait_for_leader(deadline());
    // The first read opens the connections that the measured one uses.
    assert_eq!(sites.cluster.get(3, "near").status, 404);
    wait_for("the senders of the connections", deadline(), || {
        sites
            .cluster
            .network()
            .knows_senders()
            .then_some(())
            .ok_or("some are unknown")
    });
    let start = Instant::now();
    assert_eq!(sites.cluster.set(leader, "near", "v").status, 200);
    assert_eq!(sites.cluster.get(3, "near").status, 200);
    assert!(
        start.elapsed() > 2 * ONE_WAY,
        "the proxies delay connections with TLS"
    );
    sites.cluster.network().separate(&[4, 5]);
    assert_eq!(sites.cluster.set(leader, "last", "v").status, 200);
    let cut = Instant::now();
    assert_eq!(sites.cluster.get(3, "last").status, 200);
    wait_for("a growing lag", deadline(), || {
        let min = cut.elapsed().as_secs_f64();
        let lag = sites
            .cluster
            .node(leader)
            .metric("raftkv_learner_lag_seconds{member=\"n5\"}")
            .unwrap();
        assert!(lag >= min && sites.lag(4) >= Some(min), "{lag} after {min}");
        (min > 1.0).then_some(()).ok_or("too early")
    });
    FIRST
        .into_iter()
        .for_each(|node| sites.cluster.node_mut(node).kill9());
    for (from, to) in [(3, 4), (4, 3), (3, 5), (5, 3)] {
        sites.cluster.network().restore(from, to);
    }
    wait_for("the survivor", deadline(), || {
        let printed = sites.kvctl("status");
        let is_named = printed.stdout.matches("of n4, which has the most").count() == 3;
        (is_named && printed.stderr.contains("lag of learners: n4 "))
            .then_some(())
            .ok_or(printed.stdout)
    });
    sites.cluster.kill9_all();
    let revisions = [1, 2, 3, 4, 5].map(|attempt| {
        let copy = sites.cluster.directory().join(format!("attempt{attempt}"));
        let mut cp = std::process::Command::new("cp");
        assert!(
            cp.arg("-a")
                .args([&sites.cluster.data_directory(3), &copy])
                .status()
                .unwrap()
                .success()
        );
        let report = ok(recover(&copy, &["--new-cluster"]));
        let done = Instant::now();
        wait_for("the next second", deadline(), || {
            (done.elapsed().as_secs() >= 1).then_some(()).ok_or("too early")
        });
        let (_, rest) = report.split_once("continues at revision ").expect(&report);
        rest.split(',').next().unwrap().parse::<u64>().unwrap()
    });
    assert!(
        revisions[0] > 1_000_000_000_000 && revisions.is_sorted_by(|one, next| one + 1_000_000 <= *next),
        "{revisions:?}"
    );
}

/// Prints the figures of `bench/README.md`. Two clusters take turns, so noise affects both alike.
#[test]
#[ignore = "a measurement of some minutes"]
fn a_standby_does_not_delay_writes() {
    let (alone, both) = (Cluster::start_with_proxies(3), Cluster::start_with_proxies(6));
    ok(both
        .kvctl()
        .run(&["member", "voters", "n1", "n2", "n3", "--timeout", "60s"]));
    let clusters = [&alone, &both].map(|cluster| (cluster, cluster.wait_for_leader(deadline())));
    for (link, one_way) in [("80 ms", ONE_WAY), ("4 s", 50 * ONE_WAY), ("cut", Duration::ZERO)] {
        set_distance(&both, one_way);
        if link == "cut" {
            both.network().separate(&SECOND);
        }
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..100 {
            for ((cluster, leader), times) in clusters.iter().zip(&mut times) {
                times.extend((0..50).map(|_| {
                    let start = Instant::now();
                    assert_eq!(cluster.set(*leader, "k", "v").status, 200);
                    start.elapsed()
                }));
            }
        }
        times.iter_mut().for_each(|times| times.sort());
        let [median, high] =
            [50, 99].map(|percent| times.each_ref().map(|times| times[times.len() * percent / 100]));
        println!("{link}: without and with a standby: median {median:?}, 99th percentile {high:?}");
        assert!(median[1] < 2 * median[0]);
    }
}
