//! A follower that needs a snapshot, and has no room for a second copy of its data.

use raftkv_harness::{Cluster, Deadline, Links, incompressible, wait_for};

use super::{LARGE_MIB, PATIENCE_SECONDS, SmallDisk, WITH_RESERVE, mount};

const KEYS: usize = 80;
const FOLLOWER: usize = 2;

fn value(round: usize) -> String {
    format!("{round}{}", incompressible(256 << 10))
}

/// Writes the first `keys` values, of 256 KiB each.
fn write(cluster: &Cluster, keys: usize, round: usize) {
    let value = value(round);
    for number in 0..keys {
        wait_for("a put", Deadline::seconds(PATIENCE_SECONDS), || {
            let reply = cluster.set(0, &format!("key{number}"), &value);
            (reply.status == 200).then_some(()).ok_or(reply.body)
        });
    }
}

/// Three nodes with 20 MiB. The follower misses new values of `changed` keys, and has `left_mib` free.
/// All nodes are stopped, so that no leader holds an earlier snapshot for the follower.
fn lagging(changed: usize, left_mib: u64) -> Option<(Cluster, SmallDisk)> {
    let flags = [&WITH_RESERVE[..8], &["--disk-reserve-mib", "8"]].concat();
    let mut cluster = Cluster::prepare_with(3, Links::Direct, &flags);
    let disk = mount(&cluster.data_directory(FOLLOWER))?;
    cluster.start_all();
    cluster.wait_until_ready();
    write(&cluster, KEYS, 0);
    cluster.wait_until_caught_up();
    cluster.stop(FOLLOWER);
    // The first key has new values until no other log reaches back to the follower's.
    let newest_there = *cluster.data_files(FOLLOWER).segments.last().expect("a log");
    write(&cluster, changed, 1);
    while (0..2).any(|node| cluster.data_files(node).segments[0] <= newest_there + 2) {
        write(&cluster, 1, 1);
    }
    (0..2).for_each(|node| cluster.node_mut(node).kill9());
    disk.leave_mib(left_mib);
    Some((cluster, disk))
}

#[track_caller]
fn assert_caught_up(cluster: &Cluster, changed: usize) {
    cluster.wait_until_ready();
    cluster.wait_until_caught_up();
    let values = [value(0), value(1)];
    for number in 0..KEYS {
        let found = cluster.get(FOLLOWER, &format!("key{number}"));
        assert!(
            found.body["value"] == values[usize::from(number < changed)],
            "key{number}"
        );
    }
}

#[test]
fn a_follower_with_room_for_the_changes_catches_up() {
    let Some((mut cluster, _disk)) = lagging(16, 24) else {
        return;
    };
    cluster.start_all();
    assert_caught_up(&cluster, 16);
    let output = cluster.node(FOLLOWER).output();
    assert!(output.contains("only the changed records"), "{output}");
    cluster
        .node(FOLLOWER)
        .wait_for_warning("history_lost", "only the changed records");
    cluster.node_mut(FOLLOWER).kill9();
    cluster.node_mut(FOLLOWER).start();
    assert_caught_up(&cluster, 16);
}

#[track_caller]
fn assert_waits_for_room(cluster: &Cluster, disk: &SmallDisk) {
    let follower = cluster.node(FOLLOWER);
    wait_for("the warning", Deadline::seconds(PATIENCE_SECONDS), || {
        let status = follower
            .http()
            .get_path("/status")
            .map_err(|error| error.to_string())?;
        let status = status.body.to_string();
        status
            .contains("does not fit on its disk")
            .then_some(())
            .ok_or(status)
    });
    wait_for("the log line", Deadline::seconds(PATIENCE_SECONDS), || {
        let output = follower.output();
        output
            .contains("besides the reserve of 8 MiB")
            .then_some(())
            .ok_or(output)
    });
    assert!(disk.free_mib() > 8 && !disk.path.join("base-0002").exists());
}

#[test]
fn a_follower_without_room_stays_up_says_so_and_catches_up_once_there_is_room() {
    let Some((mut cluster, disk)) = lagging(KEYS, 16) else {
        return;
    };
    cluster.start_all();
    assert_waits_for_room(&cluster, &disk);
    disk.resize(LARGE_MIB);
    assert_caught_up(&cluster, KEYS);
    assert!(
        !cluster
            .node(FOLLOWER)
            .output()
            .contains("only the changed records")
    );
}

/// Like a quota, a limit of files lets writes fail although the free space suffices.
#[test]
fn a_failed_write_of_a_snapshot_does_not_stop_the_follower() {
    let Some((mut cluster, disk)) = lagging(16, 72) else {
        return;
    };
    // Open files count towards the limit, also after a compaction has deleted them.
    let files = ["tables", "values"].map(|kind| std::fs::read_dir(disk.path.join("base-0001").join(kind)));
    let files = files.into_iter().flatten().flatten().flatten();
    let _open: Vec<_> = files.map(|file| std::fs::File::open(file.path())).collect();
    // The limit must not hit the files of its start.
    cluster.node_mut(FOLLOWER).start();
    wait_for("the follower", Deadline::seconds(PATIENCE_SECONDS), || {
        cluster.node(FOLLOWER).http().status()
    });
    disk.leave_files(3);
    cluster.start_all();
    assert_waits_for_room(&cluster, &disk);
    disk.leave_files(100_000);
    disk.resize(LARGE_MIB);
    assert_caught_up(&cluster, 16);
}
