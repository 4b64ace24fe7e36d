//! `server etcd` with the command lines of etcd, and the addresses and certificates that those need.

mod founding;
mod members;
mod protection;
mod runbooks;
mod scripts;
mod site;

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::Command;

use raftkv_harness::{Binaries, Exit, eventually, get, post};
use serde_json::json;
use site::Site;

const PUT: &str = r#"{"key":"aw==","value":"dg=="}"#;
const RANGE: &str = r#"{"key":"aw=="}"#;

fn wait_until_ready(port: u16) {
    let url = format!("http://127.0.0.1:{port}/readyz");
    eventually(&url, || {
        raftkv_harness::agent()
            .get(&url)
            .call()
            .is_ok_and(|reply| reply.status() == 200)
    });
}

/// The command line of kubeadm 1.34 for member `k`. The ports of clients, peers and probes are `3k` and the next two.
fn kubeadm(site: &Site, k: usize, members: usize) -> String {
    let [clients, peers, probes] = [0, 1, 2].map(|offset| site.port(3 * k + offset));
    let cluster: Vec<_> = (0..members)
        .map(|k| format!("cp{k}=https://127.0.0.1:{}", site.port(3 * k + 1)))
        .collect();
    format!(
        "--advertise-client-urls=https://127.0.0.1:{clients},https://cp{k}.example:2379 --cert-file=server.pem \
         --client-cert-auth=true --data-dir=data{k} --feature-gates=InitialCorruptCheck=true \
         --initial-advertise-peer-urls=https://127.0.0.1:{peers} --initial-cluster={} --key-file=server.pem \
         --listen-client-urls=https://127.0.0.1:{clients},https://127.0.0.1:{clients} \
         --listen-metrics-urls=http://127.0.0.1:{probes} --listen-peer-urls=https://127.0.0.1:{peers} --name=cp{k} \
         --peer-cert-file=peer.pem --peer-client-cert-auth=true --peer-key-file=peer.pem \
         --peer-trusted-ca-file=peer-ca.pem --snapshot-count=10000 --trusted-ca-file=ca.pem \
         --watch-progress-notify-interval=5s",
        cluster.join(",")
    )
}

#[test]
fn three_members_run_with_the_command_line_of_kubeadm() {
    let site = Site::with_one_authority();
    let mut nodes: Vec<_> = (0..3).map(|k| site.etcd(&kubeadm(&site, k, 3))).collect();
    (0..3).for_each(|k| wait_until_ready(site.port(3 * k + 2)));
    for path in ["/livez", "/readyz", "/health?exclude=NOSPACE&serializable=true"] {
        assert_eq!(get(&site.url(2, path)).status, 200, "{path}");
    }
    site.call(0, "client", "/v3/kv/put", PUT).unwrap();
    assert!(
        site.call(0, "", "/v3/kv/range", RANGE).is_err(),
        "clients need a certificate"
    );
    let urls = json!([
        format!("https://127.0.0.1:{}", site.port(6)),
        "https://cp2.example:2379"
    ]);
    eventually("another member lists the URLs unchanged", || {
        let list = site.call(0, "client", "/v3/cluster/member/list", "{}").unwrap();
        list["members"]
            .as_array()
            .unwrap()
            .iter()
            .any(|member| member["clientURLs"] == urls)
    });
    assert!(nodes[0].output().contains("--snapshot-count has no effect"));
    assert!(site.path("data0/raftkv").is_dir());

    // A member ignores the flags of its first start, and keeps its address without them.
    assert_eq!(nodes[1].stop(), Exit::Code(0));
    let later = "--initial-cluster=other --initial-cluster-state=existing --initial-advertise-peer-urls=";
    let later = format!("{later} --listen-peer-urls=https://localhost:{}", site.port(4));
    nodes[1] = site.etcd(&format!("{} {later}", kubeadm(&site, 1, 3)));
    wait_until_ready(site.port(5));
    assert_eq!(
        site.call(3, "client", "/v3/kv/range", RANGE).unwrap()["kvs"][0]["value"],
        "dg=="
    );
    let list = site
        .call(3, "client", "/v3/cluster/member/list", "{}")
        .unwrap()
        .to_string();
    assert!(!list.contains("localhost"), "{list}");
}

#[test]
fn a_new_member_joins_through_any_listed_node() {
    let site = Site::with_one_authority();
    let _first = site.etcd(&kubeadm(&site, 1, 0));
    wait_until_ready(site.port(5));
    // cp0 is listed first, and never starts.
    let _second = site.etcd(&format!(
        "{} --initial-cluster-state=existing",
        kubeadm(&site, 2, 3)
    ));
    eventually("the node is admitted", || {
        site.call(3, "client", "/v1/members", r#"{"name":"cp2"}"#).is_ok()
    });
    wait_until_ready(site.port(8));
}

#[test]
fn certificates_of_peers_and_of_clients_work_only_at_their_own_port() {
    let site = Site::with_two_authorities();
    let _nodes = [0, 1].map(|k| site.etcd(&kubeadm(&site, k, 2)));
    wait_until_ready(site.port(2));
    site.call(0, "client", "/v3/kv/put", PUT).unwrap();
    assert!(site.call(0, "peer", "/v3/kv/range", RANGE).is_err());
    assert!(site.speaks_as_node(1, "peer"));
    assert!(!site.speaks_as_node(1, "server"));
    assert!(site.reads_natively(1, Some("client")));
    assert_eq!(
        site.members_at_peer_port(1, "peer")
            .unwrap()
            .as_array()
            .map(Vec::len),
        Some(2)
    );
    assert!(site.members_at_peer_port(1, "client").is_err());
}

#[test]
fn the_port_of_peers_is_no_way_around_the_certificates_of_clients() {
    let site = Site::with_two_authorities();
    let plain = format!("http://127.0.0.1:{}", site.port(1));
    let mut node = site.etcd(&format!(
        "{} --listen-peer-urls={plain} --initial-advertise-peer-urls={plain} --peer-client-cert-auth=false \
         --peer-trusted-ca-file=",
        kubeadm(&site, 0, 0)
    ));
    wait_until_ready(site.port(2));
    assert!(!site.reads_natively(1, None));
    assert!(node.output().contains("do not protect peers: --peer-cert-file"));
    eventually("the peer URL has its own scheme", || {
        site.call(0, "client", "/v3/cluster/member/list", "{}").unwrap()["members"][0]["peerURLs"]
            == json!([plain])
    });
    node.kill9();
    let _node = site.etcd(&format!("{} --peer-cert-allowed-cn=peer", kubeadm(&site, 0, 0)));
    wait_until_ready(site.port(2));
    assert!(site.reads_natively(1, Some("peer")));
    assert!(!site.reads_natively(1, Some("other-peer")));
}

#[test]
fn a_certificate_names_a_user_only_with_client_cert_auth() {
    let site = Site::with_one_authority();
    for (switch, name) in [("true", json!("client")), ("false", json!(null))] {
        let _node = site.etcd(&format!("{} --client-cert-auth={switch}", kubeadm(&site, 0, 0)));
        wait_until_ready(site.port(2));
        assert_eq!(site.call(0, "client", "/v1/whoami", "").unwrap()["name"], name);
        assert!(site.call(0, "", "/v1/whoami", "").is_err());
    }
}

#[test]
fn the_version_and_the_cipher_suites_of_tls_can_be_restricted() {
    let site = Site::with_one_authority();
    let suite = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305";
    for (flag, expected) in [
        (
            format!("--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA,{suite}"),
            Some(format!("{suite}_SHA256")),
        ),
        ("--tls-min-version=TLS1.3".to_owned(), None),
    ] {
        let _node = site.etcd(&format!(
            "{} --client-cert-auth=false --trusted-ca-file= {flag}",
            kubeadm(&site, 0, 0)
        ));
        wait_until_ready(site.port(2));
        assert_eq!(site.suite_of_tls12(0), expected);
        site.call(0, "", "/v3/kv/put", PUT).unwrap();
    }
}

#[test]
fn each_address_of_a_list_is_served_with_its_own_scheme() {
    let site = Site::with_one_authority();
    let [tls, plain, probes, tls_probes, first, second] = [0, 1, 2, 3, 4, 5].map(|place| site.port(place));
    let line = format!(
        "--id n --tls-cert server.pem --tls-key server.pem --tls-peers off --listen 127.0.0.1:{first},127.0.0.1:{second} \
         --http unix://socket,127.0.0.1:{tls},http://:{plain} --probes 127.0.0.1:{probes},https://127.0.0.1:{tls_probes}"
    );
    let mut node = site.server(&line);
    wait_until_ready(probes);
    site.call(0, "", "/v3/kv/put", PUT).unwrap();
    assert_eq!(post(&site.url(1, "/v3/kv/range"), RANGE).body["count"], "1");
    site.call(3, "", "/health", "").unwrap();
    assert!(site.call(3, "", "/v3/kv/range", RANGE).is_err());
    assert!(site.reads_natively(4, None) && site.reads_natively(5, None));
    // The socket of a killed process does not prevent the next start.
    node.kill9();
    let _node = site.server(&line);
    wait_until_ready(probes);
    let mut socket = UnixStream::connect(site.path("socket")).unwrap();
    socket.write_all(b"GET /v1/kv/k HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).unwrap();
    assert!(answer.ends_with("\r\n\r\nv"), "{answer}");
}

#[test]
fn a_start_that_would_form_a_wrong_cluster_is_refused() {
    let site = Site::with_one_authority();
    std::fs::create_dir(site.path("native")).unwrap();
    std::fs::write(site.path("native/1.raftlog"), "").unwrap();
    for (flags, problem) in [
        ("--initial-cluster-state=existing", "must list a running member"),
        ("--name=other", "add this node"),
        (
            "--initial-advertise-peer-urls=https://localhost:1",
            "but --initial-advertise-peer-urls has localhost:1",
        ),
        ("--data-dir=native", "move its files to native/raftkv"),
    ] {
        let mut node = site.etcd(&format!("{} {flags}", kubeadm(&site, 0, 1)));
        assert_eq!(node.wait_for_exit(), Exit::Code(2), "{flags}");
        assert!(node.output().contains(problem), "{}", node.output());
    }
}

#[test]
fn the_flags_of_raftkv_do_not_start_an_empty_node_beside_the_data() {
    let site = Site::with_one_authority();
    let mut node = site.etcd(&kubeadm(&site, 0, 1));
    wait_until_ready(site.port(2));
    node.kill9();
    let mut node = site.server(&format!(
        "--id cp0 --listen 127.0.0.1:{} --data-dir data0",
        site.port(1)
    ));
    assert_eq!(node.wait_for_exit(), Exit::Code(1));
    assert!(
        node.output().contains("set --data-dir data0/raftkv"),
        "{}",
        node.output()
    );
}

#[test]
fn the_name_etcd_prints_the_version_that_installers_parse() {
    let directory = tempfile::tempdir().unwrap();
    let (server, etcd) = (&Binaries::get().server, directory.path().join("etcd"));
    std::os::unix::fs::symlink(server, &etcd).unwrap();
    for command in [
        Command::new(&etcd).arg("--version"),
        Command::new(server).args(["etcd", "-version"]),
    ] {
        let output = command.output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success());
        assert_eq!(
            printed.lines().next(),
            Some(&*format!("etcd Version: {}", raftkv_etcd::VERSION))
        );
    }
}

#[test]
fn members_that_restore_one_backup_form_one_cluster() {
    let source = crate::start_nodes(1);
    let file = crate::backup::restore::backup(&source, "v");
    let site = Site::with_one_authority();
    for k in 0..3 {
        let mut restore = site.server(&format!(
            "restore {} --id cp{k} --data-dir data{k}/raftkv",
            file.display()
        ));
        assert_eq!(restore.wait_for_exit(), Exit::Code(0));
    }
    let _nodes: Vec<_> = (0..3).map(|k| site.etcd(&kubeadm(&site, k, 3))).collect();
    for k in 0..3 {
        eventually("three members", || {
            let list = site.call(3 * k, "client", "/v3/cluster/member/list", "{}");
            list.is_ok_and(|list| list["members"].as_array().map(Vec::len) == Some(3))
        });
    }
    eventually("the restored key", || {
        let found = site.call(6, "client", "/v3/kv/range", RANGE);
        found.is_ok_and(|found| found["kvs"][0]["value"] == "dg==")
    });
}
