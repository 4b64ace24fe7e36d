//! A state that has failed is tested again, and valid blocks in the wrong place count as damage.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use raftkv_harness::{Binaries, Cluster, Deadline, Links, eventually, get, incompressible, ok, wait_for};

use super::damaged_history::{flip, flush};
use super::refetch::{SHORT_LOG, remove_history};
use super::short_writes::compiled;
use crate::start_nodes_with;

const KEYS: usize = 40;

fn deadline() -> Deadline {
    Deadline::seconds(120)
}

fn base(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.data_directory(node).join("base-0001")
}

/// Reads a key until the node serves it.
#[track_caller]
fn read(cluster: &Cluster, node: usize, key: &str) -> String {
    wait_for("a read", deadline(), || {
        let node = cluster.node(node);
        assert!(node.is_running(), "{}", node.output_tail());
        let reply = node.http().get(key).map_err(|error| error.to_string())?;
        let value = reply.body["value"].as_str().map(str::to_owned);
        value.ok_or(reply.body.to_string())
    })
}

/// Gives each node a value file with one value, which no node has in memory, in its history or in its log.
fn with_flushed_value(start: impl Fn(&mut Cluster)) -> (Cluster, String) {
    let flags = Vec::from_iter(SHORT_LOG.split(' '));
    let (mut cluster, value) = (
        Cluster::prepare_with(3, Links::Direct, &flags),
        incompressible(2000),
    );
    cluster.start_all();
    cluster.wait_until_ready();
    assert_eq!(cluster.set(0, "key", &value).status, 200);
    (0..3).for_each(|node| flush(&cluster, node));
    for _ in 0..16 {
        assert_eq!(cluster.set(0, "filler", &"f".repeat(250_000)).status, 200);
    }
    for node in 0..3 {
        flush(&cluster, node);
        eventually("a cut of the log", || cluster.data_files(node).segments[0] > 1);
    }
    cluster.kill9_all();
    remove_history(&cluster);
    start(&mut cluster);
    cluster.wait_until_ready();
    (cluster, value)
}

/// Lets all nodes meet their damage, and waits until each has verified its files in vain.
#[track_caller]
fn wait_until_all_have_failed(cluster: &Cluster, cause: &str) {
    for node in 0..3 {
        wait_for("a failed check", deadline(), || {
            drop(cluster.node(node).http().get_path("/v1/kv/key?consistency=stale"));
            let reason = cluster.node(node).ready().err().unwrap_or_default();
            let failure = reason.split_once("pass their checks, but");
            let has_failed = failure.is_some_and(|(_, failure)| failure.contains(cause));
            has_failed.then_some(()).ok_or(reason)
        });
    }
}

#[test]
fn damaged_nodes_resume_without_a_command_when_their_files_are_back() {
    let (mut cluster, value) = with_flushed_value(Cluster::start_all);
    let files = [0, 1, 2].map(|node| base(&cluster, node).join("values/0"));
    let intact = fs::read(&files[0]).unwrap();
    files.iter().for_each(|file| flip(file, 500).unwrap());
    wait_until_all_have_failed(&cluster, "values/0 is damaged");
    // The first node keeps its mark over a restart. Its file returns under another inode.
    cluster.node_mut(0).kill9();
    cluster.start_node(0);
    wait_until_all_have_failed(&cluster, "values/0 is damaged");
    let copy = cluster.directory().join("copy");
    fs::write(&copy, intact).unwrap();
    // The pause keeps the other nodes from repairing themselves from this file. The first node could then copy their state.
    (1..3).for_each(|node| cluster.node(node).pause());
    fs::rename(&copy, &files[0]).unwrap();
    wait_for("the end of the damage", deadline(), || {
        match cluster.node(0).ready() {
            Err(reason) if reason.contains("damaged") => Err(reason),
            _ => Ok(()),
        }
    });
    (1..3).for_each(|node| cluster.node(node).resume());
    (0..3).for_each(|node| assert!(read(&cluster, node, "key") == value));
    assert_eq!(cluster.data_files(0).stores, [1], "it has kept its own state");
}

/// Tables stay readable, because a flush that fails stops its process (R37).
#[test]
fn an_outage_of_the_storage_of_all_nodes_passes() {
    let (cluster, value) = with_flushed_value(|cluster| {
        let library = compiled(cluster.directory(), include_str!("failing_reads.c"));
        for node in 0..3 {
            let mut server = Command::new(&Binaries::get().server);
            let switch = cluster.directory().join("outage");
            server.env("LD_PRELOAD", &library).env("FAILING_READS", switch);
            cluster.node_mut(node).start_with(server);
        }
    });
    let switch = cluster.directory().join("outage");
    fs::write(&switch, "").unwrap();
    wait_until_all_have_failed(&cluster, "os error 5");
    fs::remove_file(&switch).unwrap();
    for node in 0..3 {
        assert!(read(&cluster, node, "key") == value);
        let record = fs::read(cluster.data_directory(node).join("repairs")).unwrap();
        assert_eq!(record[26..51], [0; 25], "no repair is used up");
    }
}

/// Nodes of which the first has the same keys in two tables of the same layout.
fn written_twice(nodes: usize) -> Cluster {
    let cluster = start_nodes_with(nodes, &[]);
    for value in ["old", "new"] {
        for number in 0..KEYS {
            assert_eq!(
                cluster
                    .set(0, &format!("k{number:02}"), &value.repeat(100))
                    .status,
                200
            );
        }
        flush(&cluster, 0);
    }
    cluster
}

/// Writes the first block of the older table over that of the newer one. Returns the words that name the damage.
fn misplace_block(cluster: &Cluster) -> &'static str {
    let tables = base(cluster, 0).join("tables");
    let older = fs::read(tables.join("0")).expect("the table exists");
    let end = 1 + older[1..]
        .windows(4)
        .position(|bytes| bytes == b"LSM\x03")
        .expect("it has a second block");
    let newer = OpenOptions::new()
        .write(true)
        .open(tables.join("1"))
        .expect("the table exists");
    newer.write_all_at(&older[..end], 0).expect("it is writable");
    "tables/1 is damaged"
}

#[test]
fn a_single_node_with_an_old_block_in_a_table_does_not_start() {
    let mut cluster = written_twice(1);
    cluster.kill9_all();
    let named = misplace_block(&cluster);
    cluster.node_mut(0).start();
    cluster.node_mut(0).wait_for_exit();
    let output = cluster.node(0).output();
    assert!(output.contains(named), "{output}");
}

#[test]
fn a_backup_and_a_scrub_find_an_old_block_and_its_node_is_repaired() {
    let backup = |cluster: &Cluster| {
        let file = cluster.directory().join("refused");
        drop(cluster.node(0).kvctl().run(&["backup", file.to_str().unwrap()]));
        let content = fs::read(file).unwrap_or_default();
        // The history has each old value twice: in its event, and as a before-image.
        let old = "old".repeat(100);
        let found = content
            .windows(old.len())
            .filter(|bytes| *bytes == old.as_bytes());
        assert!(found.count() <= 2 * KEYS, "the backup has old records");
    };
    let scrub = |cluster: &Cluster| drop(ok(cluster.kvctl().run(&["scrub", "start"])));
    for reader in [backup, scrub] {
        let mut cluster = written_twice(3);
        // The blocks leave the cache.
        cluster.node_mut(0).kill9();
        cluster.start_node(0);
        cluster.wait_until_ready();
        let named = misplace_block(&cluster);
        reader(&cluster);
        wait_for("the repair", deadline(), || {
            let repair = get(&cluster.url(0, "/status")).body["repairs"][0].clone();
            let is_done = repair["step"] == "done" && repair["cause"].to_string().contains(named);
            is_done.then_some(()).ok_or(repair.to_string())
        });
        assert_eq!(read(&cluster, 0, "k00"), "new".repeat(100));
    }
}
