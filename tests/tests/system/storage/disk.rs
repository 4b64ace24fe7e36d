//! Tests with a full disk: a small file system in memory, if this machine lets a test mount one.

mod deletes;
mod etcd_snapshots;
mod followers;
mod giving_way;
mod inodes;
mod snapshots;
mod states;
mod taken;
mod volumes;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use raftkv_harness::{Cluster, Deadline, HttpClient, Links, Node, incompressible, skip, wait_for};
use raftkv_tests::small_disk::SmallDisk;

/// Size of the disk, enough for a new node and little more, and its size after the extension.
const SMALL_MIB: u32 = 160;
const LARGE_MIB: u32 = 600;

/// Flags that use most of the disk for data, and keep a reserve.
const WITH_RESERVE: [&str; 10] = [
    "--overlay-mib",
    "4",
    "--cache-mib",
    "4",
    "--log-segment-mib",
    "1",
    "--log-tail-mib",
    "1",
    "--disk-reserve-mib",
    "48",
];
/// Flags without a reserve: the disk becomes completely full.
const WITHOUT_RESERVE: [&str; 8] = [
    "--overlay-mib",
    "4",
    "--log-segment-mib",
    "8",
    "--log-tail-mib",
    "8",
    "--disk-reserve-mib",
    "0",
];
const PATIENCE_SECONDS: u64 = 60;

/// Mounts a file system in memory. If this is not permitted, skips the test and returns `None`.
fn mount(path: &Path) -> Option<SmallDisk> {
    let mounted = SmallDisk::in_memory(path, SMALL_MIB);
    mounted
        .map_err(|reason| skip(format!("no file system can be mounted here ({reason})")))
        .ok()
}

/// Writes large values until the node refuses them or dies, and returns the acknowledged ones.
fn fill(node: &Node) -> Vec<(String, u64)> {
    let http = HttpClient::new(node.http_port(), Duration::from_secs(10));
    let value = incompressible(1 << 20);
    let mut acknowledged = Vec::new();
    for number in 0..2 * LARGE_MIB {
        let key = format!("filling {number}");
        match http.set(&key, &value) {
            Ok(reply) if reply.status == 200 => {
                acknowledged.push((key, reply.revision().expect("a revision")));
            }
            Ok(reply) => {
                println!(
                    "refused after {} MiB: {} {}",
                    acknowledged.len(),
                    reply.status,
                    reply.body
                );
                return acknowledged;
            }
            Err(error) => {
                println!("no answer after {} MiB: {error}", acknowledged.len());
                return acknowledged;
            }
        }
    }
    panic!("{} MiB fitted on a disk of {SMALL_MIB} MiB", 2 * LARGE_MIB);
}

#[track_caller]
fn assert_all_there(node: &Node, acknowledged: &[(String, u64)]) {
    assert!(
        !acknowledged.is_empty(),
        "no value fitted on the disk, so the test is void"
    );
    for (key, revision) in acknowledged {
        let got = node.http().get(key).expect("an answer");
        assert_eq!(
            (got.status, got.revision()),
            (200, Some(*revision)),
            "{key} is missing: {}",
            got.body
        );
    }
}

#[test]
fn full_disk_costs_no_acknowledged_write() {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &WITHOUT_RESERVE);
    let Some(disk) = mount(&cluster.data_directory(0)) else {
        return;
    };
    cluster.start_all();
    cluster.wait_until_ready();
    let acknowledged = fill(cluster.node(0));
    assert!(cluster.node(0).is_running(), "{}", cluster.node(0).output_tail());
    cluster.kill9_all();
    disk.resize(LARGE_MIB);
    cluster.start_all();
    cluster.wait_until_ready();
    assert_all_there(cluster.node(0), &acknowledged);
    assert_eq!(
        cluster
            .node(0)
            .http()
            .set("room", "again")
            .expect("an answer")
            .status,
        200
    );
}

#[test]
fn full_disk_of_one_node_does_not_stop_the_others() {
    let mut cluster = Cluster::prepare_with(3, Links::Direct, &WITHOUT_RESERVE);
    let Some(disk) = mount(&cluster.data_directory(0)) else {
        return;
    };
    cluster.start_all();
    cluster.wait_until_ready();
    let value = incompressible(1 << 20);
    let mut acknowledged = Vec::new();
    let others = [cluster.node(1).http().clone(), cluster.node(2).http().clone()];
    for number in 0..SMALL_MIB + 40 {
        let key = format!("filling {number}");
        let reply = wait_for("the two others to continue", Deadline::seconds(60), || {
            // Repeating the same write after an unknown outcome is harmless here.
            match others[number as usize % 2].set(&key, &value) {
                Ok(reply) if reply.status == 200 => Ok(reply),
                Ok(reply) => Err(reply.body.to_string()),
                Err(error) => Err(error.to_string()),
            }
        });
        acknowledged.push((key, reply.revision().expect("a revision")));
    }
    cluster.node_mut(0).kill9();
    disk.resize(LARGE_MIB);
    cluster.node_mut(0).start();
    cluster.wait_until_ready();
    cluster.wait_until_caught_up();
    for node in cluster.nodes() {
        assert_all_there(node, &acknowledged);
    }
}

/// Starts one node with a reserve on a small disk; `None` if the disk cannot be mounted.
fn node_with_reserve() -> Option<(Cluster, SmallDisk)> {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &WITH_RESERVE);
    let disk = mount(&cluster.data_directory(0))?;
    cluster.start_all();
    cluster.wait_until_ready();
    Some((cluster, disk))
}

/// Retries a put until it succeeds. Only refusals for lack of space are retried, `no_space` until the deadline.
fn put_patiently(node: &Node, key: &str, value: &str, patience: Deadline) -> Result<u64, String> {
    loop {
        let reply = node.http().set(key, value).expect("an answer");
        match (reply.status, reply.code()) {
            (200, _) => return Ok(reply.revision().expect("a revision")),
            (503, Some("no_space")) if patience.has_passed() => return Err(reply.body.to_string()),
            (503, Some("no_space")) | (_, Some("overloaded")) => {
                std::thread::sleep(Duration::from_millis(20))
            }
            _ => panic!("{key}: {} {}", reply.status, reply.body),
        }
    }
}

/// Fills the disk until puts are permanently refused.
fn fill_up_to_the_reserve(node: &Node, value: &str) -> BTreeMap<String, u64> {
    let mut acknowledged = BTreeMap::new();
    for number in 0.. {
        let key = format!("filling {number}");
        match put_patiently(node, &key, value, Deadline::seconds(2)) {
            Ok(revision) => acknowledged.insert(key, revision),
            Err(refusal) => {
                println!("refused after {} keys: {refusal}", acknowledged.len());
                return acknowledged;
            }
        };
    }
    unreachable!("a disk of {SMALL_MIB} MiB has an end")
}

#[track_caller]
fn assert_never_stopped(node: &Node) {
    assert!(node.is_running(), "{}", node.output_tail());
    let output = node.output();
    assert!(!output.contains("panicked"), "{}", node.output_tail());
    assert!(
        output.contains("puts are refused (no_space)"),
        "{}",
        node.output_tail()
    );
}

#[test]
fn puts_are_refused_before_the_disk_is_full_and_taken_again_when_keys_were_deleted() {
    let Some((mut cluster, _disk)) = node_with_reserve() else {
        return;
    };
    let value = incompressible(64 << 10);
    let mut acknowledged = fill_up_to_the_reserve(cluster.node(0), &value);
    assert!(acknowledged.len() > 100, "{} keys", acknowledged.len());
    let there: Vec<_> = acknowledged.clone().into_iter().collect();
    assert_all_there(cluster.node(0), &there);

    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    assert_all_there(cluster.node(0), &there);

    let every_key = acknowledged.keys().cloned().enumerate();
    let given_up: Vec<String> = every_key
        .filter(|(place, _)| place % 4 > 0)
        .map(|(_, key)| key)
        .collect();
    for key in &given_up {
        let reply = cluster.node(0).http().delete(key).expect("an answer");
        assert_eq!(
            (reply.status, reply.body["deleted"].as_bool()),
            (200, Some(true)),
            "{key}: {}",
            reply.body
        );
        acknowledged.remove(key);
    }
    let patience = Deadline::seconds(PATIENCE_SECONDS);
    if let Err(refusal) = put_patiently(cluster.node(0), "again", &value, patience) {
        panic!("deleting three quarters of all keys freed no space: {refusal}");
    }
    assert_all_there(cluster.node(0), &acknowledged.into_iter().collect::<Vec<_>>());
    for key in given_up {
        let got = cluster.node(0).http().get(&key).expect("an answer");
        assert_eq!(got.code(), Some("key_not_found"), "{key}: {}", got.body);
    }
    assert_never_stopped(cluster.node(0));
}

/// Short version of `bench/deleted-keys.sh`.
#[test]
fn the_room_of_deleted_keys_comes_back_without_further_writes() {
    // By default history may keep a quarter of the volume.
    let flags = [&WITH_RESERVE[..], &["--history-mib", "8"]].concat();
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &flags);
    let Some(disk) = mount(&cluster.data_directory(0)) else {
        return;
    };
    cluster.start_all();
    cluster.wait_until_ready();
    let empty = disk.free_mib();
    let value = incompressible(64 << 10);
    let mut acknowledged = fill_up_to_the_reserve(cluster.node(0), &value);
    let full = disk.free_mib();
    let last = acknowledged.pop_last().expect("some keys fitted");
    for key in acknowledged.keys() {
        let reply = cluster.node(0).http().delete(key).expect("an answer");
        assert_eq!(reply.status, 200, "{key}: {}", reply.body);
    }
    // History may keep before-images of the last deletes.
    let enough = full + (empty - full) / 2;
    wait_for("the free space", Deadline::seconds(PATIENCE_SECONDS), || {
        let free = disk.free_mib();
        let reported = || {
            let files = Command::new("du").arg("-ak").arg(&disk.path).output();
            let files = String::from_utf8(files.expect("du runs").stdout).expect("text");
            format!(
                "{free} MiB are free, {full} on the full disk, {empty} at first; KiB of each file:\n{files}"
            )
        };
        (free >= enough).then_some(()).ok_or_else(reported)
    });
    assert_all_there(cluster.node(0), &[last]);
    assert_never_stopped(cluster.node(0));
}

#[test]
fn small_values_written_over_large_ones_return_their_space_on_a_nearly_full_disk() {
    let Some((mut cluster, disk)) = node_with_reserve() else {
        return;
    };
    let value = incompressible(64 << 10);
    let key = |number: u32| format!("key {number}");
    for number in 0..500 {
        let patience = Deadline::seconds(PATIENCE_SECONDS);
        put_patiently(cluster.node(0), &key(number), &value, patience).expect("there is space for 32 MiB");
    }
    for number in 0..500 {
        let patience = Deadline::seconds(PATIENCE_SECONDS);
        put_patiently(cluster.node(0), &key(number), "small", patience)
            .expect("small values need little space");
    }
    // The free space is below the reserve, so the node gives up history and with it the large values.
    let taken = disk.leave_mib(20);
    wait_for("the space", Deadline::seconds(PATIENCE_SECONDS), || {
        // They took 32 MiB, and their events as much again. The log stays.
        let of_others = taken.metadata().expect("the file").len() >> 20;
        let used = u64::from(SMALL_MIB) - disk.free_mib() - of_others;
        (used <= 12).then_some(()).ok_or(used)
    });
    for number in 0..500 {
        let got = cluster.node(0).http().get(key(number)).expect("an answer");
        assert_eq!(got.body["value"].as_str(), Some("small"), "{}", got.body);
    }
    assert_never_stopped(cluster.node(0));
    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    std::fs::remove_file(taken).expect("the file");
    let patience = Deadline::seconds(PATIENCE_SECONDS);
    put_patiently(cluster.node(0), "again", &value, patience).expect("there is space again");
    for number in 0..500 {
        let got = cluster.node(0).http().get(key(number)).expect("an answer");
        assert_eq!(got.body["value"].as_str(), Some("small"), "{}", got.body);
    }
    assert_never_stopped(cluster.node(0));
}

#[test]
fn history_and_log_alone_never_fill_the_disk() {
    let Some((cluster, _disk)) = node_with_reserve() else {
        return;
    };
    // A small state is overwritten repeatedly, with far more data than the disk holds.
    let value = incompressible(64 << 10);
    for number in 0..SMALL_MIB * 3 * 16 {
        let key = format!("key {}", number % 100);
        let patience = Deadline::seconds(PATIENCE_SECONDS);
        if let Err(refusal) = put_patiently(cluster.node(0), &key, &value, patience) {
            panic!("no space is left after {number} puts on 100 keys: {refusal}");
        }
    }
    assert!(cluster.node(0).is_running(), "{}", cluster.node(0).output_tail());
}
