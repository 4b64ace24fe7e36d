//! The cluster version of a new cluster, in each interface. `cluster_version.rs` tests it beside released programs.

use raftkv_harness::{PortBlock, get, ok};

use crate::{start_nodes, start_nodes_with};

#[test]
fn a_new_cluster_shows_the_highest_version_also_after_a_crash() {
    let mut cluster = start_nodes(3);
    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    for node in 0..3 {
        let status = get(&cluster.url(node, "/status")).body;
        let metrics = cluster.node(node).metrics();
        for name in ["cluster_version", "highest_cluster_version"] {
            assert_eq!(status[name], 8, "{status}");
            assert!(metrics.contains(&format!("\nraftkv_{name} 8\n")), "{metrics}");
        }
    }
    let kvctl = cluster.kvctl();
    assert_eq!(
        ok(kvctl.run(&["cluster-version"])),
        "cluster version 8 of 8\nn1  can apply up to 8\nn2  can apply up to 8\nn3  can apply up to 8\n"
    );
    let status = kvctl.run(&["status"]);
    assert!(status.stderr.contains("cluster version 8 of 8"), "{status:?}");
    assert_eq!(
        ok(kvctl.run(&["cluster-version", "raise"])),
        "cluster version 8\n"
    );
}

/// As with a forwarded port, or just after a node has changed its address.
#[test]
fn a_member_is_asked_at_the_endpoint_if_its_listed_address_is_unreachable() {
    let unused = PortBlock::take().expect("free ports");
    let cluster = start_nodes_with(1, &["--advertise", &format!("127.0.0.1:{}", unused.port(0))]);
    let kvctl = cluster.kvctl();
    assert_eq!(
        ok(kvctl.run(&["cluster-version"])),
        "cluster version 8 of 8\nn1  can apply up to 8\n"
    );
    let scrub = ok(kvctl.run(&["scrub", "status"]));
    assert!(
        scrub.starts_with("n1") && !scrub.contains("unreachable"),
        "{scrub}"
    );
}
