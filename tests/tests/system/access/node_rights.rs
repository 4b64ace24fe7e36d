//! The certificates that have the rights of a node. All certificates here cover the host of the nodes.

mod renewals;
mod site;

use bytes::BytesMut;
use raftkv_harness::{Deadline, Exit, Node, PATIENCE, block_on, eventually, ok, recover};
use raftkv_protocol::{
    ClusterId, ClusterVersion, Force, Introduction, KnownCluster, MemberCommand, MembershipMessage, NodeId,
    NodeMessage, PeerMessage, Promotion, RejoinMessage, Speaker, VersionMessage, encode_peer,
};
use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};

use self::site::Site;

const BOTH: &[ExtendedKeyUsagePurpose] = &[ServerAuth, ClientAuth];
const ONE_AUTHORITY: &str = "--tls-ca ca.pem";

fn assert_only_a_client(site: &Site, name: &str, node: &Node) {
    assert!(!site.reads_secret(name, node), "{name}");
    for speaker in [Speaker::Peer, Speaker::Forwarder] {
        assert!(!site.speaks_as(name, node, speaker), "{name} as {speaker:?}");
    }
}

fn assert_refused(mut node: Node, cause: &str) {
    assert_eq!(node.wait_for_exit(), Exit::Code(1));
    assert!(node.output().contains(cause), "{}", node.output());
}

/// Sends the introduction of a member of another cluster. Returns whether the node processes it.
fn is_heard(site: &Site, name: &str, node: &Node) -> bool {
    let introduction = Introduction {
        name: "visitor".into(),
        identity: NodeId(99),
        address: site.address(7).as_str().into(),
        http: None,
        peers: Vec::new(),
        heard: Vec::new(),
        initialized: Some(KnownCluster {
            cluster: ClusterId(1),
            members: Vec::new(),
        }),
    };
    block_on(async {
        let stream = site
            .greet(name, node, Speaker::Peer)
            .await
            .expect("it may ask to join");
        let mut bytes = BytesMut::new();
        encode_peer(&mut bytes, &PeerMessage::Introduce(introduction));
        stream.write_all(&bytes).await.expect("sent");
    });
    eventually("a log line", || {
        ["visitor", "--tls-node-names"]
            .iter()
            .any(|text| node.output().contains(text))
    });
    node.output().contains("visitor")
}

#[test]
fn common_names_identify_users_and_no_user_passes_for_a_node() {
    let site = Site::new("bob admin");
    site.issue(
        &site.authority("ca.pem", "ca"),
        "host1 host2 ops root alice bob",
        BOTH,
    );
    let nodes = site.start_cluster(2, ONE_AUTHORITY);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let forwarder = runtime
        .block_on(site.greet("bob", &nodes[0], Speaker::Forwarder))
        .expect("an administrator");
    for (call, body) in [
        ("role/add", r#"{"name":"app"}"#),
        (
            "role/grant",
            r#"{"name":"app","perm":{"permType":"READWRITE","key":"YXBw"}}"#,
        ),
        ("user/add", r#"{"name":"alice","options":{"no_password":true}}"#),
        ("user/grant", r#"{"user":"alice","role":"app"}"#),
        ("user/add", r#"{"name":"root","options":{"no_password":true}}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        assert_eq!(
            site.https("ops", &nodes[0], &format!("POST /v3/auth/{call}"), body),
            Ok(200),
            "{call}"
        );
    }
    let read = runtime
        .block_on(async { tokio::time::timeout(PATIENCE, forwarder.read(&mut BytesMut::new())).await });
    assert!(matches!(read, Ok(Ok(0) | Err(_))), "{read:?}");
    for node in &nodes {
        // The answer to this call shows that the node has applied the change.
        assert_eq!(site.https("root", node, "POST /v3/auth/user/list", "{}"), Ok(200));
        assert!(site.reads_secret("root", node));
        assert!(matches!(
            site.https("alice", node, "PUT /v1/kv/app", "1"),
            Ok(200 | 201)
        ));
        assert_only_a_client(&site, "alice", node);
        assert!(!site.reads_secret("ops", node) && !site.speaks_as("ops", node, Speaker::Forwarder));
    }
}

#[test]
fn a_listed_name_has_its_listed_rights_even_if_it_is_that_of_a_member() {
    let site = Site::new("alice read,write app/\nhost2 read app/");
    site.issue(&site.authority("ca.pem", "ca"), "host1 host2 ops alice", BOTH);
    for node in &site.start_cluster(2, ONE_AUTHORITY) {
        assert_only_a_client(&site, "alice", node);
        assert_eq!(site.https("alice", node, "GET /v1/kv/app/a", ""), Ok(404));
        assert!(!site.reads_secret("host2", node));
        assert!(site.reads_secret("host1", node));
    }
}

#[test]
fn key_usages_and_a_host_make_no_node() {
    for (authority, is_for_a_node) in [("company", false), ("raftkv authority 1", true)] {
        let site = Site::new("");
        site.issue(&site.authority("ca.pem", authority), "host1 ops web", BOTH);
        let node = site.start(1, ONE_AUTHORITY);
        site.wait_for_writes(&node);
        assert!(!site.reads_secret("web", &node));
        assert!(!site.speaks_as("web", &node, Speaker::Forwarder));
        assert_eq!(is_heard(&site, "web", &node), is_for_a_node);
    }
}

#[test]
fn rights_follow_the_members_also_at_a_node_that_missed_a_change() {
    let site = Site::new("");
    site.issue(
        &site.authority("ca.pem", "ca"),
        "host1 host2 host3 host4 ops",
        BOTH,
    );
    let mut nodes = site.start_cluster(3, ONE_AUTHORITY);
    let transfer = |name: &str| MemberCommand::TransferLeader {
        to: Some(name.into()),
    };
    site.change(&nodes[0], &transfer("n1"));
    nodes[2].kill9();
    let new = site.start(4, &format!("{ONE_AUTHORITY} --join {}", site.address(2)));
    eventually("an answer to the new node", || {
        new.output().contains("kvctl member add n4")
    });
    assert!(!site.reads_secret("host4", &nodes[0]));
    site.change(
        &nodes[0],
        &MemberCommand::Add {
            name: "n4".into(),
            address: None,
            promotion: Promotion::CaughtUp,
        },
    );
    site.change(&nodes[0], &transfer("n4"));
    site.wait_for_writes(&new);
    nodes[2].start();
    site.wait_for_writes(&nodes[2]);
    assert!(site.reads_secret("host4", &nodes[2]));

    nodes[0].kill9();
    site.change(
        &new,
        &MemberCommand::Remove {
            name: "n1".into(),
            force: Force::No,
        },
    );
    for node in [&nodes[1], &nodes[2], &new] {
        eventually("the end of the rights", || {
            !site.speaks_as("host1", node, Speaker::Forwarder)
        });
    }
    nodes[0].start();
    eventually("the news of the removal", || {
        nodes[0].output().contains("was removed from the cluster")
    });
}

#[test]
fn only_the_certificate_of_a_node_takes_the_place_of_a_lost_member() {
    let site = Site::new("");
    site.issue(&site.authority("ca.pem", "ca"), "host1 host2 host3 ops web", BOTH);
    let mut nodes = site.start_cluster(3, ONE_AUTHORITY);
    nodes[2].kill9();
    std::fs::remove_dir_all(site.data_directory(3)).unwrap();
    site.wait_for_writes(&nodes[0]);

    // The holder of a client's certificate sends the requests of a node that has received the leader's answer.
    let identity = NodeId(99);
    let introduction = Box::new(Introduction {
        name: "n3".into(),
        identity,
        address: site.address(3).as_str().into(),
        http: None,
        peers: Vec::new(),
        heard: Vec::new(),
        initialized: None,
    });
    let (highest, answered) = (ClusterVersion::HIGHEST, Some(1));
    let request = NodeMessage::Rejoin(RejoinMessage::Request {
        introduction,
        answered,
    });
    let mut bytes = BytesMut::new();
    let version = MembershipMessage::Version(VersionMessage::NewNode { identity, highest });
    for message in [PeerMessage::Membership(version), PeerMessage::Node(request)] {
        encode_peer(&mut bytes, &message);
    }
    let ask_as = |name: &str| {
        for node in &nodes[..2] {
            block_on(async {
                let stream = site
                    .greet(name, node, Speaker::Peer)
                    .await
                    .expect("it may ask to join");
                stream.write_all(&bytes).await.expect("sent");
            });
        }
    };
    let has_learner = || nodes[0].output().contains("(learner)");
    let until = Deadline::seconds(2);
    while !until.has_passed() {
        ask_as("web");
        site.wait_for_writes(&nodes[0]);
    }
    assert!(!has_learner() && nodes[0].output().contains("a certificate of no known node"));
    eventually("the same requests of a node have an effect", || {
        ask_as("host1");
        has_learner()
    });

    nodes[2].start();
    site.wait_for_writes(&nodes[2]);
}

#[test]
fn with_a_peer_authority_no_certificate_of_clients_is_a_node() {
    let site = Site::new("");
    site.issue(&site.authority("ca.pem", "peers"), "host1 host2 host3", BOTH);
    site.issue(&site.authority("clients.pem", "clients"), "ops n2", BOTH);
    let nodes = site.start_cluster(2, "--tls-ca clients.pem --tls-peer-ca ca.pem");
    assert_only_a_client(&site, "n2", &nodes[0]);
    assert!(site.reads_secret("host3", &nodes[0]));
    assert_refused(
        site.start(3, "--tls-ca ca.pem --tls-peer-ca ca.pem"),
        "--tls-ca must not contain it",
    );
}

#[test]
fn with_node_names_no_other_name_is_a_node() {
    let site = Site::new("");
    let authority = site.authority("ca.pem", "ca");
    site.issue(&authority, "host1 host2 host3 ops n2 spare spare2", BOTH);
    site.issue(&authority, "host-client", &[ClientAuth]);
    let nodes = site.start_cluster(2, "--tls-ca ca.pem --tls-node-names host*,spare");
    for name in ["n2", "spare2", "host-client"] {
        assert_only_a_client(&site, name, &nodes[0]);
    }
    assert!(site.reads_secret("spare", &nodes[0]));
    assert_refused(
        site.start(3, "--tls-ca ca.pem --tls-node-names n3"),
        "its common name \"host3\"",
    );
}

#[test]
fn nodes_need_no_extended_key_usage() {
    let site = Site::new("");
    site.issue(&site.authority("ca.pem", "ca"), "host1 host2 ops n2", &[]);
    let nodes = site.start_cluster(2, ONE_AUTHORITY);
    assert!(!site.reads_secret("n2", &nodes[0]));
}

#[test]
fn a_certificate_for_servers_suffices_only_for_a_cluster_of_one() {
    let site = Site::new("");
    let authority = site.authority("ca.pem", "ca");
    site.issue(&authority, "host1 host2", &[ServerAuth]);
    site.issue(&authority, "ops", &[ClientAuth]);
    let alone = site.start(1, ONE_AUTHORITY);
    site.wait_for_writes(&alone);
    let joining = site.start(2, &format!("{ONE_AUTHORITY} --join {}", site.address(1)));
    assert_refused(joining, "needs both serverAuth and clientAuth");
}

#[test]
fn peers_with_the_names_of_the_members_before_a_recovery_are_nodes() {
    let site = Site::new("");
    site.issue(&site.authority("ca.pem", "ca"), "host1 host2 ops", BOTH);
    drop(site.start_cluster(2, ONE_AUTHORITY));
    ok(recover(&site.data_directory(1), &["--new-cluster"]));
    std::fs::remove_dir_all(site.data_directory(2)).unwrap();
    site.start_cluster(2, ONE_AUTHORITY);
}
