//! A start destroys nothing, its advice is safe, and a node resumes when its files return.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use raftkv_harness::{Binaries, Cluster, Deadline, Exit, Links, ok, wait_for};

/// Timeout in seconds for operations that take a second on an idle machine.
const GENEROUS: u64 = 120;

/// Each round writes enough to cut the log.
const KEYS_A_ROUND: usize = 12;
const VALUE_BYTES: usize = 250_000;

fn deadline() -> Deadline {
    Deadline::seconds(GENEROUS)
}

fn started(nodes: usize) -> Cluster {
    let flags: Vec<_> = "--log-segment-mib 1 --log-tail-mib 1 --disk-reserve-mib 16"
        .split(' ')
        .collect();
    let mut cluster = Cluster::prepare_with(nodes, Links::Direct, &flags);
    cluster.start_all();
    cluster.wait_until_ready();
    cluster
}

fn value(number: usize) -> String {
    format!("{number:05}").repeat(VALUE_BYTES / 5)
}

/// Writes the keys of a round, and waits until each node has flushed them and cut its log.
fn write_round(cluster: &Cluster, round: usize) {
    let nodes = 0..cluster.nodes().len();
    let newest = |node| cluster.data_files(node).segments.last().copied();
    let before: Vec<_> = nodes.clone().map(newest).collect();
    for number in round * KEYS_A_ROUND..(round + 1) * KEYS_A_ROUND {
        wait_for("a write", deadline(), || {
            let reply = cluster.set(0, &format!("k{number}"), &value(number));
            (reply.status == 200)
                .then_some(())
                .ok_or(reply.status.to_string())
        });
    }
    for node in nodes {
        // A backup begins with a flush.
        let file = cluster.directory().join(format!("backup-{node}-{round}"));
        let arguments = ["backup", file.to_str().expect("a text"), "--timeout", "60s"];
        ok(cluster.node(node).kvctl().run(&arguments));
        wait_for("a cut of the log", deadline(), || {
            let segments = cluster.data_files(node).segments;
            (segments.first().copied() > before[node])
                .then_some(())
                .ok_or(format!("{segments:?}"))
        });
    }
}

fn assert_keys(cluster: &Cluster, node: usize, rounds: usize) {
    for number in 0..rounds * KEYS_A_ROUND {
        let reply = wait_for("a read", deadline(), || {
            let reply = cluster
                .node(node)
                .http()
                .get(format!("k{number}"))
                .map_err(|error| error.to_string())?;
            match reply.status {
                200 | 404 => Ok(reply),
                _ => Err(cluster.node(node).output_tail()),
            }
        });
        assert!(reply.body["value"] == value(number), "k{number}");
    }
}

/// The content of all files below a directory, except the lock.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(directory)
        .expect("a directory")
        .map(|entry| entry.expect("an entry").path())
    {
        if path.is_dir() {
            found.extend(files(&path));
        } else if !path.ends_with("LOCK") {
            found.insert(path.clone(), fs::read(path).expect("a file"));
        }
    }
    found
}

/// Starts the only node, and returns the message with which it refuses.
fn refusal(cluster: &mut Cluster) -> String {
    let before = files(&cluster.data_directory(0));
    cluster.node_mut(0).start();
    assert_ne!(cluster.node_mut(0).wait_for_exit(), Exit::Code(0));
    assert!(files(&cluster.data_directory(0)) == before, "files were changed");
    cluster.node(0).output_tail()
}

#[test]
fn an_older_list_of_tables_deletes_nothing_and_each_advice_works() {
    let mut cluster = started(1);
    let (data, moved) = (cluster.data_directory(0), cluster.directory().join("moved"));
    let base = data.join("base-0001");
    write_round(&cluster, 0);
    cluster.stop(0);
    let mut older = files(&base);
    older.retain(|path, _| path.parent() == Some(&base));
    cluster.start_node(0);
    cluster.wait_until_ready();
    write_round(&cluster, 1);
    cluster.stop(0);

    for name in ["base-0001/current", "base-0001"] {
        fs::rename(data.join(name), &moved).expect("it exists");
        let message = refusal(&mut cluster);
        assert!(message.contains("--salvage"), "{message}");
        fs::rename(&moved, data.join(name)).expect("it is put back");
    }
    cluster.start_node(0);
    assert_keys(&cluster, 0, 2);
    cluster.stop(0);

    for (path, bytes) in older {
        fs::write(path, bytes).expect("the directory is writable");
    }
    let message = refusal(&mut cluster);
    assert!(message.contains("--salvage"), "{message}");
    let mut salvage = Command::new(&Binaries::get().server);
    salvage
        .args(["recover", "--new-cluster", "--salvage", "--data-dir"])
        .arg(&data);
    let output = salvage.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    cluster.start_node(0);
    assert_keys(&cluster, 0, 2);
}

#[test]
fn the_state_of_another_cluster_counts_as_damage() {
    let [mut cluster, other] = [(); 2].map(|()| {
        let mut cluster = started(1);
        write_round(&cluster, 0);
        cluster.stop(0);
        cluster
    });
    let base = cluster.data_directory(0).join("base-0001");
    fs::remove_dir_all(&base).expect("it exists");
    fs::rename(other.data_directory(0).join("base-0001"), &base).expect("it exists");
    let message = refusal(&mut cluster);
    assert!(message.contains("but the log to cluster"), "{message}");
}

#[test]
fn a_node_acknowledges_no_write_after_its_files_were_deleted() {
    let mut cluster = started(1);
    write_round(&cluster, 0);
    for entry in fs::read_dir(cluster.data_directory(0)).expect("it exists") {
        let path = entry.expect("a file").path();
        // The node can rename a file meanwhile.
        let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
    }
    let answer = cluster.node(0).http().set("lost", "1");
    assert!(
        answer.as_ref().map_or(true, |answer| answer.status != 200),
        "{answer:?}"
    );
    assert_ne!(cluster.node_mut(0).wait_for_exit(), Exit::Code(0));
    let message = cluster.node(0).output_tail();
    assert!(
        message.contains("was deleted while this node was running"),
        "{message}"
    );
}

#[test]
fn a_node_stops_when_its_volume_arrives_late() {
    let mut cluster = started(1);
    let (data, volume) = (cluster.data_directory(0), cluster.directory().join("volume"));
    write_round(&cluster, 0);
    cluster.stop(0);
    let before = files(&data);
    fs::rename(&data, &volume).expect("it exists");
    cluster.start_node(0);
    cluster.wait_until_ready();

    // Like a mount, this hides the empty directory at once.
    let (here, exchange) = (rustix::fs::CWD, rustix::fs::RenameFlags::EXCHANGE);
    rustix::fs::renameat_with(here, &data, here, &volume, exchange).expect("both exist");
    assert_ne!(cluster.node_mut(0).wait_for_exit(), Exit::Code(0));
    let message = cluster.node(0).output_tail();
    assert!(message.contains("no longer leads to the directory"), "{message}");
    assert!(files(&data) == before, "files were changed");
    cluster.start_node(0);
    assert_keys(&cluster, 0, 1);
}

#[test]
fn a_damaged_or_missing_identity_is_rebuilt_from_the_log() {
    let mut cluster = started(3);
    write_round(&cluster, 0);
    let files = [0, 1, 2].map(|node| cluster.data_directory(node).join("identity"));
    cluster.stop(2);
    let removed = fs::read(&files[2]).expect("it exists");
    fs::remove_file(&files[2]).expect("it exists");
    cluster.start_node(2);
    assert_keys(&cluster, 2, 1);
    cluster.wait_until_ready();
    assert_eq!(cluster.data_files(2).stores, [1], "it has needed no snapshot");
    assert_eq!(fs::read(&files[2]).expect("it exists again"), removed);
    assert!(!cluster.data_directory(2).join("damaged.1").exists());

    // No majority is left that could admit these two under new identities.
    cluster.kill9_all();
    let contents = || [0, 1].map(|node| fs::read(&files[node]).expect("it exists"));
    let before = contents();
    for file in &files[..2] {
        fs::write(file, "damaged").expect("the directory is writable");
    }
    cluster.start_all();
    for node in 0..3 {
        assert_keys(&cluster, node, 1);
    }
    assert_eq!(contents(), before);
}
