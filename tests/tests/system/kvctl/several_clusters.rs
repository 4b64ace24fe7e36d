//! `kvctl` does not guess which cluster is meant if a machine of another one is among its endpoints.

use raftkv_harness::{Cluster, Kvctl, eventually, ok};

use crate::start_nodes;

/// A `kvctl` whose first endpoint belongs to `other`.
fn mixed(other: &Cluster, own: &Cluster) -> Kvctl {
    Kvctl::new(&[&other.native_ports()[..1], &own.native_ports()].concat())
}

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.directory().join(name).display().to_string()
}

#[test]
fn backups_and_changes_of_the_cluster_are_refused_with_the_endpoints_of_each_cluster() {
    let (other, own) = (start_nodes(3), start_nodes(2));
    let (kvctl, file, archive) = (mixed(&other, &own), path(&own, "backup"), path(&own, "archive"));
    for command in [
        &["backup", &file][..],
        &["member", "remove", "n1"],
        &["member", "set", "n1"],
        &["member", "transfer-leader"],
        &["cluster-version", "raise"],
        &["archive", "run", &archive, "--force"],
    ] {
        let refused = kvctl.run(command);
        assert_eq!(refused.code, Some(2), "{refused:?}");
        for endpoints in [other.endpoints()[0].clone(), own.endpoints().join(",")] {
            assert!(
                refused.stderr.contains(&format!("--endpoints {endpoints}\n")),
                "{refused:?}"
            );
        }
    }
    assert!(!std::path::Path::new(&file).exists());
    assert_eq!(ok(other.kvctl().run(&["member", "list"])).lines().count(), 3);

    // The members that only the foreign endpoint reports do not outvote the endpoints.
    let status = ok(kvctl.run(&["status"]));
    for line in status.lines() {
        let is_own = own.endpoints().iter().any(|endpoint| line.contains(endpoint));
        assert_eq!(line.contains("another cluster"), !is_own, "{status}");
    }
}

#[test]
fn an_empty_node_and_a_silent_one_among_the_endpoints_are_ignored() {
    let (other, mut own) = (start_nodes(1), start_nodes(1));
    let empty = own.start_joining(0);
    other.node(0).pause();
    let ports = [other.node(0), own.node(empty), own.node(0)].map(raftkv_harness::Node::native_port);
    // A wait for the silent node would outlast the patience of the test.
    ok(Kvctl::new(&ports).run(&["--timeout", "1h", "backup", &path(&own, "backup")]));
    other.node(0).resume();
}

#[test]
fn an_existing_archive_continues_with_its_own_cluster_and_warns() {
    let (other, own) = (start_nodes(1), start_nodes(1));
    let archive = path(&own, "archive");
    let archive_a_key = |kvctl: &Kvctl, key: &str| {
        let archiver = kvctl.start(&["archive", "run", &archive, "--force"]);
        eventually("a full backup", || {
            kvctl.run(&["archive", "status", &archive]).code == Some(0)
        });
        own.set(0, key, "v");
        eventually("the key is archived", || {
            kvctl.run(&["archive", "log", &archive]).stdout.contains(key)
        });
        archiver.interrupt(raftkv_harness::Deadline::after(raftkv_harness::PATIENCE))
    };
    archive_a_key(&own.kvctl(), "first");
    let second = archive_a_key(&mixed(&other, &own), "second");
    let foreign = format!("--endpoints {}\n", other.endpoints()[0]);
    assert!(
        second.stderr.contains("are not used") && second.stderr.contains(&foreign),
        "{second:?}"
    );
}
