//! What the scripts around etcd read: its files, its peer port and its log.

use std::process::Command;

use raftkv_harness::{Exit, agent, eventually, get, post};
use serde_json::json;

use super::runbooks::Site;

#[test]
fn a_start_script_sees_that_a_member_has_data() {
    let site = Site::new();
    let mut node = site.start(0, 1, "");
    site.put();
    assert_eq!(node.stop(), Exit::Code(0));
    let succeeds = |script: &str| {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", script])
            .current_dir(site.directory.path().join("m0"));
        shell.output().expect("a shell").status.success()
    };
    assert!(succeeds(
        "[ -e member/snap/db ] || [ -d member/wal ] || rm -rf member"
    ));
    let _node = site.start(0, 1, "");
    assert!(site.has_key(0));
    assert!(succeeds(r#"[ -s member/snap/db ] && [ -n "$(ls member/wal)" ]"#));
    assert!(!succeeds("cp member/snap/db backup.db"));
}

#[test]
fn the_peer_port_lists_the_members_without_a_leader() {
    let site = Site::new();
    let mut nodes: Vec<_> = (0..2).map(|k| site.spawn(k, 2, "")).collect();
    // Bitnami's script waits for these words.
    eventually("the line of an accepted member", || {
        let words = "established TCP streaming connection with remote peer";
        nodes.iter().all(|node| node.output().contains(words))
    });
    let reservation = json!({"peerURLs": [site.peer_url(2)], "isLearner": true});
    let added = site.call(0, "cluster/member/add", &reservation);
    let number = |text: &serde_json::Value| text.as_str().unwrap().parse::<u64>().unwrap();
    let mut expected = Vec::from_iter(site.members().into_iter().map(|mut member| {
        member["id"] = number(&member.as_object_mut().unwrap().remove("ID").unwrap()).into();
        member
    }));
    expected.sort_by_key(|member| member["id"].as_u64());
    assert_eq!(expected.len(), 3);

    nodes[1].kill9();
    eventually("the leader is lost", || nodes[0].ready().is_err());
    let url = |path: &str| site.peer_url(0) + path;
    assert_eq!(get(&url("/members")).body, json!(expected));
    assert_eq!(
        agent().get(url("/members")).call().unwrap().headers()["X-Etcd-Cluster-Id"],
        format!("{:x}", number(&added["header"]["cluster_id"]))
    );
    assert_eq!(get(&url("/version")).body["etcdcluster"], "3.6.0");
    assert_eq!(get(&url("/v1/kv/k")).status, 400);
}

#[test]
fn the_gateway_can_be_turned_off() {
    let site = Site::new();
    let _node = site.start(0, 1, "--enable-grpc-gateway=false");
    for path in ["/v3/kv/put", "/v3beta/kv/range", "/v3/watch"] {
        let reply = post(&(site.client_url(0) + path), r#"{"key":"aw=="}"#);
        assert_eq!(reply.status, 404, "{path}");
    }
    assert_eq!(get(&(site.client_url(0) + "/health")).status, 200);
}

#[test]
fn the_log_has_no_password_and_its_advice_no_code() {
    let site = Site::new();
    let _first = site.start(0, 1, "");
    let (first, second) = (site.peer_url(0), site.peer_url(1));
    let flags = format!(
        "--name=b;$(id) --initial-cluster=m0={first},b;$(id)={second} --initial-cluster-state=existing \
         --discovery-password secret --discovery-user=u:secret --advertise-client-urls=http://u:secret@$(HOST):1"
    );
    let node = site.spawn(1, 2, &flags);
    eventually("the advice", || node.output().contains("kvctl member add"));
    let log = node.output();
    assert!(log.contains("kvctl member add 'b;$(id)'"), "{log}");
    assert!(!log.contains("secret"), "{log}");
}
