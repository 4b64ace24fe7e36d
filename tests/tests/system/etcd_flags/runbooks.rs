//! The runbooks of etcd for a lost member and a lost majority. `tests/etcd/runbooks.sh` has those that need etcd.

use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use raftkv_etcd::Channel;
use raftkv_etcd::messages::{Empty, StatusResponse};
use raftkv_harness::{
    Binaries, Cluster, Exit, Kvctl, Node, NodeFlags, PortBlock, agent, block_on, delete, eventually, get,
    post,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::start_nodes;

/// The members `m0`, `m1`, ... of `server etcd`.
pub(super) struct Site {
    pub(super) directory: TempDir,
    ports: PortBlock,
}

impl Site {
    pub(super) fn new() -> Site {
        Site {
            directory: tempfile::tempdir().expect("a directory"),
            ports: PortBlock::take().expect("ports"),
        }
    }

    pub(super) fn client_url(&self, k: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports.port(2 * k))
    }

    pub(super) fn peer_url(&self, k: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports.port(2 * k + 1))
    }

    pub(super) fn start(&self, k: usize, members: usize, flags: &str) -> Node {
        let node = self.spawn(k, members, flags);
        eventually("the node is ready", || node.ready().is_ok());
        node
    }

    /// Starts a member with a list of the first `members`, and does not wait for it.
    pub(super) fn spawn(&self, k: usize, members: usize, flags: &str) -> Node {
        let (http_port, peer) = (self.ports.port(2 * k), self.peer_url(k));
        let list: Vec<_> = (0..members)
            .map(|k| format!("m{k}={}", self.peer_url(k)))
            .collect();
        let line = format!(
            "etcd --name=m{k} --data-dir=m{k} --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} \
             --listen-client-urls=http://127.0.0.1:{http_port} --advertise-client-urls=http://127.0.0.1:{http_port} \
             --initial-cluster={} {flags}",
            list.join(",")
        );
        let flags = NodeFlags {
            name: format!("m{k}"),
            arguments: line.split_whitespace().map(str::to_owned).collect(),
            http_port,
            native_port: 0,
        };
        let mut node = Node::new(flags, self.directory.path());
        let mut command = Command::new(&Binaries::get().server);
        command.env("RAFTKV_LOG_SEGMENT_MIB", "1");
        node.start_with(command);
        node
    }

    pub(super) fn call(&self, k: usize, path: &str, body: &Value) -> Value {
        let url = format!("{}/v3/{path}", self.client_url(k));
        let mut reply = Value::Null;
        eventually(path, || {
            reply = post(&url, &body.to_string()).body;
            reply.get("code").is_none()
        });
        reply
    }

    pub(super) fn members(&self) -> Vec<Value> {
        let list = self.call(0, "cluster/member/list", &json!({"linearizable": true}));
        list["members"].as_array().expect("members").clone()
    }

    /// Adds `m1` to the cluster of `m0`.
    fn grow(&self, flags: &str) -> Node {
        self.call(0, "cluster/member/add", &json!({"peerURLs": [self.peer_url(1)]}));
        let node = self.start(1, 2, &format!("--initial-cluster-state=existing {flags}"));
        eventually("two voters", || {
            self.members().iter().all(|member| member["isLearner"] != true)
        });
        node
    }

    pub(super) fn delete_member(&self, k: usize) {
        std::fs::remove_dir_all(self.directory.path().join(format!("m{k}/member"))).expect("it exists");
    }

    pub(super) fn put(&self) {
        self.call(0, "kv/put", &json!({"key": "aw==", "value": "dg=="}));
    }

    pub(super) fn has_key(&self, k: usize) -> bool {
        self.call(k, "kv/range", &json!({"key": "aw=="}))["count"] == "1"
    }
}

#[test]
fn a_removed_member_ends_and_joins_again_without_its_directory_member() {
    let site = Site::new();
    let mut first = site.start(0, 1, "");
    site.put();
    let mut second = site.grow("");
    let id = site.call(1, "maintenance/status", &json!({}))["header"]["member_id"].clone();
    site.call(0, "cluster/member/remove", &json!({"ID": id}));
    assert_eq!(second.wait_for_exit(), Exit::Code(0));
    site.delete_member(1);
    let _second = site.grow("");
    assert!(site.has_key(1));

    // Without a removal, the wiped voter cannot return: the other one is no majority.
    first.kill9();
    site.delete_member(0);
    let wiped = site.spawn(0, 2, "");
    eventually("the refusal", || {
        wiped
            .ready()
            .is_err_and(|reason| reason.contains("no majority can admit this node"))
    });
    assert!(site.directory.path().join("m0/raftkv.old.1").is_dir());
}

#[test]
fn a_member_without_its_data_rejoins_and_the_runbook_still_works() {
    const EXISTING: &str = "--initial-cluster-state=existing";
    let site = Site::new();
    let mut nodes: Vec<_> = (0..3).map(|k| site.spawn(k, 3, "")).collect();
    eventually("all are ready", || nodes.iter().all(|node| node.ready().is_ok()));
    site.put();
    let ids = || Vec::from_iter(site.members().iter().map(|member| member["ID"].clone()));
    let before = ids();
    let wait_for_vote = |k: usize| {
        assert!(site.has_key(k));
        eventually("three voters", || {
            site.members().iter().all(|member| member["isLearner"] != true)
        });
    };
    let path = |name: &str| site.directory.path().join(name);
    let losses: [(usize, &str, &dyn Fn()); 3] = [
        (0, "", &|| std::fs::remove_dir_all(path("m0")).expect("it exists")),
        (1, EXISTING, &|| site.delete_member(1)),
        (2, "", &|| {
            std::fs::write(path("m2/raftkv/identity"), "damaged").expect("written")
        }),
    ];
    for (k, flags, lose) in losses {
        nodes[k].kill9();
        lose();
        nodes[k] = site.start(k, 3, flags);
        wait_for_vote(k);
        assert_eq!(ids(), before);
        assert_eq!(
            site.call(k, "maintenance/status", &json!({}))["header"]["member_id"],
            before[k]
        );
    }
    assert!(
        !path("m2/raftkv/damaged.1").exists(),
        "the log names the identity"
    );

    // A script still has the id from before the loss.
    site.call(0, "cluster/member/remove", &json!({"ID": before[2]}));
    assert_eq!(nodes[2].wait_for_exit(), Exit::Code(0));
    site.delete_member(2);
    site.call(0, "cluster/member/add", &json!({"peerURLs": [site.peer_url(2)]}));
    nodes[2] = site.start(2, 3, EXISTING);
    wait_for_vote(2);
    assert_ne!(ids()[2], before[2]);
}

#[test]
fn a_member_returns_after_one_start_without_its_volume_unless_it_was_removed() {
    let site = Site::new();
    let mut nodes: Vec<_> = (0..3).map(|k| site.spawn(k, 3, "")).collect();
    eventually("all are ready", || nodes.iter().all(|node| node.ready().is_ok()));
    site.put();
    let (data, volume) = (
        site.directory.path().join("m2"),
        site.directory.path().join("volume"),
    );
    let three_voters = || {
        let members = site.members();
        members.len() == 3 && members.iter().all(|member| member["isLearner"] != true)
    };
    assert!(site.has_key(2));
    assert_eq!(nodes[2].stop(), Exit::Code(0));
    std::fs::rename(&data, &volume).expect("it exists");
    nodes[2] = site.start(2, 3, "");
    eventually("three voters", three_voters);
    assert_eq!(nodes[2].stop(), Exit::Code(0));
    std::fs::remove_dir_all(&data).expect("it exists");
    std::fs::rename(&volume, &data).expect("it exists");
    nodes[2] = site.start(2, 3, "");
    assert!(site.has_key(2));
    eventually("three voters", three_voters);

    let id = site.call(2, "maintenance/status", &json!({}))["header"]["member_id"].clone();
    assert_eq!(nodes[2].stop(), Exit::Code(0));
    site.call(0, "cluster/member/remove", &json!({"ID": id}));
    assert_eq!(site.spawn(2, 3, "").wait_for_exit(), Exit::Code(0));
}

#[test]
fn a_forgotten_force_new_cluster_splits_no_cluster() {
    const FORCE: &str = "--force-new-cluster";
    let site = Site::new();
    let mut first = site.start(0, 1, "");
    site.put();
    let mut second = site.grow("");
    for _disaster in 0..2 {
        first.kill9();
        second.kill9();
        first = site.start(0, 1, FORCE);
        assert_eq!(site.members().len(), 1);
        site.delete_member(1);
        second = site.grow(FORCE);
        for (k, node) in [&mut first, &mut second].into_iter().enumerate() {
            node.kill9();
            *node = site.start(k, 2, FORCE);
            assert!(node.output().contains("--force-new-cluster has no effect"));
            assert_eq!(site.members().len(), 2);
            assert!(site.has_key(k));
        }
        std::fs::remove_file(site.directory.path().join("m0/raftkv/force-new-cluster.used")).unwrap();
    }
}

#[test]
fn a_removed_node_takes_no_grpc_connection_and_still_answers_probes() {
    let cluster = start_nodes(2);
    let connects = || {
        block_on(async {
            let tcp = tokio::net::TcpStream::connect(("127.0.0.1", cluster.node(1).http_port())).await;
            let channel = Channel::new(tcp.expect("the port is open"), cluster.url(1, ""))
                .await
                .ok()?;
            let (path, request) = ("/etcdserverpb.Maintenance/Status", Empty::default());
            channel.call::<StatusResponse>(path, &request).await.ok()
        })
        .is_some()
    };
    assert!(connects());
    assert_eq!(delete(&cluster.url(0, "/v1/members/n2")).status, 200);
    eventually("it offers itself again", || {
        let ready = cluster.node(1).ready();
        ready.is_err_and(|reason| reason.contains("removed") && reason.contains("kvctl member add n2"))
    });
    assert!(!connects());
    // Some of these requests arrive after their connection was accepted.
    for _ in 0..10 {
        assert_eq!(get(&cluster.url(1, "/healthz")).status, 200);
    }
}

/// Returns the version and the content of a snapshot, or the text of the error.
fn snapshot(cluster: &Cluster, fields: &[(&str, &str)]) -> Result<(String, Vec<u8>), String> {
    let request = agent().post(cluster.url(0, "/v3/maintenance/snapshot"));
    let request = fields
        .iter()
        .fold(request, |request, (name, value)| request.header(*name, *value));
    let text = request
        .send("{}")
        .expect("an answer")
        .body_mut()
        .read_to_string()
        .expect("text");
    let (mut version, mut content) = (String::new(), Vec::new());
    for line in text.lines() {
        let result = serde_json::from_str::<Value>(line).expect("JSON")["result"].take();
        version = result["version"].as_str().ok_or(line)?.to_owned();
        content.extend(
            BASE64_STANDARD
                .decode(result["blob"].as_str().expect("data"))
                .expect("base64"),
        );
    }
    Ok((version, content))
}

#[test]
fn a_survivor_gives_its_administrator_what_it_has() {
    let mut cluster = start_nodes(2);
    assert_eq!(cluster.set(0, "k", "the-last-value").status, 200);
    cluster.enable_users();
    let token = cluster.token().unwrap().to_owned();
    let as_root = ("authorization", &*token);
    assert_eq!(snapshot(&cluster, &[as_root]).unwrap().0, "3.6.0");
    cluster.node_mut(1).kill9();
    eventually("the loss of the leader", || cluster.node(0).ready().is_err());
    let has_value = |bytes: &[u8]| bytes.windows(14).any(|part| part == b"the-last-value");

    let (version, content) = snapshot(&cluster, &[as_root]).unwrap();
    assert_eq!(version, "3.6.0+may-be-old");
    assert!(has_value(&content));
    eventually("the warning", || cluster.node(0).output().contains("may be old"));
    assert!(
        snapshot(&cluster, &[])
            .unwrap_err()
            .contains("user name is empty")
    );
    let needs_leader = snapshot(&cluster, &[as_root, ("grpc-metadata-hasleader", "true")]);
    assert!(needs_leader.unwrap_err().contains("no leader"));

    let kvctl = Kvctl::new(&[cluster.node(0).native_port()]);
    let (file, token_file) = (
        cluster.directory().join("backup"),
        cluster.directory().join("token"),
    );
    std::fs::write(&token_file, token).unwrap();
    let backup = [
        "backup",
        file.to_str().unwrap(),
        "--stale",
        "--token-file",
        token_file.to_str().unwrap(),
    ];
    assert_ne!(kvctl.run(&backup[..3]).code, Some(0));
    assert!(!file.exists());
    let printed = kvctl.run(&backup);
    assert!(
        printed.code == Some(0) && printed.stderr.contains("may be old"),
        "{printed:?}"
    );
    assert!(has_value(&std::fs::read(file).unwrap()));
}
