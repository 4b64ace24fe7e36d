//! Tests of a node with corrupt data that no checksum detects. The scrub finds it. The node stops serving,
//! stays in quarantine after a restart, and is replaced, while the other nodes keep serving.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftkv_harness::{Deadline, Exit, Node, NodeFlags, PortBlock, ok, wait_for};
use raftkv_store::base::{Base, BaseConfig, BaseView, LsmBase, Row};
use serde_json::Value;

/// Timeout in seconds for operations that take seconds on an idle machine.
const GENEROUS: u64 = 120;
/// Flags for a small memtable. It is full after a few hundred kilobytes, so written data soon reaches the LSM
/// store.
const SMALL: [&str; 4] = ["--overlay-mib", "1", "--disk-reserve-mib", "16"];
const ROTTEN_KEY: &str = "rotten";

struct Scene {
    nodes: Vec<Node>,
    ports: PortBlock,
    directory: tempfile::TempDir,
}

impl Scene {
    fn start() -> Scene {
        let ports = PortBlock::take().expect("ports");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut nodes: Vec<Node> = (0..3)
            .map(|place| {
                let peers: Vec<String> = (0..3)
                    .filter(|peer| *peer != place)
                    .map(|peer| format!("n{}=127.0.0.1:{}", peer + 1, ports.port(2 * peer)))
                    .collect();
                node(place, &ports, &["--peers", &peers.join(",")], directory.path())
            })
            .collect();
        nodes.iter_mut().for_each(Node::start);
        for node in &nodes {
            node.wait_until_ready(Deadline::seconds(GENEROUS));
        }
        Scene {
            nodes,
            ports,
            directory,
        }
    }

    fn data_directory(&self, at: usize) -> PathBuf {
        self.directory.path().join("data").join(self.nodes[at].name())
    }

    fn follower(&self) -> usize {
        wait_for("a follower", Deadline::seconds(GENEROUS), || {
            let is_follower =
                |node: &Node| node.http().status().is_ok_and(|status| status.role == "follower");
            self.nodes
                .iter()
                .position(is_follower)
                .ok_or("no node reports this role")
        })
    }

    /// Writes enough data to fill a memtable or two.
    fn fill(&self, at: usize, round: usize) {
        for number in 0..100 {
            let (key, value) = (format!("filler{number}"), format!("{round}").repeat(8_000));
            let reply = self.nodes[at].http().set(&key, &value).expect("an answer");
            assert_eq!(reply.status, 200, "{}", reply.body);
        }
    }

    /// Returns the status of the scrub at a node from the HTTP API.
    fn scrub(&self, at: usize) -> Value {
        let reply = self.nodes[at].http().get_path("/v1/scrub").expect("an answer");
        assert_eq!(reply.status, 200, "{}", reply.body);
        reply.body
    }

    #[track_caller]
    fn wait_for_scrub(&self, at: usize, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        wait_for(what, Deadline::seconds(GENEROUS), || {
            let reported = self.scrub(at);
            if holds(&reported) {
                Ok(reported)
            } else {
                Err(reported.to_string())
            }
        })
    }
}

fn node(place: usize, ports: &PortBlock, more: &[&str], directory: &Path) -> Node {
    let (native, http) = (ports.port(2 * place), ports.port(2 * place + 1));
    let name = format!("n{}", place + 1);
    let (listen, serve) = (format!("127.0.0.1:{native}"), format!("127.0.0.1:{http}"));
    let own = ["--id", &name, "--listen", &listen, "--http", &serve];
    let arguments = own.iter().chain(&SMALL).chain(more).map(|&flag| flag.to_owned());
    let flags = NodeFlags {
        arguments: arguments.collect(),
        name: name.clone(),
        http_port: http,
        native_port: native,
    };
    Node::new(flags, directory)
}

/// Changes the last byte of a record in a stopped node's LSM store. The engine writes it, so all checksums
/// are valid. Returns `None` if the record is not in the LSM store yet.
fn rot(data_directory: &Path) -> Option<()> {
    let base = data_directory.join("base-0001");
    let base = LsmBase::open(&base, &BaseConfig::default()).expect("the stopped node's base");
    let key: Bytes = [b"\x01", ROTTEN_KEY.as_bytes()].concat().into();
    let value = base.view().expect("a view").get(&key).expect("a read")?;
    let value = [&value[..value.len() - 1], b"?"].concat().into();
    let row = Row {
        key,
        value: Some(value),
    };
    base.ingest(&mut std::iter::once(Ok(row)))
        .expect("the record is changed");
    Some(())
}

#[test]
fn a_node_whose_stored_record_changed_is_found_by_a_pass_and_stays_in_quarantine_until_it_is_replaced() {
    let mut scene = Scene::start();
    assert_eq!(
        scene.nodes[0]
            .http()
            .set(ROTTEN_KEY, "value")
            .expect("an answer")
            .status,
        200
    );
    let rotten = scene.follower();
    let others = [(rotten + 1) % 3, (rotten + 2) % 3];
    let mut round = 0;
    wait_for(
        "the record to be in the LSM store",
        Deadline::seconds(GENEROUS),
        || {
            scene.fill(others[0], round);
            round += 1;
            assert_eq!(scene.nodes[rotten].stop(), Exit::Code(0));
            let is_rotten = rot(&scene.data_directory(rotten));
            scene.nodes[rotten].start();
            scene.nodes[rotten].wait_until_ready(Deadline::seconds(GENEROUS));
            is_rotten.ok_or("the record is not there yet")
        },
    );
    let read = scene.nodes[rotten].http().get(ROTTEN_KEY).expect("an answer");
    assert_eq!(read.body["value"], "valu?", "the corruption is not detected yet");

    // The request can be sent to any node, and the result is visible on all nodes.
    let begun = ok(scene.nodes[rotten].kvctl().run(&["scrub", "start"]));
    assert_eq!(begun, "a comparison of all keys is running\n");
    let reported = scene.wait_for_scrub(rotten, "a quarantine", |reported| {
        reported["quarantine"].is_string()
    });
    let why = reported["quarantine"].as_str().expect("a text").to_owned();
    assert!(
        why.contains("stored records differ") && why.contains("kvctl member replace"),
        "{why}"
    );
    let name = scene.nodes[rotten].name().to_owned();
    let other = scene.wait_for_scrub(others[0], "the end of the pass", |reported| {
        reported["pass"]["ended_ms_ago"].is_u64() && reported["differing"][0].is_object()
    });
    assert_eq!(other["quarantine"], Value::Null);
    assert_eq!(other["differing"][0]["id"], *name, "{other}");
    let printed = ok(scene.nodes[others[0]]
        .kvctl()
        .run(&["scrub", "status", "--output", "table"]));
    assert!(
        printed.contains("in quarantine") && printed.contains("differs since entry"),
        "{printed}"
    );

    // The node refuses requests with an instruction for the operator, also after a restart. The others keep
    // serving.
    for _ in 0..2 {
        let refused = scene.nodes[rotten].http().get(ROTTEN_KEY).expect("an answer");
        assert_eq!(
            (refused.status, refused.code()),
            (503, Some("no_leader")),
            "{}",
            refused.body
        );
        assert!(
            scene.nodes[rotten]
                .ready()
                .is_err_and(|reason| reason.contains("member replace"))
        );
        let good = scene.nodes[others[1]].http().get(ROTTEN_KEY).expect("an answer");
        assert_eq!(good.body["value"], "value");
        scene.fill(others[0], 9);
        scene.nodes[rotten].kill9();
        scene.nodes[rotten].start();
        wait_for("the HTTP API of the node", Deadline::seconds(GENEROUS), || {
            scene.nodes[rotten].http().status().map(drop)
        });
    }

    // As instructed by its message, the node is replaced by a new one with an empty directory.
    assert_eq!(scene.nodes[rotten].stop(), Exit::Code(0));
    std::fs::rename(scene.data_directory(rotten), scene.directory.path().join("kept"))
        .expect("kept for a report");
    let join = format!("127.0.0.1:{}", scene.ports.port(2 * others[0]));
    scene.nodes[rotten] = node(rotten, &scene.ports, &["--join", &join], scene.directory.path());
    scene.nodes[rotten].start();
    ok(scene.nodes[others[0]].kvctl().run(&["member", "replace", &name]));
    scene.nodes[rotten].wait_until_ready(Deadline::seconds(GENEROUS));
    let healed = scene.nodes[rotten].http().get(ROTTEN_KEY).expect("an answer");
    assert_eq!(healed.body["value"], "value");

    let posted = scene.nodes[rotten]
        .http()
        .post("/v1/scrub", b"")
        .expect("an answer");
    assert_eq!(posted.status, 200, "{}", posted.body);
    let reported = scene.wait_for_scrub(rotten, "a pass that agrees", |reported| {
        let pass = &reported["pass"];
        pass["ended_ms_ago"].is_u64() && pass["agreed"][0]["pieces"] == pass["pieces"]
    });
    assert_eq!(reported["quarantine"], Value::Null);
}
