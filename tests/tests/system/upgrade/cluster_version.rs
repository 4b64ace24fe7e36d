//! The cluster version beside the released programs: who blocks a raise, and what they refuse after it.
//!
//! The rolling upgrade runs these checks if this build has a higher cluster version than the release.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use raftkv_client::ClusterVersion;
use raftkv_harness::{Cluster, Exit, Kvctl, NODE_NAMES, Printed, eventually, ok, restore_with};

use super::{Load, NODES, RELEASED_VERSION, current, released};
use crate::client::run;

fn kvctl(cluster: &Cluster, load: &Load, node: usize, arguments: &[&str]) -> Printed {
    let ports = [cluster.node(node).native_port()];
    let arguments = [arguments, &["--timeout=20s"]].concat();
    match &load.certificates {
        Some(certificates) => certificates.kvctl(&ports, Some("client"), &arguments),
        None => Kvctl::new(&ports).run(&arguments),
    }
}

fn version(load: &Load, node: usize) -> Option<ClusterVersion> {
    run(load.client_of(node).node_info())
        .expect("an answer")
        .cluster_version
}

/// An older leader knows no higher version, so it can report a success.
pub(super) fn assert_raise_at_an_older_leader_warns(cluster: &Cluster, load: &Load, leader: usize) {
    load.lead_and_verify(cluster, leader);
    let raised = kvctl(cluster, load, leader, &["cluster-version", "raise"]);
    let warns = raised.stderr.contains("is not at version") && raised.stderr.contains(NODE_NAMES[leader]);
    assert!(raised.code != Some(0) || warns, "{raised:?}");
}

/// Asks the leader for a raise. The refusal must name exactly the `blockers`, and contain the `advice`.
pub(super) fn assert_raise_is_refused(
    cluster: &Cluster,
    load: &Load,
    leader: usize,
    blockers: &[usize],
    advice: &str,
) {
    load.lead_and_verify(cluster, leader);
    let refused = kvctl(cluster, load, leader, &["cluster-version", "raise"]);
    print!("{}", refused.stderr);
    assert!(
        refused.code != Some(0) && refused.stderr.contains(advice),
        "{refused:?}"
    );
    for (node, name) in NODE_NAMES[..5].iter().enumerate() {
        assert_eq!(
            refused.stderr.contains(name),
            blockers.contains(&node),
            "{name}: {refused:?}"
        );
    }
    assert_eq!(version(load, leader), Some(RELEASED_VERSION));
}

/// Completes the upgrade of a cluster whose members all run the current program.
pub(super) fn complete_upgrade(cluster: &mut Cluster, load: &Load) {
    absent_member_blocks_the_raise(cluster, load);
    released_learner_blocks_the_raise(cluster, load);
    let restored = restore(released("server"), &back_up(cluster, load, "before"));
    ok(restored);

    let raised = ok(kvctl(cluster, load, 1, &["cluster-version", "raise"]));
    assert_eq!(raised, format!("cluster version {}\n", ClusterVersion::HIGHEST));
    for node in 0..NODES {
        eventually("the new version", || {
            version(load, node) == Some(ClusterVersion::HIGHEST)
        });
    }

    ok(kvctl(
        cluster,
        load,
        1,
        &["limit", "set", "--prefix=limited/", "--rate=0"],
    ));
    ok(kvctl(
        cluster,
        load,
        1,
        &["limit", "set", "--prefix=limited/", "--size=1MiB"],
    ));
    released_kvctl_backs_up(cluster, load);
    released_server_does_not_start(cluster, load);
    released_server_does_not_join(cluster, load);
    released_server_does_not_restore(cluster, load);
    load.wait_for_progress();
}

fn absent_member_blocks_the_raise(cluster: &mut Cluster, load: &Load) {
    cluster.stop(1);
    assert_raise_is_refused(cluster, load, 0, &[1], "start it");
    cluster.node_mut(1).start();
    load.wait_until_ready(1);
}

fn start_released_joiner(cluster: &mut Cluster, load: &Load) -> usize {
    let node = cluster.prepare_joining(1);
    cluster.node_mut(node).start_with(released("server"));
    let client = load.client(&cluster.endpoints()[node..]);
    eventually("an answer of the new node", || run(client.status()).is_ok());
    node
}

fn released_learner_blocks_the_raise(cluster: &mut Cluster, load: &Load) {
    let learner = start_released_joiner(cluster, load);
    let name = NODE_NAMES[learner];
    ok(kvctl(cluster, load, 0, &["member", "add", name, "--learner"]));
    assert_raise_is_refused(cluster, load, 0, &[learner], "upgrade it");
    ok(kvctl(cluster, load, 0, &["member", "remove", name]));
    cluster.node_mut(learner).kill9();
}

/// The released `kvctl` does not know the new cluster version, so it cannot read a backup. The one that it takes must still be whole.
fn released_kvctl_backs_up(cluster: &Cluster, load: &Load) {
    let directory = cluster.directory().join("released-kvctl");
    fs::create_dir(&directory).expect("a directory");
    let command = |line: &str| {
        let mut command = released("kvctl");
        let tls = load
            .certificates
            .iter()
            .flat_map(|files| files.flags(Some("client")));
        command
            .args(line.split(' '))
            .args(["--endpoints", &load.endpoints[0]])
            .args(tls);
        command.current_dir(&directory);
        command
    };
    let run = |line: &str| Printed::from(command(line).output().expect("kvctl runs"));
    assert!(ok(run("limit list")).contains("0 calls per second"));
    ok(run("backup backup"));
    let refused = run("archive verify backup");
    assert!(
        refused.code == Some(4) && refused.stderr.contains("a newer version of raftkv wrote it"),
        "{refused:?}"
    );
    let mut restored = crate::start_nodes(1);
    restored.restore(0, directory.join("backup"));
    restored.start_node(0);
    restored.wait_until_ready();
    assert_eq!(restored.get(0, "limited/k").status, 429);
    let limits = ok(restored.kvctl().run(&["limit", "list"]));
    assert!(limits.contains("size 1.0 MiB"), "{limits}");
}

fn assert_start_is_refused(cluster: &mut Cluster, node: usize) {
    let before = files(&cluster.data_directory(node));
    assert!(!before.is_empty());
    let printed = cluster.node(node).output().len();
    cluster.node_mut(node).start_with(released("server"));
    assert_eq!(cluster.node_mut(node).wait_for_exit(), Exit::Code(1));
    assert_names_the_version(&cluster.node(node).output()[printed..]);
    assert_eq!(files(&cluster.data_directory(node)), before);
}

fn released_server_does_not_start(cluster: &mut Cluster, load: &Load) {
    for node in (0..NODES).rev() {
        // A killed node has no occasion to flush the new version.
        match node == NODES - 1 {
            true => cluster.node_mut(node).kill9(),
            false => cluster.stop(node),
        }
        assert_start_is_refused(cluster, node);
        cluster.node_mut(node).start();
        load.wait_until_ready(node);
        assert_eq!(version(load, node), Some(ClusterVersion::HIGHEST));
    }
}

fn released_server_does_not_join(cluster: &mut Cluster, load: &Load) {
    let node = start_released_joiner(cluster, load);
    let (name, client) = (NODE_NAMES[node], load.client(&cluster.endpoints()[node..]));
    let refused = kvctl(cluster, load, 0, &["member", "add", name]);
    assert!(
        refused.code != Some(0) && refused.stderr.contains(name),
        "{refused:?}"
    );
    assert_names_the_version(&refused.stderr);
    assert_eq!(
        run(load.client_of(0).status()).expect("a status").members.len(),
        NODES
    );
    assert!(run(client.status()).expect("a status").members.is_empty());

    // The advice of the refusal works. The node catches up by a snapshot, which must exclude the released
    // program, too.
    cluster.stop(node);
    cluster.node_mut(node).start();
    eventually("the admission", || {
        kvctl(cluster, load, 0, &["member", "add", name, "--learner"]).code == Some(0)
    });
    eventually("a ready learner", || {
        run(client.status()).is_ok_and(|status| status.ready)
    });
    // The snapshot can precede the raise, and a ready node may not have synced the later entries. A stop does that.
    cluster.stop(node);
    assert_start_is_refused(cluster, node);
    ok(kvctl(cluster, load, 0, &["member", "remove", name]));
}

fn released_server_does_not_restore(cluster: &Cluster, load: &Load) {
    let directory = back_up(cluster, load, "after");
    let before = files(&directory);
    let refused = restore(released("server"), &directory);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    let message = refused.stderr;
    assert!(message.contains("a newer version"), "{message}");
    assert_eq!(files(&directory), before);
    let restored = restore(current(), &directory);
    ok(restored);
}

#[track_caller]
fn assert_names_the_version(refusal: &str) {
    print!("{refusal}");
    assert!(
        refusal.contains(&format!("version {}", ClusterVersion::HIGHEST)),
        "{refusal}"
    );
}

/// Returns a new directory with the file `backup`.
fn back_up(cluster: &Cluster, load: &Load, name: &str) -> PathBuf {
    let directory = cluster.directory().join(name);
    fs::create_dir(&directory).expect("a directory");
    ok(kvctl(
        cluster,
        load,
        0,
        &["backup", &directory.join("backup").to_string_lossy()],
    ));
    directory
}

fn restore(server: Command, directory: &Path) -> Printed {
    restore_with(
        server,
        directory,
        "backup",
        &["--id", "n1", "--data-dir", "restored"],
    )
}

/// Returns a hash of each file below a directory, except for the lock file: a server writes its process id
/// there before it reads anything.
fn files(directory: &Path) -> BTreeMap<PathBuf, u64> {
    let mut hashes = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            hashes.extend(files(&path));
        } else if !path.ends_with("LOCK") {
            let mut hasher = DefaultHasher::new();
            fs::read(&path).expect("a file").hash(&mut hasher);
            hashes.insert(path, hasher.finish());
        }
    }
    hashes
}
